//go:build linux

package mirrors

// This file has the receiving side of a joint round, which updates the mirrors of a set of apps to the same instant.
// joint_capture.go has the source host's side.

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

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// headerJoint is the HTTP header that marks the requests of a joint round, which updates several mirrors together. A source
// host of an earlier release ignores it.
const headerJoint = "Ganglion-Joint-Round"

// jointHeader is the value of headerJoint.
type jointHeader struct {
	id      string // random ID that all requests of the round share
	members int    // the number of mirrors in the round
}

func (j jointHeader) String() string { return j.id + " " + strconv.Itoa(j.members) }

func parseJointHeader(text string) (j jointHeader, ok bool) {
	id, count, _ := strings.Cut(text, " ")
	members, err := strconv.Atoi(count)
	j = jointHeader{id, members}
	return j, err == nil && members > 1 && j.String() == text
}

// mirrorsUpdatedTogether returns h and the mirrors that are updated together with it, in the order in which their locks are taken.
// They belong to the same set of apps, and have the same source host, interval and max_pause.
func (h *holder) mirrorsUpdatedTogether() []*holder {
	own, members := h.currentOrder(), []*holder{h}
	if own.Place.Set == "" || !h.mayUpdateJointly() {
		return members
	}

	for _, other := range h.k.allHolders() {
		o := other.currentOrder()
		sameTiming := o.Mirror.Every == own.Mirror.Every && o.Mirror.MaxPause == own.Mirror.MaxPause
		if other != h && o.Place.Set == own.Place.Set && o.Home == own.Home && sameTiming && other.mayUpdateJointly() {
			members = append(members, other)
		}
	}
	slices.SortFunc(members, func(a, b *holder) int { return strings.Compare(a.key.String(), b.key.String()) })
	return members
}

// mayUpdateJointly reports whether the mirror may be updated together with others. A mirror that has never been complete, or that is
// reported as failing, may not, because it would hold the others back. Neither may the mirror of a copy that is being moved,
// because the move must not wait for the others.
func (h *holder) mayUpdateJointly() bool {
	assigned, _ := h.k.currentAssignments()
	moves := slices.ContainsFunc(assigned.Transfers, func(x topology.TransferOrder) bool { return x.App == h.key.copy.App && x.N == h.key.copy.N })
	obs := h.report()
	return obs.Taken != 0 && obs.Why == "" && !moves
}

// lockJointMembers returns mirrorsUpdatedTogether, and holds the roundLock of each.
func (h *holder) lockJointMembers(ctx context.Context) ([]*holder, error) {
	for {
		members := h.mirrorsUpdatedTogether()
		for i, m := range members {
			if err := m.lockRounds(ctx); err != nil {
				unlockAll(members[:i])
				return nil, err
			}
		}
		if slices.Equal(members, h.mirrorsUpdatedTogether()) { // the members may have changed while this call waited for the locks
			return members, nil
		}
		unlockAll(members)
	}
}

func unlockAll(members []*holder) {
	for _, m := range members {
		m.unlockRounds()
	}
}

// jointAttempts is how often a joint round is tried. One repetition covers a copy that restarts during the pause.
const jointAttempts = 2

// runJointRound runs a round of each member, and returns their errors in the same order. If the joint round keeps failing,
// each member gets a round of its own, so that one broken mirror stops no other. The caller holds the roundLock of each.
func runJointRound(ctx context.Context, members []*holder) []error {
	for range jointAttempts {
		errs := fetchAll(ctx, members, newJointRound(len(members)))
		err := errors.Join(errs...)
		if err == nil || ctx.Err() != nil {
			return errs
		}
		if isPersistentFailure(err) {
			break
		}
	}
	return fetchAll(ctx, members, nil)
}

// fetchAll runs the rounds of all members at the same time, each on its own if joint is nil.
func fetchAll(ctx context.Context, members []*holder, joint *jointRound) []error {
	errs := make([]error, len(members))
	var rounds sync.WaitGroup
	for i, m := range members {
		rounds.Go(func() {
			ctx, release := m.contextUntilStopped(ctx)
			defer release()
			if errs[i] = m.fetchAndRecord(ctx, joint); errs[i] != nil && joint != nil {
				joint.fail()
			}
		})
	}
	rounds.Wait()
	return errs
}

// jointRound coordinates one attempt to update several mirrors together. No mirror commits before all have received their
// data, so they all show the same instant even if the source host is lost midway.
type jointRound struct {
	header     jointHeader
	arrived    atomic.Int64 // the members that have received all data
	allArrived chan struct{}
	failed     context.Context //nolint:containedctx // fail ends it, at the first failure of a member
	fail       context.CancelFunc
}

func newJointRound(members int) *jointRound {
	j := &jointRound{header: jointHeader{rand.Text(), members}, allArrived: make(chan struct{})}
	j.failed, j.fail = context.WithCancel(context.Background())
	return j
}

// fetch runs the round of one member. It is cancelled if another member fails before all have their data.
func (j *jointRound) fetch(ctx context.Context, m *transfer.Mirror, round transfer.RoundConfig) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ignoreFailures := context.AfterFunc(j.failed, cancel)
	defer ignoreFailures()

	round.Header = http.Header{headerJoint: {j.header.String()}}
	round.BeforeCommit = func(ctx context.Context) error {
		if j.arrived.Add(1) == int64(j.header.members) {
			close(j.allArrived)
		}
		select {
		case <-j.allArrived:
			ignoreFailures()
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	_, err := m.Round(ctx, round)
	return err
}
