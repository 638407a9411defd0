package topology

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"
)

// MaxKept is how many directories with kept data a host reports, the newest first.
const MaxKept = 200

// KeptData is a directory with data that no copy uses.
type KeptData struct {
	ID      string    `json:"id"`
	Copy    CopyKey   `json:"copy"`
	Host    string    `json:"host"`
	Mirror  bool      `json:"mirror,omitempty"` // it was a mirror
	Bytes   int64     `json:"bytes"`
	More    bool      `json:"more,omitempty"`   // not all was measured
	Written time.Time `json:"written,omitzero"` // the newest time of a file
	// Until is when the host deletes it. It is zero while the data is in the copy's directory, and
	// Number is then its Data.ID.
	Until   time.Time `json:"until,omitzero"`
	Number  uint64    `json:"number,omitempty"`
	Lineage Lineage   `json:"lineage,omitempty"`
	// Relation is how it stands to the data that the copy has now; empty: not known.
	Relation Relation `json:"relation,omitempty"`
}

// KeptID returns the id of kept data from the parts that distinguish it.
func KeptID(parts ...string) string {
	return fmt.Sprintf("%.5x", sha256.Sum256([]byte(strings.Join(parts, "\x00"))))
}

// ValidKeptID reports whether id has the form of a result of KeptID.
func ValidKeptID(id string) bool { return len(id) == 10 && strings.Trim(id, "0123456789abcdef") == "" }

// RestoreCommand returns the command that starts its copy on the data.
func (k KeptData) RestoreCommand() string {
	return "ganglion volume restore " + k.Copy.String() + " " + k.ID
}

// Remedies are the ways to start a copy whose data is missing or out of reach.
type Remedies struct {
	Copy CopyKey
	Host string // where the copy would start

	Mirror bool
	Backup bool
	Kept   KeptData // zero: there is none
	// Volume names a missing volume, into which a user can copy files. With Stranded the copy needs a home for that first.
	Volume   string
	Stranded bool
	Empty    bool
}

// String lists the remedies in the order of their harm, each after a semicolon.
func (r Remedies) String() string {
	id := r.Copy.String()
	move, text := "ganglion move "+id+" "+cmp.Or(r.Host, "HOST"), ""
	add := func(offered bool, remedy string) {
		if offered {
			text += "; to " + remedy
		}
	}
	add(r.Mirror, "start from its mirror: "+move+" --from-mirror")
	add(r.Backup, "start from its backup: ganglion backup restore "+id)
	add(r.Kept.ID != "", "start from data that "+r.Kept.Host+" keeps: "+r.Kept.RestoreCommand())
	add(r.Volume != "", "put files back: ganglion cp BACKUP/. "+id+":"+r.Volume+", then ganglion restart "+id)
	add(r.Stranded, "put files back: "+move+" --restore")
	add(r.Empty, "begin without the data: "+move+" --empty")
	return text
}
