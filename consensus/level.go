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
	// levelStableFor is how long every server must have supported a higher level before the mesh level is raised
	// although no command needs it. Until then, the servers can still be downgraded to the previous release.
	levelStableFor = 24 * time.Hour
	// levelWait bounds how long a write waits until a new leader knows the levels of the
	// others, and levelTick is how often it polls.
	levelWait = 3 * time.Second
	levelTick = 20 * time.Millisecond
	// levelGossipDelay is how long gossip may take to tell the leader that a server was upgraded. A request is refused
	// only if the servers' levels are still too low after that time, or were not read within levelGossipTimeout.
	levelGossipDelay   = 2 * time.Second
	levelGossipTimeout = 8 * time.Second
)

// levelTracker is the leader's record of the highest mesh level that all servers support.
type levelTracker struct {
	mu         sync.Mutex
	term       uint64 // the leader's term in which the record was made
	common     uint   // highest level that every server understands
	since      time.Time
	recordedAt time.Time
}

// record records the level that every server supports now. It reports whether that level has been stable for long enough
// to raise the mesh to it.
func (l *levelTracker) record(term uint64, all uint, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term || l.common != all {
		l.term, l.common, l.since = term, all, now
	}
	l.recordedAt = now
	return now.Sub(l.since) >= levelStableFor
}

// levelInTerm returns the level that every server supports, and when the leader of term last recorded it. Both are zero
// if that leader has not done so yet.
func (l *levelTracker) levelInTerm(term uint64) (all uint, noted time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term {
		return 0, time.Time{}
	}
	return l.common, l.recordedAt
}

// CheckLevel returns an error for a command that some voter may not understand. If all voters now support the level
// that the command needs, it raises the mesh level. Unlike Apply, it waits until gossip could have reported an upgrade
// before it refuses, so the goroutine that calls Tend must not call it.
func (n *Node) CheckLevel(ctx context.Context, cmd topology.Command) error {
	if n.State().Level() >= n.machine.release.Level {
		return nil
	}
	return n.checkLevel(ctx, n.State().Proposal(cmd), time.Now().Add(levelGossipDelay), levelGossipTimeout)
}

// checkLevel implements CheckLevel. It passes after and limit on to awaitLevel.
func (n *Node) checkLevel(ctx context.Context, cmd topology.Command, after time.Time, limit time.Duration) error {
	release := n.machine.release
	err := release.Fits(cmd, n.State().Level())
	var above *topology.AboveLevelError
	if !errors.As(err, &above) || above.Needs > release.Level {
		return err
	}

	needs := above.Needs
	for needs < release.Level && release.Fits(cmd, needs) != nil { // the error names only the first feature
		needs++
	}

	all, err := n.awaitLevel(ctx, needs, after, limit)
	if err = cmp.Or(err, release.Fits(cmd, all)); err != nil {
		return err
	}
	return n.raiseLevel(ctx, all)
}

// UsableLevel returns the highest level that a command may need: the mesh level or, on the leader, the level that every
// server supports. It waits like CheckLevel.
func (n *Node) UsableLevel(ctx context.Context) uint {
	level, _ := n.awaitLevel(ctx, n.machine.release.Level, time.Now().Add(levelGossipDelay), levelGossipTimeout)
	return level
}

// awaitLevel waits until the usable level reaches needs, or Tend records the servers' levels at a time later than
// after, or limit has passed. It then returns the usable level. If this server is not the leader, it returns the mesh
// level and an error.
func (n *Node) awaitLevel(ctx context.Context, needs uint, after time.Time, limit time.Duration) (uint, error) {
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

// raiseLevel takes the mesh to a level that every server understands.
func (n *Node) raiseLevel(ctx context.Context, level uint) error {
	if _, err := n.Apply(ctx, topology.Command{SetLevel: &topology.SetLevel{Level: level}}); err != nil {
		return fmt.Errorf("raise the level of the mesh to %d: %w", level, err)
	}
	n.log.Info("consensus: the level of the mesh was raised: its new features may be used, and an earlier release can no longer vote", "level", level)
	return nil
}
