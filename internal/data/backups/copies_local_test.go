//go:build linux

package backups

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

func TestBackupOfFilesFailsIfADatabaseIsWrittenMeanwhile(t *testing.T) {
	for _, c := range []struct {
		file           string
		written, fails bool
	}{{"index.sqlite", true, true}, {"index.sqlite", false, false}, {"access.log", true, false}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			repo, dir := restic.Repository{Location: restictest.Quick(t), Password: restictest.Password}, t.TempDir()
			file := filepath.Join(dir, "state", c.file)
			program, err := exec.LookPath("restic")
			if err = errors.Join(err, os.Mkdir(filepath.Dir(file), 0o700), os.WriteFile(file, []byte("row\n"), 0o600)); err != nil {
				t.Fatal(err)
			}
			if c.written {
				bin, script := t.TempDir(), fmt.Sprintf("#!/bin/sh\necho row >>%q\nexec %q \"$@\"\n", file, program)
				if err := os.WriteFile(filepath.Join(bin, "restic"), []byte(script), 0o700); err != nil {
					t.Fatal(err)
				}
				t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
			}

			order := state.BackupOrder{Copy: topology.CopyKey{App: "db"}, Volumes: []string{"state"}}
			b := restic.Backup{BackupSource: SnapshotSubjectForCopy("main", order.Copy)}
			made, err := backUpVolumeFiles(t.Context(), order, repo, b, Source{Dir: dir}, Record{})
			if made.Snapshot == "" || (err != nil) != c.fails || c.fails && !strings.Contains(err.Error(), "state/index.sqlite belongs to a database") {
				t.Errorf("%+v, %v", made, err)
			}
		})
	}
}
