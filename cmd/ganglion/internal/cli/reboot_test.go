package cli

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func TestRebootCommand(t *testing.T) {
	refuse := func(string, state.MaintenanceOrder) error { return errors.New("systemd said no") }
	virtual.Run(t, virtual.Config{Hosts: 2, Seed: 1, Surge: 1, Maintain: refuse}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		m.Apply(virtual.App("web", 2))
		m.AwaitReady(time.Minute, "web", 2)
		const failed = "reboot of h2 (1 of 2) failed: systemd said no; see ganglion why h2; " +
			"to go on with the other hosts: ganglion reboot h1; to dismiss this: ganglion reboot --cancel"
		for _, step := range []struct {
			line string
			code int
			want string
		}{
			{"reboot", 2, "name hosts, or say --all"},
			{"reboot h1 --all", 2, "not both"},
			{"reboot h9 --yes", 1, "h9"},
			{"reboot --cancel", 1, "no reboot is under way"},
			{"reboot --all --dry-run", 0, "h2    web/1       -\nh1    web/0       -\nh1 is the only voter"},
			{"reboot --all", 2, "say --yes"},
			{"reboot h2 --yes --detach", 0, "ganglion reboot follows it"},
			{"reboot --all --yes", 1, "another reboot is under way"},
			{"reboot --cancel", 0, "reboot of h2 (1 of 1) was cancelled"},
			{"reboot --all --yes --detach", 0, "ganglion reboot follows it"},
			{"status", 0, "The reboot of h2 (1 of 2)"},
			{"reboot --all", 1, "This reboot is under way already.\n" + failed},
			{"reboot", 1, failed},
			{"status", 0, failed},
			{"hosts", 0, failed},
			{"why h2", 0, "The reboot stopped at host h2.\nSystemd said no."},
			{"reboot --cancel", 0, "was cancelled"},
			{"why h2", 0, "Host h2 is alive."},
		} {
			if got, _ := onMesh(t, m, "", strings.Fields(step.line)...); got.code != step.code || !strings.Contains(got.out+got.errs, step.want) {
				t.Errorf("%s: want exit %d and %q, got %+v", step.line, step.code, step.want, got)
			}
		}
	})
}

func TestRebootIsFollowedThroughAnOutage(t *testing.T) {
	status := topology.MaintenanceStatus{ID: 7, Step: topology.StepReboot, Pending: []string{"h1"}, Host: "h1", Phase: topology.HostOrdered}
	done := topology.MaintenanceStatus{ID: 7, Step: topology.StepReboot, Done: []string{"h1"}, Outcome: topology.MaintenanceDone}
	f := newFakeAgent(t)
	f.answers("GET /v1/maintenance", status, status, hangUp{}, hangUp{}, done)
	if got := f.run("reboot"); got.code != 0 || got.out != "h1: rebooting\nh1: done\nreboot done (1 of 1)\n" {
		t.Errorf("%+v", got)
	}
}
