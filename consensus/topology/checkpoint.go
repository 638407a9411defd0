package topology

import (
	"slices"
	"strings"
)

// DirSet lists directories of volumes, as in intent.App.VolumeDirs. It is a string of names with
// spaces between them, so that checkpoints are comparable.
type DirSet string

// Has reports whether dir is in the set.
func (s DirSet) Has(dir string) bool { return slices.Contains(strings.Fields(string(s)), dir) }

// First returns the first directory of the set, or "".
func (s DirSet) First() string { dir, _, _ := strings.Cut(string(s), " "); return dir }

// With returns the set with dir appended.
func (s DirSet) With(dir string) DirSet { return DirSet(strings.TrimSpace(string(s) + " " + dir)) }
