package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

const (
	// levelStableFor is how long all servers must have supported a higher level before the mesh moves to it
	// automatically. Until then, the servers can still be downgraded to the previous release. A command that needs the
	// higher level raises it sooner.
	levelStableFor = 24 * time.Hour
	// levelWait is how long a write may wait for a new leader to learn the mesh levels of the other servers. levelTick is
	// the polling interval of that wait.
	levelWait = 3 * time.Second
	levelTick = 20 * time.Millisecond
	// levelGossipDelay is how long gossip may take to tell the leader that a server was upgraded. A request that needs a
	// higher mesh level is refused only if the servers still lack it after this delay, or if their levels were not read
	// within levelGossipTimeout.
	levelGossipDelay   = 2 * time.Second
	levelGossipTimeout = 8 * time.Second
)

// levelTracker records, on the leader, the highest mesh level that all servers support. A mesh level is a
// version number that determines which commands the Raft log may contain.
type levelTracker struct {
	mu         sync.Mutex
	term       uint64 // the leader's term in which the record was made
	common     uint   // highest mesh level (log format version) that every server supports
	since      time.Time
	recordedAt time.Time
	blocking   []BlockingVoter // the servers that keep the mesh below the floor
}

// recordCommonLevel stores the highest mesh level that all servers support now. It reports whether that level has been stable for
// long enough to raise the mesh to it.
func (l *levelTracker) recordCommonLevel(term uint64, commonLevel uint, blocking []BlockingVoter, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term || l.common != commonLevel {
		l.term, l.common, l.since = term, commonLevel, now
	}
	l.recordedAt, l.blocking = now, blocking
	return now.Sub(l.since) >= levelStableFor
}

// levelInTerm returns the mesh level that all servers support, and when it was last recorded. Both are zero if nothing
// was recorded in the given Raft term.
func (l *levelTracker) levelInTerm(term uint64) (commonLevel uint, recordedAt time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term {
		return 0, time.Time{}
	}
	return l.common, l.recordedAt
}

func (l *levelTracker) blockingVotersInTerm(term uint64) []BlockingVoter {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != term {
		return nil
	}
	return l.blocking
}

// RequireFeatureLevel returns an error if some voter's release is too old for the command. If all voters support the command, it
// raises the mesh level as needed. Before it rejects a command, it waits briefly in case gossip reports that a
// voter was just upgraded. Node.ReconcileVoters records these reports, so the two methods must not be called from the same goroutine.
func (n *Node) RequireFeatureLevel(ctx context.Context, cmd state.Command) error {
	if n.State().FeatureLevel() >= n.machine.release.Level {
		return nil
	}
	return n.ensureMeshLevel(ctx, n.State().FillInComputedFields(cmd), time.Now().Add(levelGossipDelay), levelGossipTimeout)
}

// CheckFeatureLevel returns the error of RequireFeatureLevel, but does not raise the mesh level.
func (n *Node) CheckFeatureLevel(ctx context.Context, cmd state.Command) error {
	release, st := n.machine.release, n.State()
	if st.FeatureLevel() >= release.Level {
		return nil
	}
	cmd = st.FillInComputedFields(cmd)
	below := n.BelowFloor(st)
	if below == nil && release.CheckCommand(cmd, st.FeatureLevel()) == nil {
		return nil
	}

	usable := n.UsableFeatureLevel(ctx)
	if below != nil && !cmd.AllowedBelowFloor() && usable < release.Floor {
		return below
	}
	return release.CheckCommand(cmd, usable)
}

// ensureMeshLevel raises the mesh level if the command requires it. It returns an error if some server does not
// support the required level. A server may just have been upgraded, so it first waits until the servers' levels have been
// read later than freshAfter, or until the timeout.
func (n *Node) ensureMeshLevel(ctx context.Context, cmd state.Command, freshAfter time.Time, timeout time.Duration) error {
	if err := n.ensureFloor(ctx, cmd, freshAfter, timeout); err != nil {
		return err
	}

	release := n.machine.release
	err := release.CheckCommand(cmd, n.State().FeatureLevel())
	var above *state.FeatureTooNewError
	if !errors.As(err, &above) || above.Needs > release.Level {
		return err
	}

	minLevel := above.Needs
	// Find the lowest level that supports the whole command. FeatureTooNewError reports only the first unsupported
	// feature.
	for minLevel < release.Level && release.CheckCommand(cmd, minLevel) != nil {
		minLevel++
	}

	commonLevel, err := n.awaitMeshLevel(ctx, minLevel, freshAfter, timeout)
	if err = cmp.Or(err, release.CheckCommand(cmd, commonLevel)); err != nil {
		return err
	}
	return n.raiseMeshLevel(ctx, commonLevel)
}

// UsableFeatureLevel returns the highest mesh level that a command may use. On the leader, this is the level that all servers
// support; the call may wait briefly to learn of a recent upgrade. On other servers, it is the mesh's current level.
func (n *Node) UsableFeatureLevel(ctx context.Context) uint {
	level, _ := n.awaitMeshLevel(ctx, n.machine.release.Level, time.Now().Add(levelGossipDelay), levelGossipTimeout)
	return level
}

// awaitMeshLevel waits until all servers support minLevel, and returns the highest mesh level that they share. It
// gives up and returns a lower level after the timeout, or as soon as a check made later than freshAfter still finds an
// older server. If this server is not the leader, it returns the mesh's current level and an error.
func (n *Node) awaitMeshLevel(ctx context.Context, minLevel uint, freshAfter time.Time, timeout time.Duration) (uint, error) {
	wait, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(levelTick)
	defer tick.Stop()

	for {
		usableLevel, r := n.State().FeatureLevel(), n.raft.Load()
		if r == nil {
			return usableLevel, ErrStopped
		}
		if r.State() != raft.Leader {
			return usableLevel, &NotLeaderError{Leader: n.otherLeaderAddr()}
		}

		commonLevel, recordedAt := n.levels.levelInTerm(r.CurrentTerm())
		if usableLevel = max(usableLevel, commonLevel); usableLevel >= minLevel || recordedAt.After(freshAfter) {
			return usableLevel, nil
		}
		select {
		case <-wait.Done():
			return usableLevel, nil
		case <-tick.C:
		}
	}
}

// raiseMeshLevel takes the mesh to a level that every server understands.
func (n *Node) raiseMeshLevel(ctx context.Context, level uint) error {
	if _, err := n.Apply(ctx, state.Command{SetLevel: &state.RaiseFeatureLevel{Level: level}}); err != nil {
		return fmt.Errorf("raise the level of the mesh to %d: %w", level, err)
	}
	n.log.Info("consensus: the level of the mesh was raised: its new features may be used, and an earlier release can no longer vote", "level", level)
	return nil
}
