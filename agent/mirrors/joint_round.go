//go:build linux

package mirrors

// This file has the receiving side of a group update, which brings the mirrors of related apps to the same instant.
// group_snapshot.go has the source host's side.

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

// headerJoint is the HTTP header that ties together the requests for mirrors that are updated as a group. A source host of
// an earlier release ignores it.
const headerJoint = "Ganglion-Joint-Round"

// jointHeader is the parsed value of the HTTP header that ties together the requests for mirrors that are updated as a
// group.
type jointHeader struct {
	id      string // random ID that all requests of the group share
	members int    // number of mirrors that are updated together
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

// lockJointMembers takes the update lock of this mirror and of all mirrors that are updated together with it. It returns the
// locked mirrors.
func (h *holder) lockJointMembers(ctx context.Context) ([]*holder, error) {
	for {
		members := h.mirrorsUpdatedTogether()
		for i, m := range members {
			if err := m.lockRounds(ctx); err != nil {
				unlockAll(members[:i])
				return nil, err
			}
		}
		if slices.Equal(members, h.mirrorsUpdatedTogether()) { // the group of mirrors may have changed during the wait for the locks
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

// jointAttempts is how many times a group of mirrors is tried together before each is updated separately. One retry covers a
// copy that restarts during the snapshot.
const jointAttempts = 2

// runJointRound updates the given mirrors to the same instant, and returns one result for each. If that keeps failing, it
// updates them independently, so that one broken mirror does not hold back the others. The caller holds the update lock of
// each mirror.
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

// fetchAll updates the given mirrors concurrently. With a non-nil group, they succeed or fail together. Otherwise they are
// independent.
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
	arrived    atomic.Int64 // number of mirrors that have received all their data
	allArrived chan struct{}
	failed     context.Context //nolint:containedctx // fail ends it, at the first failure of a member
	fail       context.CancelFunc
}

func newJointRound(members int) *jointRound {
	j := &jointRound{header: jointHeader{rand.Text(), members}, allArrived: make(chan struct{})}
	j.failed, j.fail = context.WithCancel(context.Background())
	return j
}

// fetch updates one mirror of the group, but commits only once all the others have received their data. It is cancelled if
// any of them fails before then.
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
