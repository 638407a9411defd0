package consensus

import (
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
)

// levels is the leader's view of the level that all servers understand.
type levels struct {
	mu    sync.Mutex
	term  uint64 // of the leader that knows it
	all   uint   // highest level that every server understands
	since time.Time
}

// note records the level that every server understands now. It reports whether that level
// has been stable for long enough to raise the mesh to it.
func (l *levels) note(term uint64, all uint, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term || l.all != all {
		l.term, l.all, l.since = term, all, now
	}
	return now.Sub(l.since) >= levelStableFor
}

// in returns the level that every server understands, if the leader of that term knows it
// yet.
func (l *levels) in(term uint64) (all uint, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all, l.term == term
}

// CheckLevel refuses a command that some voter may not understand. If all of them do by now, it
// raises the level of the mesh first.
func (n *Node) CheckLevel(ctx context.Context, cmd topology.Command) error {
	err := n.machine.release.Fits(cmd, n.State().Level())
	var above *topology.AboveLevelError
	if !errors.As(err, &above) || above.Needs > n.machine.release.Level {
		return err
	}
	all := n.UsableLevel(ctx)
	if all < above.Needs {
		return err
	}
	return n.raiseLevel(ctx, all)
}

// UsableLevel returns the highest level that a command may have: that of the mesh, or at the
// leader the one that every server understands.
func (n *Node) UsableLevel(ctx context.Context) uint {
	have := n.State().Level()
	wait, cancel := context.WithTimeout(ctx, levelWait)
	defer cancel()
	tick := time.NewTicker(levelTick)
	defer tick.Stop()
	for {
		r := n.raft.Load()
		if have >= n.machine.release.Level || r == nil || r.State() != raft.Leader {
			return have
		}
		if all, known := n.levels.in(r.CurrentTerm()); known {
			return max(have, all)
		}
		select {
		case <-wait.Done():
			return have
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
