package topology

import (
	"slices"
	"strings"
	"time"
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

// KeptData is a data directory that a host keeps although no copy uses it.
type KeptData struct {
	ID      string    `json:"id"`
	Copy    CopyKey   `json:"copy"`
	Host    string    `json:"host"`
	Mirror  bool      `json:"mirror,omitempty"` // whether the directory was a mirror
	Bytes   int64     `json:"bytes"`
	More    bool      `json:"more,omitempty"`   // the size is a lower bound
	Written time.Time `json:"written,omitzero"` // modification time of the newest file
	// Until is when the host will delete the data. It is zero if the data has not been moved out of the copy's directory
	// yet. Only in that case is the Number field set, to the id (Data.ID) of that data.
	Until   time.Time `json:"until,omitzero"`
	Number  uint64    `json:"number,omitempty"`
	Lineage Lineage   `json:"lineage,omitempty"`
	// Relation says how this directory's contents relate to the copy's current data, for example older or newer. It is empty
	// if that is unknown.
	Relation Relation `json:"relation,omitempty"`
}

// RestoreCommand returns the CLI command that restores the copy from this kept directory.
func (k KeptData) RestoreCommand() string {
	return "ganglion volume restore " + k.Copy.String() + " " + k.ID
}
