package overview

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// maintenanceTroubles reports a reboot or an upgrade of hosts that has failed, or is under way.
func maintenanceTroubles(hosts []api.Host) []Trouble {
	i := slices.IndexFunc(hosts, func(h api.Host) bool { return h.Maintenance != nil })
	if i < 0 {
		return nil
	}
	m := *hosts[i].Maintenance
	step := string(m.Step)
	if m.Active() {
		return []Trouble{{
			Level: Notice, Text: fmt.Sprintf("The %s of host %s is under way.", step, m.Host), Why: sentence(m.Why),
			Advice: "Follow it:", Command: command(step),
		}}
	}
	t := Trouble{
		Level: Warning, Text: fmt.Sprintf("The %s stopped at host %s.", step, m.Host), Why: sentence(m.Why),
		Advice: "Repair the host, and begin again. To dismiss this:", Command: command(step, "--cancel"),
	}
	if rest := untouched(m); len(rest) > 0 {
		t.Why = sentences(t.Why, hostsNamed(rest)+plural(len(rest), " was", " were")+" not touched.")
	}
	return []Trouble{t}
}

// MaintenanceAdvice says what to do after a reboot or an upgrade has ended early.
func MaintenanceAdvice(m topology.MaintenanceStatus) string {
	advice := "see ganglion why " + m.Host
	if rest := untouched(m); len(rest) > 0 && m.Step == topology.StepReboot {
		advice += "; to go on with the other hosts: ganglion reboot " + strings.Join(rest, " ")
	}
	if m.Outcome == topology.MaintenanceFailed {
		advice += "; to dismiss this: ganglion " + string(m.Step) + " --cancel"
	}
	return advice
}

func untouched(m topology.MaintenanceStatus) []string {
	return slices.DeleteFunc(slices.Clone(m.Pending), func(host string) bool { return host == m.Host })
}

// awayOnPurpose reports whether a host is carrying out a reboot or an upgrade.
func awayOnPurpose(h api.Host) bool {
	return h.Maintenance != nil && h.Maintenance.Active() && h.Maintenance.Phase == topology.HostOrdered
}
