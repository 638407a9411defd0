//go:build linux

package mirrors

// This file has the receiving side of a group round, which brings the mirrors of related apps to the same instant.
// group_snapshot.go has the home's side.

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
)

// headerGroupRound is the HTTP header that ties together the requests for mirrors that are updated as a group.
const headerGroupRound = "Ganglion-Joint-Round"

// groupRoundHeader is the parsed value of the HTTP header that ties together the requests for mirrors that are updated as a
// group.
type groupRoundHeader struct {
	id      string // random ID that all requests of the group share
	members int    // number of mirrors that are updated together
}

func (h groupRoundHeader) String() string { return h.id + " " + strconv.Itoa(h.members) }

func parseGroupRoundHeader(text string) (j groupRoundHeader, ok bool) {
	id, count, _ := strings.Cut(text, " ")
	members, err := strconv.Atoi(count)
	j = groupRoundHeader{id, members}
	return j, err == nil && members > 1 && j.String() == text
}

// mirrorsUpdatedTogether returns l and the mirrors that are updated together with it, in the order in which their locks are taken.
// They belong to the same set of apps, and have the same home, interval and max_pause.
func (l *localMirror) mirrorsUpdatedTogether() []*localMirror {
	assignment, members := l.currentAssignment(), []*localMirror{l}
	if assignment.Place.Set == "" || !l.canJoinGroupRound() {
		return members
	}

	for _, other := range l.manager.allLocalMirrors() {
		o := other.currentAssignment()
		sameTiming := o.Mirror.Every == assignment.Mirror.Every && o.Mirror.MaxPause == assignment.Mirror.MaxPause
		if other != l && o.Place.Set == assignment.Place.Set && o.Home == assignment.Home && sameTiming && other.canJoinGroupRound() {
			members = append(members, other)
		}
	}
	slices.SortFunc(members, func(a, b *localMirror) int { return strings.Compare(a.key.String(), b.key.String()) })
	return members
}

// canJoinGroupRound reports whether the mirror may be updated together with others. A mirror that has never been complete, or that is
// reported as failing, may not, because it would hold the others back. Neither may the mirror of a copy that is being moved,
// because the move must not wait for the others.
func (l *localMirror) canJoinGroupRound() bool {
	assigned, _ := l.manager.currentAssignments()
	moves := slices.ContainsFunc(assigned.Transfers, func(x state.TransferOrder) bool { return x.App == l.key.copy.App && x.N == l.key.copy.N })
	obs := l.report()
	return obs.Taken != 0 && obs.Why == "" && !moves
}

// lockRoundGroup takes the round lock of this mirror and of all mirrors that are updated together with it. It returns the
// locked mirrors.
func (l *localMirror) lockRoundGroup(ctx context.Context) ([]*localMirror, error) {
	for {
		members := l.mirrorsUpdatedTogether()
		for i, m := range members {
			if err := m.lockRounds(ctx); err != nil {
				unlockAll(members[:i])
				return nil, err
			}
		}
		if slices.Equal(members, l.mirrorsUpdatedTogether()) { // the group of mirrors may have changed during the wait for the locks
			return members, nil
		}
		unlockAll(members)
	}
}

func unlockAll(members []*localMirror) {
	for _, m := range members {
		m.unlockRounds()
	}
}

// groupRoundAttempts is how many times a group of mirrors is tried together before each is updated separately. One retry covers a
// copy that restarts during the snapshot.
const groupRoundAttempts = 2

// updateMirrorsTogether updates the given mirrors to the same instant, and returns one result for each. If that keeps failing, it
// updates them independently, so that one broken mirror does not hold back the others. The caller holds the round lock of
// each mirror.
func updateMirrorsTogether(ctx context.Context, members []*localMirror) []error {
	var cause error
	for range groupRoundAttempts {
		errs := updateMirrorsConcurrently(ctx, members, newMirrorGroupRound(len(members)))
		if ctx.Err() != nil {
			return errs
		}
		if cause = causeOfGroupFailure(errs); cause == nil {
			recordGroupRound(members, nil)
			return errs
		}
		if isPersistentFailure(errors.Join(errs...)) {
			break
		}
	}

	// If the mirrors fail alone too, the fault is not that of the joint round.
	errs := updateMirrorsConcurrently(ctx, members, nil)
	if errors.Join(errs...) == nil {
		recordGroupRound(members, cause)
	}
	return errs
}

// causeOfGroupFailure returns the error of the member that has failed first, which has cancelled the others.
func causeOfGroupFailure(errs []error) error {
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil && !errors.Is(err, context.Canceled) }); i >= 0 {
		return errs[i]
	}
	return errors.Join(errs...)
}

// apartAfter is how many joint rounds in a row must fail before the mirrors report that they show different instants.
const apartAfter = 3

// recordGroupRound records the outcome of a joint round. The failure is nil after a success.
func recordGroupRound(members []*localMirror, failure error) {
	for _, m := range members {
		m.updateStatus(func(o *state.MirrorObs) {
			if m.failedGroupRounds++; failure == nil {
				m.failedGroupRounds, o.Apart = 0, ""
			} else if m.failedGroupRounds >= apartAfter {
				o.Apart = state.Clip(failure.Error())
			}
		})
	}
}

// updateMirrorsConcurrently updates the given mirrors concurrently. With a non-nil group, they succeed or fail together. Otherwise they are
// independent.
func updateMirrorsConcurrently(ctx context.Context, members []*localMirror, group *mirrorGroupRound) []error {
	errs := make([]error, len(members))
	var rounds sync.WaitGroup
	for i, m := range members {
		rounds.Go(func() {
			ctx, release := m.contextUntilStopped(ctx)
			defer release()
			if errs[i] = m.updateAndRecordResult(ctx, group); errs[i] != nil && group != nil {
				group.fail()
			}
		})
	}
	rounds.Wait()
	return errs
}

// mirrorGroupRound coordinates one attempt to update several mirrors together. No mirror commits before all have received their
// data, so they all show the same instant even if the home is lost midway.
type mirrorGroupRound struct {
	header     groupRoundHeader
	arrived    atomic.Int64 // number of mirrors that have received all their data
	allArrived chan struct{}
	failed     context.Context //nolint:containedctx // fail ends it, at the first failure of a member
	fail       context.CancelFunc
}

func newMirrorGroupRound(members int) *mirrorGroupRound {
	j := &mirrorGroupRound{header: groupRoundHeader{rand.Text(), members}, allArrived: make(chan struct{})}
	j.failed, j.fail = context.WithCancel(context.Background())
	return j
}

// updateMirror updates one mirror of the group, but commits only once all the others have received their data. It is cancelled if
// any of them fails before then.
func (u *mirrorGroupRound) updateMirror(ctx context.Context, m *transfer.Mirror, cfg transfer.UpdateConfig) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ignoreFailures := context.AfterFunc(u.failed, cancel)
	defer ignoreFailures()

	cfg.Header = http.Header{headerGroupRound: {u.header.String()}}
	cfg.BeforeCommit = func(ctx context.Context) error {
		if u.arrived.Add(1) == int64(u.header.members) {
			close(u.allArrived)
		}
		select {
		case <-u.allArrived:
			ignoreFailures()
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	_, err := m.UpdateFromSource(ctx, cfg)
	return err
}
