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

// logIndexWatermark records the highest Raft log index that this server is known to have reached. It is stored outside the log, to
// detect a log file that was rolled back, for example by restoring a backup.
//
// Index is always that of an entry that this server has applied. Such an entry is committed and on the local disk, so Raft
// never truncates it and a power cut cannot lose it. An index learned from the leader would not be safe to use, because the
// local log may lag behind it.
type logIndexWatermark struct {
	Server string `json:"server"`
	Index  uint64 `json:"index"`
	Voters int    `json:"voters"`
}

// loadLogIndexWatermark reads the file that records the highest log index that the server has reached. The result has index 0 if the
// file is missing, is damaged or belongs to another server.
func loadLogIndexWatermark(path, serverID string, log *slog.Logger) (w logIndexWatermark, err error) {
	if path != "" {
		err = durable.ReadOrQuarantine(path, watermarkFormat, &w, log, "the Raft log is taken to be current")
	}
	if w.Server != serverID {
		w = logIndexWatermark{Server: serverID}
	}
	return w, err
}

// checkLogNotRolledBack returns errDamaged if the log ends before the saved index, which means that it was rolled back. The check is skipped
// with fewer than three voters. Discarding a log would then break the quorum, so a log restored from a backup must be
// accepted.
func (w logIndexWatermark) checkLogNotRolledBack(store Store, snaps *snapshotStore) error {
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

func (w logIndexWatermark) save(path string) error {
	b, err := durable.Marshal(watermarkFormat, w)
	if err != nil {
		return err
	}
	return durable.Replace(path, b, fileMode)
}

// saveWatermarkLoop records the log's progress in a separate file, so that the next start can detect a rolled-back log. It
// writes when the revision rises or the number of voters changes. No commit waits for it, and an idle mesh writes nothing.
func (n *Node) saveWatermarkLoop(ctx context.Context) {
	if n.cfg.Watermark == "" {
		return
	}
	for {
		next := logIndexWatermark{Server: n.id, Index: max(n.watermark.Index, n.State().Revision())}
		next.Voters, _ = n.Status().Voters()
		var changed <-chan struct{} // stays nil after a write, so that the next write waits a full interval
		wait := watermarkEvery

		// A new server that has applied nothing yet does not overwrite the previous server's watermark.
		if next == n.watermark || next.Index == 0 || next.Voters == 0 {
			changed, wait = n.Changed(next.Index), sleep.UntilNextTick(watermarkEvery)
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
