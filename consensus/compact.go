package consensus

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// logAge is the minimum time that an entry stays in the log, unless Raft's own limits drop it earlier.
	logAge = 6 * time.Hour
	// idleEntries is how many old entries the log must hold before it is compacted, if none of them changed the state. Fewer
	// are not worth a snapshot.
	idleEntries = 256
)

// compactByAge periodically drops log entries older than logAge. Raft compacts only by the number of entries, so a
// quiet mesh would otherwise keep large declarations and deleted secrets for months.
func (n *Node) compactByAge(ctx context.Context, r *raft.Raft) {
	for {
		old, changed := r.LastIndex(), n.State().Revision()
		if !sleep.For(ctx, logAge) {
			return
		}
		first, err := n.store.FirstIndex()
		if err == nil && first > 0 && (first <= changed || first+idleEntries <= old) {
			err = n.compact(r, min(max(r.LastIndex(), old+1)-old, trailingLogs))
		}
		if err != nil && ctx.Err() == nil {
			n.log.Warn("consensus: compact the log", "error", err)
		}
	}
}

// compact takes a snapshot and truncates the log, keeping the given number of most recent entries.
func (n *Node) compact(r *raft.Raft, entriesToKeep uint64) error {
	setTrailingLogs := func(entries uint64) error {
		n.timeoutScaler.mu.Lock() // timeoutScaler.apply reloads the configuration too
		defer n.timeoutScaler.mu.Unlock()
		rc := r.ReloadableConfig()
		rc.TrailingLogs = entries
		return r.ReloadConfig(rc)
	}
	return errors.Join(setTrailingLogs(entriesToKeep), r.Snapshot().Error(), setTrailingLogs(trailingLogs))
}
