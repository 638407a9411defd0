//go:build linux

package restic

import (
	"os"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

// reworded is a script for wrapRestic that changes each letter of restic's standard error.
const reworded = `errors=$(mktemp); $restic "$@" 2>"$errors"; code=$?; tr a-y b-z <"$errors" >&2; rm "$errors"; exit $code`

func TestErrorsAreClassifiedDespiteOtherResticMessages(t *testing.T) {
	r := Repository{Location: restictest.Quick(t), Password: restictest.Password}
	wrapRestic(t, reworded)
	s, err := r.Backup(t.Context(), source(t, db))
	must(t, err)

	// No lock can be written, as with read-only credentials.
	wrapRestic(t, `case $* in *--no-lock*|*--help*) ;; *) echo not now >&2; exit 1 ;; esac`)
	dir := t.TempDir()
	must(t, r.Restore(t.Context(), s.ID, dir, nil))
	if got, _ := os.ReadFile(dir + "/state/file"); string(got) != "old" {
		t.Errorf("restored %q", got)
	}
}

func TestExitCodesNameTheFailure(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	r := Repository{Location: dir, Password: "p", Known: &ExpectedRepository{Renew: "renew it"}}
	for code, kind := range map[string]Kind{"10": KindLost, "11": KindLocked, "12": KindPassword} {
		must(t, os.WriteFile(dir+"/restic", []byte("#!/bin/sh\necho new words >&2; exit "+code), 0o755))
		wantError(t, r.Prune(t.Context()), kind)
	}
}

// restic 0.14 exits with 0 if the storage refuses the removal.
func TestForgetFailsIfResticExitsZeroWithoutRemovingTheSnapshot(t *testing.T) {
	r := Repository{Location: restictest.Quick(t), Password: restictest.Password}
	wrapRestic(t, `case $* in *" forget "*) exit 0 ;; esac`)
	s, err := r.Backup(t.Context(), source(t, db))
	must(t, err)
	wantError(t, r.Forget(t.Context(), []Snapshot{s}), KindDenied, s.ID, "append_only = true")
}

func TestExpiredLockIsDetectedEvenIfResticRewordsItsMessage(t *testing.T) {
	r := Repository{Location: restictest.Quick(t), Password: restictest.Password}
	must(t, os.CopyFS(r.Location+"/locks", os.DirFS("testdata/expired")))
	wrapRestic(t, strings.Replace(reworded, "tr a-y b-z", "sed 's/ ago/ back/'", 1))
	must(t, r.Prune(t.Context()))
}
