package plan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// probeTime is how long hosts need to detect that a port is closed, or open again; see package reach.
const probeTime = 20 * time.Second

// HostHealthChecker tracks the added hosts until they are healthy.
type HostHealthChecker struct {
	Names []string
	// Changed is when a host last joined or became a voter. Both events open new ports, and the other hosts need time to
	// probe them. Zero means that there was no recent change.
	Changed time.Time

	voters     int
	faultSince time.Time // when the current network fault was first seen
}

// HostHealthResult is the result of one health check of the added hosts. All are healthy if Waits and Faults are empty.
type HostHealthResult struct {
	Waits    string   // why the caller must wait and check again; empty if nothing is pending
	Faults   []string // problems that will not resolve themselves, such as closed ports
	Warnings []string
}

// Check checks the health of the added hosts, given the list of all hosts.
func (c *HostHealthChecker) Check(hosts []api.Host, now time.Time) (result HostHealthResult) {
	voters, eligible := 0, 0
	for _, h := range hosts {
		if h.Role == "leader" || h.Role == "voter" {
			voters++
		}
		if !h.NeverVoter && h.Status == "alive" && cmp.Or(h.Drain, topology.DrainNone) == topology.DrainNone {
			eligible++
		}
	}

	if voters > c.voters && !c.Changed.IsZero() {
		c.voters, c.Changed = voters, now
	}
	if eligible >= 3 && voters < 3 {
		result.Waits = "the mesh chooses its voters"
	} else if now.Sub(c.Changed) < probeTime && len(hosts) > 1 {
		result.Waits = "the hosts try each other's ports"
	}

	for _, name := range c.Names {
		if i := slices.IndexFunc(hosts, func(h api.Host) bool { return h.Name == name && h.Status == "alive" }); i < 0 {
			result.Waits = name + " is not alive yet"
		} else if s := hosts[i].Settings; s != nil && s.Waits != "" {
			result.Waits = name + " has yet to take its host blocks: " + s.Waits
		}
	}

	for _, h := range hosts {
		for _, n := range h.Notes {
			switch line, added := h.Name+": "+strings.TrimPrefix(n.Text, h.Name+" "), slices.Contains(c.Names, h.Name); {
			case added && n.Kind == troubles.HostNetwork:
				result.Faults = append(result.Faults, line)
			case added && n.Kind == troubles.HostSilent:
				result.Waits = line
			case added, n.Kind == troubles.HostNetwork: // an existing host's firewall may block a new one
				result.Warnings = append(result.Warnings, line)
			}
		}
	}

	// Report a network fault only once it has lasted long enough for the hosts to probe again.
	if len(result.Faults) == 0 {
		c.faultSince = time.Time{}
		return result
	}
	if c.faultSince.IsZero() {
		c.faultSince = now
	}
	if now.Sub(c.faultSince) < probeTime {
		return HostHealthResult{Waits: strings.Join(result.Faults, "; ")}
	}
	result.Waits = ""
	return result
}
