package plan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
)

// probeTime is how long hosts need to detect that a port is closed, or open again; see package reach.
const probeTime = 15 * time.Second

// Watch tracks the added hosts until they are healthy.
type Watch struct {
	Names []string
	// Changed is when a host last joined or became a voter. Both events open new ports, and the other hosts need time to
	// probe them. Zero means that there was no recent change.
	Changed time.Time

	voters     int
	faultSince time.Time // when the current network fault was first seen
}

// Verdict is the result of one health check of the added hosts. All are healthy if Waits and Faults are empty.
type Verdict struct {
	Waits    string   // why the caller must wait and check again; empty if nothing is pending
	Faults   []string // problems that will not resolve themselves, such as closed ports
	Warnings []string
}

// Look checks the health of the added hosts, given the list of all hosts.
func (w *Watch) Look(hosts []api.Host, now time.Time) (v Verdict) {
	voters, eligible := 0, 0
	for _, h := range hosts {
		if h.Role == "leader" || h.Role == "voter" {
			voters++
		}
		if !h.NeverVoter && h.Status == "alive" && cmp.Or(h.Drain, topology.DrainNone) == topology.DrainNone {
			eligible++
		}
	}

	if voters > w.voters && !w.Changed.IsZero() {
		w.voters, w.Changed = voters, now
	}
	if eligible >= 3 && voters < 3 {
		v.Waits = "the mesh chooses its voters"
	} else if now.Sub(w.Changed) < probeTime && len(hosts) > 1 {
		v.Waits = "the hosts try each other's ports"
	}

	for _, name := range w.Names {
		if i := slices.IndexFunc(hosts, func(h api.Host) bool { return h.Name == name && h.Status == "alive" }); i < 0 {
			v.Waits = name + " is not alive yet"
		} else if s := hosts[i].Settings; s != nil && s.Waits != "" {
			v.Waits = name + " has yet to take its host blocks: " + s.Waits
		}
	}

	for _, h := range hosts {
		for _, n := range h.Notes {
			switch line, added := h.Name+": "+strings.TrimPrefix(n.Text, h.Name+" "), slices.Contains(w.Names, h.Name); {
			case added && n.Kind == health.HostNetwork:
				v.Faults = append(v.Faults, line)
			case added && n.Kind == health.HostSilent:
				v.Waits = line
			case added, n.Kind == health.HostNetwork: // an existing host's firewall may block a new one
				v.Warnings = append(v.Warnings, line)
			}
		}
	}

	// Report a network fault only once it has lasted long enough for the hosts to probe again.
	if len(v.Faults) == 0 {
		w.faultSince = time.Time{}
		return v
	}
	if w.faultSince.IsZero() {
		w.faultSince = now
	}
	if now.Sub(w.faultSince) < probeTime {
		return Verdict{Waits: strings.Join(v.Faults, "; ")}
	}
	v.Waits = ""
	return v
}
