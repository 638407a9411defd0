package state

import "github.com/ganglion-mesh/ganglion/consensus/topology"

// Checkpoint is a summary of a copy's volumes, as last seen by their host. It is stored both on that host's disk and in the
// replicated state. By comparing the two, the host detects that its files have been lost or reset to an older state.
type Checkpoint struct {
	// Serial is a sequence number that starts at 1 for each Data.ID. A host increments it only after the previous checkpoint
	// has been committed. A host whose disk was restored from a backup therefore cannot overtake the replicated state.
	Serial uint64 `json:"serial"`
	// Nonce is random. It distinguishes two checkpoints with the same Serial, which a restored host can produce.
	Nonce   uint32          `json:"nonce"`
	Filled  topology.DirSet `json:"filled,omitempty"`  // volumes that hold files, or held files that have gone missing
	Missing topology.DirSet `json:"missing,omitempty"` // the volumes in Filled whose files are gone
	Bytes   int64           `json:"bytes,omitempty"`
	Written int64           `json:"written,omitempty"` // Unix milliseconds of the last write, by the host's clock
	Loss    Loss            `json:"loss,omitzero"`
}

// Loss records the latest evidence that a copy has lost writes.
type Loss struct {
	Nonce uint32 `json:"nonce"` // distinguishes two incidents of data loss that have the same Why
	Why   string `json:"why"`
}

// CopyCheckpoint is a Checkpoint together with the copy and the id of the data that it describes.
type CopyCheckpoint struct {
	Copy       topology.CopyKey `json:"copy"`
	Data       uint64           `json:"data"` // the copy's Data.ID at the time of the checkpoint
	Checkpoint Checkpoint       `json:"checkpoint"`
}

// StoreDataCheckpoints stores checkpoints that hosts have reported. Outdated ones are ignored.
type StoreDataCheckpoints struct {
	Checkpoints []CopyCheckpoint `json:"checkpoints"`
	Lineages    []CopyLineage    `json:"lineages,omitempty"`
}

// maxCheckpointText limits the combined length of a checkpoint's string fields, in bytes.
const maxCheckpointText = 4 << 10

// IsNewerThanStored reports whether a checkpoint sent by a host should replace the stored one. It must be within the size limit,
// refer to the copy's current data, and have a higher serial number. The first result is the record in which the checkpoint
// belongs.
func (c CopyCheckpoint) IsNewerThanStored(s *State) (Home, bool) {
	app, ok := s.apps.Get([]byte(c.Copy.App))
	if cp := c.Checkpoint; !ok || len(cp.Filled)+len(cp.Missing)+len(cp.Loss.Why) > maxCheckpointText {
		return Home{}, false
	}
	h, ok := app.DataLocation(c.Copy.N)
	return h, ok && h.Data.ID == c.Data && h.Checkpoint.Serial < c.Checkpoint.Serial
}

func (ed *homeEditor) storeCheckpointsAndHistory(c StoreDataCheckpoints) {
	ed.recordLineages(c.Lineages)
	for _, reported := range c.Checkpoints {
		h, ok := reported.IsNewerThanStored(ed.state)
		if !ok {
			continue
		}
		app, _ := ed.state.apps.Get([]byte(reported.Copy.App))
		if reported.Checkpoint.Loss != h.Checkpoint.Loss {
			h.LossAt = ed.tx.proposedAtMS
			h.FoundOlder = ed.state.level >= WriterLevel && reported.Checkpoint.Missing == "" && !app.Spec.BeginsEmpty()
		}
		h.Checkpoint = reported.Checkpoint
		ed.setHomes(app, app.withHome(h))
		ed.tx.changedHosts[h.Host] = true
	}
}
