package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const (
	// levelStableFor is how long all servers must have supported a higher feature level before the mesh moves to it
	// automatically. Until then, the servers can still be downgraded to the previous release. A command that needs the
	// higher level raises it sooner.
	levelStableFor = 24 * time.Hour
	// levelWait is how long a write may wait for a new leader to learn the feature levels of the other servers. levelTick is
	// the polling interval of that wait.
	levelWait = 3 * time.Second
	levelTick = 20 * time.Millisecond
	// levelGossipDelay is how long gossip may take to tell the leader that a server was upgraded. A request that needs a
	// higher feature level is refused only if the servers still lack it after this delay, or if their levels were not read
	// within levelGossipTimeout.
	levelGossipDelay   = 2 * time.Second
	levelGossipTimeout = 8 * time.Second
)

// featureLevelTracker is the leader's record of the highest mesh level that all servers support.
type featureLevelTracker struct {
	mu         sync.Mutex
	term       uint64 // the leader's term in which the record was made
	common     uint   // highest level that every server understands
	since      time.Time
	recordedAt time.Time
}

// record stores the highest feature level that all servers support now. It reports whether that level has been stable for
// long enough to raise the mesh to it.
func (l *featureLevelTracker) record(term uint64, all uint, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term || l.common != all {
		l.term, l.common, l.since = term, all, now
	}
	l.recordedAt = now
	return now.Sub(l.since) >= levelStableFor
}

// levelInTerm returns the feature level that all servers support, and when it was last recorded. Both are zero if nothing
// was recorded in the given Raft term.
func (l *featureLevelTracker) levelInTerm(term uint64) (all uint, noted time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term {
		return 0, time.Time{}
	}
	return l.common, l.recordedAt
}

// CheckLevel returns an error for a command that some voter may not understand. If the command needs a higher feature level
// and all voters support it, CheckLevel raises the mesh to it. Unlike Apply, it refuses only after gossip has had time to
// report an upgrade. That report arrives through Tend, so the goroutine that calls Tend must not call CheckLevel.
func (n *Node) CheckLevel(ctx context.Context, cmd topology.Command) error {
	if n.State().Level() >= n.machine.release.Level {
		return nil
	}
	return n.ensureFeatureLevel(ctx, n.State().Proposal(cmd), time.Now().Add(levelGossipDelay), levelGossipTimeout)
}

// ensureFeatureLevel raises the mesh's feature level if cmd needs that, or returns an error if some server does not support it.
// Before it refuses, it waits up to limit for a record of the servers' levels that is newer than the time after.
func (n *Node) ensureFeatureLevel(ctx context.Context, cmd topology.Command, after time.Time, limit time.Duration) error {
	release := n.machine.release
	err := release.Fits(cmd, n.State().Level())
	var above *topology.AboveLevelError
	if !errors.As(err, &above) || above.Needs > release.Level {
		return err
	}

	needs := above.Needs
	for needs < release.Level && release.Fits(cmd, needs) != nil { // the error names only the first missing feature; others may need a higher level
		needs++
	}

	all, err := n.awaitFeatureLevel(ctx, needs, after, limit)
	if err = cmp.Or(err, release.Fits(cmd, all)); err != nil {
		return err
	}
	return n.raiseFeatureLevel(ctx, all)
}

// UsableLevel returns the highest feature level that a command may use: the mesh's current level or, on the leader, the
// level that all servers support. Like CheckLevel, it gives gossip time to report an upgrade.
func (n *Node) UsableLevel(ctx context.Context) uint {
	level, _ := n.awaitFeatureLevel(ctx, n.machine.release.Level, time.Now().Add(levelGossipDelay), levelGossipTimeout)
	return level
}

// awaitFeatureLevel waits until the usable feature level is at least needs, and returns that level. It returns a lower level once
// limit has passed, or once Tend has made a record of the servers' levels that is newer than the time after. If this server
// is not the leader, it returns the mesh's current level and an error.
func (n *Node) awaitFeatureLevel(ctx context.Context, needs uint, after time.Time, limit time.Duration) (uint, error) {
	wait, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(levelTick)
	defer tick.Stop()

	for {
		have, r := n.State().Level(), n.raft.Load()
		if r == nil {
			return have, ErrStopped
		}
		if r.State() != raft.Leader {
			return have, &NotLeaderError{Leader: n.otherLeaderAddr()}
		}

		all, noted := n.levels.levelInTerm(r.CurrentTerm())
		if have = max(have, all); have >= needs || noted.After(after) {
			return have, nil
		}
		select {
		case <-wait.Done():
			return have, nil
		case <-tick.C:
		}
	}
}

// raiseFeatureLevel takes the mesh to a level that every server understands.
func (n *Node) raiseFeatureLevel(ctx context.Context, level uint) error {
	if _, err := n.Apply(ctx, topology.Command{SetLevel: &topology.SetLevel{Level: level}}); err != nil {
		return fmt.Errorf("raise the level of the mesh to %d: %w", level, err)
	}
	n.log.Info("consensus: the level of the mesh was raised: its new features may be used, and an earlier release can no longer vote", "level", level)
	return nil
}
