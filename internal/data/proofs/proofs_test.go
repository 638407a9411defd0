//go:build linux

package proofs

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestCleanupOfProofsRemovesOnlyTheDirectoriesOfScratchCopies(t *testing.T) {
	scratch := workload.CopyID{App: "db", N: 2}.RestoreTestID().ParentCopy().String()
	// A host keeps its mirrors in .data/MESH-ID, and a mesh id may have no letter.
	others := []string{"db/2", "db/99999999999999999999", ".data/56969062323026904348", ".data/00000000000000500002", ".removed/500002"}
	apps := t.TempDir()
	for _, dir := range append(others, scratch) {
		if err := os.MkdirAll(filepath.Join(apps, dir, "files"), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	prover := &Prover{cfg: Config{AppDirs: []string{apps}, ImageDir: t.TempDir(), Logger: slog.Default()}}
	prover.removeScratchFiles()

	if _, err := os.Stat(filepath.Join(apps, scratch)); err == nil {
		t.Errorf("%s is left", scratch)
	}
	for _, dir := range others {
		if _, err := os.Stat(filepath.Join(apps, dir, "files")); err != nil {
			t.Errorf("%s was removed: %v", dir, err)
		}
	}
}
