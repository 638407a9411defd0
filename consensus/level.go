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

// featureLevelTracker records, on the leader, the highest feature level that all servers support. A feature level is a
// version number that determines which commands the Raft log may contain.
type featureLevelTracker struct {
	mu         sync.Mutex
	term       uint64 // the leader's term in which the record was made
	common     uint   // highest feature level (log format version) that every server supports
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

// CheckLevel returns an error if some voter's release is too old for the command. If all voters support the command, it
// raises the mesh's feature level as needed. Before it rejects a command, it waits briefly in case gossip reports that a
// voter was just upgraded. Node.Tend records these reports, so the two methods must not be called from the same goroutine.
func (n *Node) CheckLevel(ctx context.Context, cmd topology.Command) error {
	if n.State().Level() >= n.machine.release.Level {
		return nil
	}
	return n.ensureFeatureLevel(ctx, n.State().Proposal(cmd), time.Now().Add(levelGossipDelay), levelGossipTimeout)
}

// ensureFeatureLevel raises the mesh's feature level if the command requires it. It returns an error if some server does not
// support the required level. A server may just have been upgraded, so it first waits until the servers' levels have been
// read later than freshAfter, or until the timeout.
func (n *Node) ensureFeatureLevel(ctx context.Context, cmd topology.Command, after time.Time, limit time.Duration) error {
	release := n.machine.release
	err := release.Fits(cmd, n.State().Level())
	var above *topology.AboveLevelError
	if !errors.As(err, &above) || above.Needs > release.Level {
		return err
	}

	needs := above.Needs
	// Find the lowest feature level that supports the whole command. AboveLevelError reports only the first unsupported
	// feature.
	for needs < release.Level && release.Fits(cmd, needs) != nil {
		needs++
	}

	all, err := n.awaitFeatureLevel(ctx, needs, after, limit)
	if err = cmp.Or(err, release.Fits(cmd, all)); err != nil {
		return err
	}
	return n.raiseFeatureLevel(ctx, all)
}

// UsableLevel returns the highest feature level that a command may use. On the leader, this is the level that all servers
// support; the call may wait briefly to learn of a recent upgrade. On other servers, it is the mesh's current level.
func (n *Node) UsableLevel(ctx context.Context) uint {
	level, _ := n.awaitFeatureLevel(ctx, n.machine.release.Level, time.Now().Add(levelGossipDelay), levelGossipTimeout)
	return level
}

// awaitFeatureLevel waits until all servers support minLevel, and returns the highest feature level that they share. It
// gives up and returns a lower level after the timeout, or as soon as a check made later than freshAfter still finds an
// older server. If this server is not the leader, it returns the mesh's current level and an error.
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
