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
	// levelStableFor is for how long every server must have understood a higher level before
	// the mesh rises to it without need. Until it rises, the release before can come back.
	levelStableFor = 24 * time.Hour
	// levelWait bounds how long a write waits until a new leader knows the levels of the
	// others, and levelTick is how often it polls.
	levelWait = 3 * time.Second
	levelTick = 20 * time.Millisecond
	// levelNews is how long gossip may take to bring an upgrade to the leader. A request is refused
	// only if the levels are still too low after that time, or were not read within levelNewsWait.
	levelNews     = 2 * time.Second
	levelNewsWait = 8 * time.Second
)

// levels is the leader's view of the level that all servers understand.
type levels struct {
	mu    sync.Mutex
	term  uint64 // of the leader that knows it
	all   uint   // highest level that every server understands
	since time.Time
	noted time.Time
}

// note records the level that every server understands now. It reports whether that level
// has been stable for long enough to raise the mesh to it.
func (l *levels) note(term uint64, all uint, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term || l.all != all {
		l.term, l.all, l.since = term, all, now
	}
	l.noted = now
	return now.Sub(l.since) >= levelStableFor
}

// in returns the level that every server understands, and when the leader of term last noted it.
// Both are zero if that leader has not done so yet.
func (l *levels) in(term uint64) (all uint, noted time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term {
		return 0, time.Time{}
	}
	return l.all, l.noted
}

// CheckLevel refuses a command that some voter may not understand. If all of them do by now, it
// raises the level of the mesh first. Unlike Apply, it waits for news of an upgrade before it
// refuses, so the goroutine that calls Tend must not call it.
func (n *Node) CheckLevel(ctx context.Context, cmd topology.Command) error {
	if n.State().Level() >= n.machine.release.Level {
		return nil
	}
	return n.checkLevel(ctx, n.State().Proposal(cmd), time.Now().Add(levelNews), levelNewsWait)
}

// checkLevel is CheckLevel with the times of awaitLevel.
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

// UsableLevel returns the highest level that a command may have: that of the mesh, or at the
// leader the one that every server understands. It waits as CheckLevel does.
func (n *Node) UsableLevel(ctx context.Context) uint {
	level, _ := n.awaitLevel(ctx, n.machine.release.Level, time.Now().Add(levelNews), levelNewsWait)
	return level
}

// awaitLevel returns the usable level once it reaches needs, or Tend has noted it later than after,
// or limit has passed. If this server does not lead, the level of the mesh comes with an error.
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
			return have, &NotLeaderError{Leader: n.otherLeader()}
		}
		all, noted := n.levels.in(r.CurrentTerm())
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
