package topology

import (
	"slices"
	"strings"
)

// Checkpoint describes a copy's data as its host last saw it. Both the host and the state keep
// it, so the host can detect that its own files are missing or older.
type Checkpoint struct {
	// Serial numbers the checkpoints of one Data from 1. A host raises it only after the state has stored the previous
	// checkpoint, so a host that was restored from a backup cannot get ahead of the state.
	Serial uint64 `json:"serial"`
	// Nonce is random. It distinguishes two checkpoints with the same Serial, which a restored host can produce.
	Nonce   uint32 `json:"nonce"`
	Filled  DirSet `json:"filled,omitempty"`  // volumes that hold files, or held files that have gone missing
	Missing DirSet `json:"missing,omitempty"` // the volumes in Filled whose files are gone
	Bytes   int64  `json:"bytes,omitempty"`
	Written int64  `json:"written,omitempty"` // Unix milliseconds of the last write, by the host's clock
	Loss    Loss   `json:"loss,omitzero"`
}

// Loss records the latest evidence that a copy has lost writes.
type Loss struct {
	Nonce uint32 `json:"nonce"` // distinguishes two losses with the same reason
	Why   string `json:"why"`
}

// DirSet lists directories of volumes, as in intent.App.VolumeDirs. It is a string of names with
// spaces between them, so that checkpoints are comparable.
type DirSet string

// Has reports whether dir is in the set.
func (s DirSet) Has(dir string) bool { return slices.Contains(strings.Fields(string(s)), dir) }

// First returns the first directory of the set, or "".
func (s DirSet) First() string { dir, _, _ := strings.Cut(string(s), " "); return dir }

// With returns the set with dir appended.
func (s DirSet) With(dir string) DirSet { return DirSet(strings.TrimSpace(string(s) + " " + dir)) }

// CopyCheckpoint is a Checkpoint together with the copy and the id of the data that it describes.
type CopyCheckpoint struct {
	Copy       CopyKey    `json:"copy"`
	Data       uint64     `json:"data"` // ID of the data that the checkpoint describes
	Checkpoint Checkpoint `json:"checkpoint"`
}

// RecordData stores checkpoints that hosts have reported. Outdated ones are ignored.
type RecordData struct {
	Checkpoints []CopyCheckpoint `json:"checkpoints"`
	Lineages    []CopyLineage    `json:"lineages,omitempty"`
}

// maxCheckpointText bounds the strings of a checkpoint together, in bytes.
const maxCheckpointText = 4 << 10

// Advances reports whether c is valid, describes the copy's current data, and is newer than the stored checkpoint. It also
// returns the copy's Home record.
func (c CopyCheckpoint) Advances(s *State) (Home, bool) {
	app, ok := s.apps.Get([]byte(c.Copy.App))
	if cp := c.Checkpoint; !ok || len(cp.Filled)+len(cp.Missing)+len(cp.Loss.Why) > maxCheckpointText {
		return Home{}, false
	}
	h, ok := app.Home(c.Copy.N)
	return h, ok && h.Data.ID == c.Data && h.Checkpoint.Serial < c.Checkpoint.Serial
}

func (ed *dataLocationEditor) recordCheckpointsAndLineages(c RecordData) {
	ed.recordLineages(c.Lineages)
	for _, one := range c.Checkpoints {
		h, ok := one.Advances(ed.state)
		if !ok {
			continue
		}
		if one.Checkpoint.Loss != h.Checkpoint.Loss {
			h.LossAt = ed.tx.at
		}
		h.Checkpoint = one.Checkpoint
		app, _ := ed.state.apps.Get([]byte(one.Copy.App))
		ed.setHomes(app, app.withHome(h))
		ed.tx.changedHosts[h.Host] = true
	}
}
