//go:build linux

package restic

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// RetentionPolicy is a retention policy: how many snapshots of each period are kept. Periods are in UTC. The zero value keeps all.
type RetentionPolicy struct{ Last, Hourly, Daily, Weekly, Monthly, Yearly int }

// Expired returns the snapshots in list that the policy r does not keep. Both list and the result have the oldest first.
//
// The rules are the same as for `restic forget --keep-*`. That command cannot be used, because it groups snapshots by their
// complete set of tags. One of our tags differs for every snapshot, so each would form a group of its own.
func (r RetentionPolicy) Expired(list []Snapshot) (expired []Snapshot) {
	if r == (RetentionPolicy{}) {
		return nil
	}

	left := [...]int{r.Last, r.Hourly, r.Daily, r.Weekly, r.Monthly, r.Yearly}
	var later [len(left)]string
	for i, s := range slices.Backward(list) {
		t, stays := s.Taken.UTC(), false
		periods := [...]string{fmt.Sprint(i), t.Format("2006-01-02 15"), t.Format(time.DateOnly), fmt.Sprint(t.ISOWeek()), t.Format("2006-01"), t.Format("2006")}
		for p := range periods {
			if left[p] != 0 && periods[p] != later[p] {
				left[p], stays = left[p]-1, true
			}
		}
		if later = periods; !stays {
			expired = append(expired, s)
		}
	}
	slices.Reverse(expired)
	return expired
}

// Forget removes snapshots. Their data stays until Prune. Like Prune and Check, it needs an exclusive lock on the
// repository, so it fails with KindLocked while a backup runs.
func (r Repository) Forget(ctx context.Context, list []Snapshot) error {
	if len(list) == 0 {
		return nil
	}
	err := r.verifyRepository(ctx)
	if err == nil {
		err = r.forget(ctx, list)
	}
	return r.annotateAndRedact("forget old snapshots in", err)
}

func (r Repository) forget(ctx context.Context, list []Snapshot) *Error {
	const atOnce = 4096 // number of snapshot ids that fit on any command line
	for part := range slices.Chunk(list, atOnce) {
		args := []string{"forget", "--quiet", "--"}
		for _, s := range part {
			args = append(args, s.ID)
		}
		if err := r.run(ctx, command{args: args}); err != nil {
			return err
		}
	}

	// restic may report success although the storage has refused a removal.
	left, err := r.listSnapshots(ctx)
	for _, s := range left {
		if slices.ContainsFunc(list, func(forgotten Snapshot) bool { return forgotten.ID == s.ID }) {
			return &Error{Kind: KindDenied, Cause: "the storage has not removed snapshot " + s.ID, Remedy: remedyRemoval}
		}
	}
	return err
}
