package backups

import (
	"fmt"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

func TestRepositoryMaintenanceIsDueOrOverdue(t *testing.T) {
	midnight := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	at := func(d time.Duration) int64 { return midnight.Add(d).Unix() }
	const h, m = time.Hour, time.Minute
	for name, c := range map[string]struct {
		chore     state.Chore
		now, next time.Duration
		late      bool
	}{
		"new":                {state.Chore{Since: at(h)}, h, h, false},
		"never done":         {state.Chore{Since: at(h)}, 8 * h, 8 * h, true},
		"done":               {state.Chore{Done: at(h), Tried: at(h)}, 2 * h, 24 * h, false},
		"missed":             {state.Chore{Done: at(h), Tried: at(h)}, 29 * h, 24 * h, false},
		"missed for long":    {state.Chore{Done: at(h), Tried: at(h)}, 31 * h, 24 * h, true},
		"clock set back":     {state.Chore{Done: at(90 * h), Tried: at(90 * h)}, h, h, false},
		"failed once":        {state.Chore{Done: at(0), Tried: at(h), Why: "x", Failures: 1}, h, h + m, false},
		"failed three times": {state.Chore{Done: at(0), Tried: at(h), Why: "x", Failures: 3}, h, h + 4*m, false},
		"failed often":       {state.Chore{Done: at(0), Tried: at(h), Why: "x", Failures: 99}, h, 5 * h, false},
		"schedule is sooner": {state.Chore{Done: at(0), Tried: at(23 * h), Why: "x", Failures: 99}, 23 * h, 24 * h, false},
		"target was changed": {state.Chore{Done: at(0), Tried: at(h), Why: "x"}, h, h, false},
	} {
		got := earliestMaintenanceChore(state.BackupTarget{Spec: intent.BackupTarget{Check: "@daily"}, Check: c.chore}, nil, midnight.Add(c.now))
		if !got.Next.Equal(midnight.Add(c.next)) || got.Late != c.late {
			t.Errorf("%s: next after %v, late %v; want %v, %v", name, got.Next.Sub(midnight), got.Late, c.next, c.late)
		}
	}
}

func TestNewBackupTargetIsCheckedBeforeTheFirstMeshBackup(t *testing.T) {
	now := time.Unix(1e9, 0)
	target := state.BackupTarget{Spec: intent.BackupTarget{Check: "@daily", Mesh: &intent.MeshBackup{Schedule: "@daily"}}}
	first := earliestMaintenanceChore(target, nil, now).Kind
	target.Check = state.Chore{Done: now.Unix(), Tried: now.Unix()}
	if got := fmt.Sprint(first, " ", earliestMaintenanceChore(target, nil, now).Kind); got != "check mesh" {
		t.Errorf("the order is %s", got)
	}
}

func TestRepositoryMaintenanceWaitsAnHourForALock(t *testing.T) {
	locked, now := lockRetrySchedule{}, time.Now()
	for range 2 {
		now = now.Add(24 * time.Hour)
		begun := now
		for locked.postpone(topology.ChoreCheck, now) {
			if at := locked.earliestRunTime(topology.ChoreMesh, begun); !at.Equal(begun) {
				t.Fatal("the backup of the mesh waits too")
			}
			now = locked.earliestRunTime(topology.ChoreCheck, begun)
		}
		if waited := now.Sub(begun); waited != time.Hour {
			t.Errorf("it gave up after %v", waited)
		}
	}
}
