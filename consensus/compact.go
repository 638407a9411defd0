package consensus

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/internal/pause"
)

const (
	// logAge is how long the log keeps an entry at least, unless raft's own limits drop it.
	logAge = 6 * time.Hour
	// idleEntries is how many older entries without a change are not worth a snapshot.
	idleEntries = 256
)

// compactByAge drops old entries. Raft compacts by their number alone, so a quiet mesh would keep the
// large declarations and the deleted secrets of months.
func (n *Node) compactByAge(ctx context.Context, r *raft.Raft) {
	for {
		old, changed := r.LastIndex(), n.State().Revision()
		if !pause.For(ctx, logAge) {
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

// compact takes a snapshot, and leaves so many entries in the log.
func (n *Node) compact(r *raft.Raft, keep uint64) error {
	trail := func(entries uint64) error {
		n.patience.mu.Lock() // it reloads the configuration too
		defer n.patience.mu.Unlock()
		rc := r.ReloadableConfig()
		rc.TrailingLogs = entries
		return r.ReloadConfig(rc)
	}
	return errors.Join(trail(keep), r.Snapshot().Error(), trail(trailingLogs))
}
