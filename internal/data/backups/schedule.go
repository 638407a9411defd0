package backups

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/spec/cron"
)

const (
	// The wait after a failed maintenance task doubles from firstRetry to longestRetry.
	firstRetry   = time.Minute
	longestRetry = 4 * time.Hour
	// lateAfter is how long after its scheduled time an unfinished maintenance task is reported as overdue.
	lateAfter = 6 * time.Hour
	// never is the wait that is used if a schedule has no next time.
	never = 5 * 365 * 24 * time.Hour
)

// maintenanceStatusOf returns the status of a target's maintenance tasks. The first entry is the repository check. The second, if
// configured, is the backup of the mesh's state.
func maintenanceStatusOf(t state.BackupTarget, now time.Time) (list []api.BackupChore) {
	for _, kind := range []topology.ChoreKind{topology.ChoreCheck, topology.ChoreMesh} {
		c, schedule, ok := t.Chore(kind)
		if !ok {
			continue
		}
		planned := fromUnix(c.Since)
		if c.Done != 0 {
			planned = nextScheduled(schedule, fromUnix(c.Done))
		}
		list = append(list, api.BackupChore{
			Target: t.Spec.Name, Kind: kind, Done: fromUnix(c.Done), Tried: fromUnix(c.Tried), Next: nextMaintenanceTime(c, schedule, now),
			Successes: c.Count, Failures: c.Failures, Why: c.Why, Late: now.Sub(planned) > lateAfter,
		})
		switch last := &list[len(list)-1]; {
		case last.Late:
			last.LateSince = planned.Add(lateAfter)
		case last.Why != "": // estimate the time of the first failure from the doubling delays between retries
			last.LateSince = last.Tried.Add(firstRetry - doubling.Nth(c.Failures-1, firstRetry, 1024*firstRetry))
		}
	}
	return list
}

// nextMaintenanceTime returns when a maintenance task should next run. The time is in the past if the task is overdue.
func nextMaintenanceTime(task state.Chore, schedule string, now time.Time) time.Time {
	tried := fromUnix(task.Tried)
	switch {
	case task.Tried == 0, tried.After(now): // never tried, or the clock was set back since
		return now
	case task.Why == "":
		return nextScheduled(schedule, tried)
	// The last run failed, but a change of the target or its secrets has reset the failure count. The change may be the fix,
	// so retry at once.
	case task.Failures == 0:
		return tried
	}
	retry := tried.Add(doubling.Nth(task.Failures-1, firstRetry, longestRetry))
	return slices.MinFunc([]time.Time{retry, nextScheduled(schedule, tried)}, time.Time.Compare)
}

// lockRetrySchedule tracks which maintenance tasks are waiting for a restic lock. Each kind of task waits separately,
// because a check needs an exclusive lock and a backup only a shared one.
type lockRetrySchedule map[topology.ChoreKind]struct{ since, retry time.Time }

// postpone schedules a retry of a task that found the repository locked. It returns false once the task has waited for
// lockTimeout.
func (l lockRetrySchedule) postpone(kind topology.ChoreKind, now time.Time) bool {
	wait := l[kind]
	if now.Sub(wait.retry) > lockTimeout { // the last retry was long ago, so this is another lock: restart the wait
		wait.since = now
	}
	wait.retry = now.Add(lockRetry)
	l[kind] = wait
	return now.Sub(wait.since) < lockTimeout
}

// earliestRunTime returns when a task may run: at its due time, or at its next retry of a locked repository if that is
// later. A zero due time stays zero.
func (l lockRetrySchedule) earliestRunTime(kind topology.ChoreKind, dueAt time.Time) time.Time {
	if retry := l[kind].retry; !dueAt.IsZero() && retry.After(dueAt) {
		return retry
	}
	return dueAt
}

// earliestMaintenanceChore returns whichever of a target's maintenance tasks has the earliest next run.
func earliestMaintenanceChore(t state.BackupTarget, locked lockRetrySchedule, now time.Time) api.BackupChore {
	list := maintenanceStatusOf(t, now)
	for i, c := range list {
		list[i].Next = locked.earliestRunTime(c.Kind, c.Next)
	}
	return slices.MinFunc(list, func(a, b api.BackupChore) int { return a.Next.Compare(b.Next) })
}

func nextScheduled(schedule string, after time.Time) time.Time {
	if s, err := cron.Parse(schedule); err == nil {
		if next := s.Next(after); !next.IsZero() {
			return next
		}
	}
	return after.Add(never)
}

func fromUnix(unix int64) time.Time {
	if unix == 0 {
		return time.Time{}
	}
	return time.Unix(unix, 0).UTC()
}
