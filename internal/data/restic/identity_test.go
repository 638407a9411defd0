//go:build linux

package restic

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOperationsFailIfTheRepositoryIsMissingOrHasAnotherID(t *testing.T) {
	r := quick(t)
	id, err := r.Identify(t.Context())
	if must(t, err); !strings.Contains(output(t, byHand(r, "cat", "config")), `"`+id+`"`) {
		t.Errorf("%q is not restic's id", id)
	}
	r.Known = &ExpectedRepository{ID: id, Renew: "renew it"}
	s, err := r.Backup(t.Context(), source(t, db))
	must(t, err)

	other, missing, unrecorded := r, r, r
	other.Known, missing.Location = &ExpectedRepository{ID: strings.Repeat("0", 64), Renew: "renew it"}, t.TempDir()
	unrecorded.Known, unrecorded.Location = &ExpectedRepository{Renew: "renew it"}, missing.Location
	for r, words := range map[*Repository]string{&other: "another repository (id " + id[:8], &missing: "no repository; mount", &unrecorded: "no repository"} {
		_, backup := r.Backup(t.Context(), source(t, db))
		_, list := r.Snapshots(t.Context())
		for _, err := range []error{backup, list, r.Check(t.Context(), 1, 1), r.Prune(t.Context()), r.Restore(t.Context(), s.ID, t.TempDir(), nil)} {
			wantError(t, err, KindLost, words, "renew it")
		}
	}
	made, _ := os.ReadDir(missing.Location)
	if saved, _ := os.ReadDir(r.Location + "/snapshots"); len(made) > 0 || len(saved) != 1 {
		t.Errorf("the empty directory has %v, and the other repository %v", made, saved)
	}
}

func TestErrorNamesAnOutdatedResticVersion(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	r := Repository{Location: dir, Password: "p"}
	for version, words := range map[string]string{
		"0.11.0": "too old to label backups; this host has restic 0.11.0; install restic 0.14",
		"0.12.1": "unsupported repository version; this host has restic 0.12.1; install restic 0.14",
		"0.14.0": remedyUnknown,
		"1.0.0":  remedyUnknown,
	} {
		script := "#!/bin/sh\n[ $1 = version ] && echo restic " + version + " compiled with go && exit\necho Fatal: unsupported repository version >&2; exit 1\n"
		must(t, os.WriteFile(filepath.Join(dir, "restic"), []byte(script), 0o755))
		_, err := r.Backup(t.Context(), source(t, db))
		wantError(t, err, KindOther, words)
	}
}
