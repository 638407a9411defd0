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

// probeTime is how long hosts need to find that a port is closed, or open again; see package reach.
const probeTime = 15 * time.Second

// Watch follows hosts until they are well.
type Watch struct {
	Names []string
	// Changed is when the last of them has joined or become a voter, and so has opened ports. Zero: long ago.
	Changed time.Time

	voters  int
	faulted time.Time // since when a fault of the network is seen
}

// Verdict is the result of one look at the hosts. All are well if Waits and Faults are empty.
type Verdict struct {
	Waits    string   // why to look again
	Faults   []string // that will not pass by themselves, such as closed ports
	Warnings []string
}

// Look judges the list of all hosts.
func (w *Watch) Look(hosts []api.Host, now time.Time) (v Verdict) {
	voters, able := 0, 0
	for _, h := range hosts {
		if h.Role == "leader" || h.Role == "voter" {
			voters++
		}
		if !h.NeverVoter && h.Status == "alive" && cmp.Or(h.Drain, topology.DrainNone) == topology.DrainNone {
			able++
		}
	}
	if voters > w.voters && !w.Changed.IsZero() {
		w.voters, w.Changed = voters, now
	}
	if able >= 3 && voters < 3 {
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
			case added, n.Kind == health.HostNetwork: // an older host may be closed to a new one
				v.Warnings = append(v.Warnings, line)
			}
		}
	}
	if len(v.Faults) == 0 {
		w.faulted = time.Time{}
		return v
	}
	if w.faulted.IsZero() {
		w.faulted = now
	}
	if now.Sub(w.faulted) < probeTime {
		return Verdict{Waits: strings.Join(v.Faults, "; ")}
	}
	v.Waits = ""
	return v
}
