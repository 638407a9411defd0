package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	watermarkFormat = 1
	watermarkEvery  = 2 * time.Second // minimum time between two writes of the watermark file
	// readmitVoters is the smallest number of voters that still has a quorum when one of them loses its log. Only then can
	// the others readmit that server.
	readmitVoters = 3
)

// watermark records how far a server's log has reached. It is stored apart from the log,
// to detect a log that was replaced by an older copy.
//
// Index is an entry that this server has applied. Such an entry is flushed and committed, so Raft never truncates it,
// and neither lag nor a power cut can leave a log that ends below it. The index of the host's assignments would not do,
// because the leader also sends assignments to a lagging voter.
type watermark struct {
	Server string `json:"server"`
	Index  uint64 `json:"index"`
	Voters int    `json:"voters"`
}

// loadWatermark returns the watermark of a server. Its Index is 0 if the file is missing,
// damaged or of another server.
func loadWatermark(path, server string, log *slog.Logger) (w watermark, err error) {
	if path != "" {
		err = durable.ReadOrSetAside(path, watermarkFormat, &w, log, "the Raft log is taken to be current")
	}
	if w.Server != server {
		w = watermark{Server: server}
	}
	return w, err
}

// check returns errDamaged if the log ends below the watermark, as an older copy of it would. With fewer than readmitVoters
// voters it accepts any log: no quorum is left to supply a new one, so restoring a backup is the last resort.
func (w watermark) check(store Store, snaps *snapshotStore) error {
	if w.Voters < readmitVoters {
		return nil
	}
	last, err := store.LastIndex()
	if err != nil {
		return fmt.Errorf("read log: %w", err)
	}
	if last >= w.Index {
		return nil
	}
	snapshot, _, err := snaps.newestIndexes()
	if err != nil || snapshot >= w.Index {
		return err
	}
	return fmt.Errorf("end of the log %w: the log is an older copy that ends at entry %d, and this server had applied entry %d",
		errDamaged, max(last, snapshot), w.Index)
}

func (w watermark) save(path string) error {
	b, err := durable.Marshal(watermarkFormat, w)
	if err != nil {
		return err
	}
	return durable.Replace(path, b, fileMode)
}

// saveWatermarkLoop saves the watermark when the revision rises or the number of voters changes.
// No commit waits for it, and an idle mesh writes nothing.
func (n *Node) saveWatermarkLoop(ctx context.Context) {
	if n.cfg.Watermark == "" {
		return
	}
	for {
		next := watermark{Server: n.id, Index: max(n.watermark.Index, n.State().Revision())}
		next.Voters, _ = n.Status().Voters()
		var changed <-chan struct{} // stays nil after a write, so that the next write waits a full interval
		wait := watermarkEvery

		// A new server that has applied nothing yet does not overwrite the previous server's watermark.
		if next == n.watermark || next.Index == 0 || next.Voters == 0 {
			changed, wait = n.Changed(next.Index), sleep.Tick(watermarkEvery)
		} else if err := next.save(n.cfg.Watermark); err != nil {
			n.log.Debug("consensus: save watermark", "error", err) // harmless: the previous watermark is still a valid lower bound
		} else {
			n.watermark = next
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(wait):
		}
	}
}
