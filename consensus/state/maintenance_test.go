package state_test

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func rebootOf(hosts ...string) Command {
	return Command{BeginMaintenance: &BeginMaintenance{Step: StepReboot, Hosts: hosts, Timeout: intent.Minute}}
}

func (w *world) reaches(host string, phase HostPhase, boot string) Command {
	return Command{SetMaintenance: &SetMaintenance{ID: w.State.Maintenance().ID, Progress: HostProgress{Host: host, Phase: phase, Boot: boot}}}
}

func TestInvalidMaintenanceIsRejected(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	for want, change := range map[string]func(*BeginMaintenance){
		"want reboot or upgrade": func(c *BeginMaintenance) { c.Step = "halt" },
		"no host is named":       func(c *BeginMaintenance) { c.Hosts = nil },
		"named twice":            func(c *BeginMaintenance) { c.Hosts = []string{"h1", "h1"} },
		"want 30s to 24h":        func(c *BeginMaintenance) { c.Timeout = intent.Second },
		"needs a version":        func(c *BeginMaintenance) { c.Step = StepUpgrade },
	} {
		c := rebootOf("h1")
		if change(c.BeginMaintenance); !strings.Contains(w.Refuse(RejectInvalid, c), want) {
			t.Errorf("the reason lacks %q", want)
		}
	}
	w.Refuse(RejectUnknown, rebootOf("h2"))
}

// The log keeps these rules whatever a leader decides.
func TestMaintenanceRunsOnOneHostAtATime(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2", "h3")
	w.Must(rebootOf("h1", "h2"))
	w.Refuse(RejectConflict, rebootOf("h3"))
	w.Refuse(RejectConflict, w.reaches("h3", HostMoving, "a"))
	w.Must(w.reaches("h1", HostOrdered, "a"))
	w.Refuse(RejectConflict, w.reaches("h2", HostOrdered, "a"))
	w.Refuse(RejectInvalid, w.reaches("h1", HostOrdered, "b"))
	if got := w.State.AssignmentsOf("h1"); !got.Maintenance.MustRebootOrUpgradeNow("a", "") ||
		got.Maintenance.MustRebootOrUpgradeNow("b", "") || got.Drain != DrainDraining || got.Index != w.State.Revision() {
		t.Errorf("h1 gets %+v", got)
	}
	if got := w.State.AssignmentsOf("h2"); got.Maintenance != nil || got.Drain != DrainNone {
		t.Errorf("h2 gets %+v", got)
	}
	back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil || !reflect.DeepEqual(back.Maintenance(), w.State.Maintenance()) {
		t.Fatalf("a snapshot: %v", err)
	}
	w.Must(w.reaches("h1", HostReturning, "a"))
	w.Refuse(RejectInvalid, w.reaches("h1", HostOrdered, "a"))
	w.Must(w.reaches("h1", HostFinished, "a"))
	w.Refuse(RejectConflict, w.reaches("h1", HostOrdered, "b"))
	w.Must(Command{Restore: new(back.ToRestoreCommand())})
	if got := w.State.AssignmentsOf("h1"); got.Maintenance != nil || got.Drain != DrainNone {
		t.Errorf("after a restore, h1 gets %+v", got)
	}
	w.Refuse(RejectConflict, w.reaches("h2", HostMoving, "a"))
}
