//go:build linux

package restic

import (
	"os"
	"slices"
	"testing"
)

func TestSnapshotListingKeepsFileNamesThatAreNotUTF8(t *testing.T) {
	r, b := quick(t), source(t, db)
	for _, dir := range []string{"caf\xe8", "caf\xe9/\xff", "caf\xe9/plain", "caf\xe9s"} {
		must(t, os.MkdirAll(b.Dir+"/state/"+dir, 0o700))
	}
	s, err := r.Backup(t.Context(), b)
	must(t, err)

	for path, want := range map[string][]string{
		"":              {"state", "state/file", "state/caf\xe8", "state/caf\xe9", "state/caf\xe9/plain", "state/caf\xe9/\xff", "state/caf\xe9s"},
		"state/caf\xe9": {"state/caf\xe9", "state/caf\xe9/plain", "state/caf\xe9/\xff"},
		"state/caf\xe7": nil,
	} {
		var got []string
		must(t, r.Files(t.Context(), s.ID, path, true, func(f File) error { got = append(got, f.Path); return nil }))
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", path, got, want)
		}
	}
}
