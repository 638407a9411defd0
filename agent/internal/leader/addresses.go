package leader

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
)

// maxObstacles limits how many reasons are listed for an address that no ingress host can take.
const maxObstacles = 3

// Addresses returns the status of the mesh's floating IP addresses: the ingress's address, and those that reflex rules
// claim. Each entry names the host that holds the address, or says why no host does. The result is nil while a new leader
// still waits for host reports.
func (l *Leader) Addresses(st *state.State) (list []api.MeshAddress) {
	claims, ingress := state.AllFloatingIPClaims(st), state.IngressAddress(st)
	if len(claims) == 0 && ingress == "" {
		return nil
	}

	v := floatingAddressView{state: st, obs: l.Observations(st), reports: l.reports}
	if !v.obs.Settled {
		return nil
	}

	if hosts := state.IngressHosts(st); ingress != "" && len(state.RoutesOf(st)) > 0 {
		a := v.describe(ingress)
		if a.Host == "" {
			a.Why = cmp.Or(v.ownedByHostReason(hosts), a.Why, v.noIngressHostReason(hosts))
		}
		list = append(list, a)
	}

	for _, c := range claims {
		if slices.ContainsFunc(list, func(a api.MeshAddress) bool { return a.Address == c.Address }) {
			continue
		}
		a := v.describe(c.Address)
		if a.Rule = c.Rule.Name; a.Host == "" && a.Why == "" {
			a.Why = v.unclaimedReason(c)
		}
		if a.Host != "" || a.Why != "" {
			list = append(list, a)
		}
	}
	return list
}

// floatingAddressView finds out which host holds a claimed IP address, or why none does.
type floatingAddressView struct {
	state   *state.State
	obs     state.Observations
	reports *HostReports
}

func (v floatingAddressView) isReporting(host string) bool {
	o := v.obs.Hosts[host]
	return o.Reported && mesh.IsReportRecent(o.ReportAge)
}

// describe returns the status of a floating IP address according to its lease: which host holds it, or why no host does.
// Both are left empty if no host has the lease or has requested it.
func (v floatingAddressView) describe(addr string) api.MeshAddress {
	a := api.MeshAddress{Address: addr}
	l, leased := v.state.Lease(addr)
	o := v.obs.Leases[addr]
	wanted := slices.ContainsFunc(v.state.Hosts(), func(h state.Host) bool {
		return v.isReporting(h.Name) && slices.Contains(v.obs.Hosts[h.Name].Wants, addr)
	})
	switch live := leased && !l.Over && !o.Ended; {
	case live && v.isReporting(l.Host) && o.Age < l.Timers.Hold && l.Renewed > l.Token:
		a.Host = l.Host
	case live && (!v.isReporting(l.Host) || o.Age >= l.Timers.Hold):
		a.Why = fmt.Sprintf("its last holder, %s, does not renew its lease; another host can take it when the lease has ended, within %s", l.Host, l.Timers.Grace)
	case wanted && v.obs.Freeze.All:
		a.Why = frozenWhy
	case wanted || live:
		a.Why = "it is moving to another host"
	}
	return a
}

const frozenWhy = "the mesh is frozen, and no host takes an address before ganglion thaw"

// ownedByHostReason returns a reason if a host has the ingress address as its own, without a lease; otherwise "".
func (v floatingAddressView) ownedByHostReason(hosts []string) string {
	for _, host := range hosts {
		if v.isReporting(host) && v.obs.Hosts[host].OwnsAddress {
			return "host " + host + " has it as its own; remove it there, or declare a spare address"
		}
	}
	return ""
}

// noIngressHostReason explains why no ingress host has requested the ingress's floating IP address.
func (v floatingAddressView) noIngressHostReason(hosts []string) string {
	if v.obs.Freeze.All {
		return frozenWhy
	}
	if len(hosts) == 0 {
		return "no host of the mesh is among the hosts of the ingress"
	}

	var reasons []string
	first, others := map[string]string{}, map[string]int{}
	for _, host := range hosts {
		why := v.whyHostCannotTakeAddress(host)
		if first[why] != "" {
			others[why]++
			continue
		}
		first[why], reasons = host, append(reasons, why)
	}

	reasons = reasons[:min(len(reasons), maxObstacles)]
	for i, why := range reasons {
		if reasons[i] = first[why] + ": " + why; others[why] > 0 {
			reasons[i] = fmt.Sprintf("%s and %d more: %s", first[why], others[why], why)
		}
	}
	return "no ingress host can take it; " + strings.Join(reasons, "; ")
}

// whyHostCannotTakeAddress explains what keeps a host from taking over the ingress's floating IP address.
func (v floatingAddressView) whyHostCannotTakeAddress(host string) string {
	r, _ := v.reports.Of(host, time.Now()).LastKnown() // the first case below handles an outdated report
	h, _ := v.state.Host(host)
	switch {
	case !v.isReporting(host):
		return "it does not report to the leader"
	case h.Drain != topology.DrainNone:
		return "it is drained"
	case v.state.Maintenance().Vacates(host) || r.Kernel == "":
		return "it is about to go down"
	case r.Address != nil:
		return state.Clip(r.Address.Why)
	case r.Ingress == nil:
		return "it runs no ingress"
	case !r.Ingress.Ready:
		return state.Clip(strings.TrimSuffix("its ingress does not answer: "+r.Ingress.Why, ": "))
	}
	return "it has yet to ask for it"
}

// unclaimedReason explains why no host has taken the floating IP address of a reflex rule. It returns "" if that is no
// fault. An address is expected to be in use only if the rule's condition is just "app.ready" and the app should be running.
// Rules with other conditions may simply be waiting for a failure.
func (v floatingAddressView) unclaimedReason(c state.FloatingIPClaim) string {
	_, appName, _ := strings.Cut(c.Rule.Scope, ":")
	appName, _, _ = strings.Cut(cmp.Or(appName, c.App), "/")
	app, ok := v.state.AppEntry(appName)

	switch {
	case strings.TrimSpace(c.Rule.When) != "app.ready", c.Rule.Mode == intent.ModeObserve:
		return ""
	case !ok || app.Stopped || app.IsJob() || app.Spec.Copies() == 0 && !app.Spec.PerHost:
		return ""
	case v.obs.Freeze.Covers(appName):
		return "app " + appName + " is frozen, and no host takes its address before ganglion thaw"
	}

	for p := range v.state.EachPlacementOf(appName) {
		if v.isReporting(p.Host) && v.obs.Hosts[p.Host].Copies[p.Key()].Ready {
			return "a copy of " + appName + " is ready on " + p.Host + ", but the rule does not claim there; see ganglion reflex show " + c.Rule.Name + " on that host"
		}
	}
	return "no copy of " + appName + " is ready"
}
