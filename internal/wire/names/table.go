// Package names holds the names table: for each app its service address, its ports and its copies. The leader builds the
// table (Build) and serves its changes (Journal). Each host corrects the table by its own observations (View), and balances
// over the result.
//
// The package does no I/O. Tables and their parts are never modified once they are published.
package names

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Table is the mesh's service discovery table, also called the names table. It maps each app to its service address, ports
// and copies. The zero value is empty.
type Table struct {
	Range  netip.Prefix `json:"range,omitzero"`
	Range6 netip.Prefix `json:"range6,omitzero"`
	// Apps has an entry for each app that has ports or that another app waits for at startup. Each copy with a fixed address
	// of its own has an extra entry.
	Apps map[string]App `json:"apps,omitempty"`
	// Network is nil until some app has its own network namespace. In an incremental Update, nil means no change.
	Network *Network `json:"network,omitempty"`
	// Members is nil until it first lists a host. In an incremental Update, nil means no change.
	Members *Members `json:"members,omitempty"`
}

// App is one app's entry in the names table.
type App struct {
	Slot   int                    `json:"slot,omitempty"` // index of the app's service address (see state.Service); 0 if it has none
	Ports  []topology.ServicePort `json:"ports,omitempty"`
	Copies []Copy                 `json:"copies,omitempty"` // copies that may get requests once they are ready, ordered by number
	Done   bool                   `json:"done,omitempty"`   // apps need not wait for this one: it is a one-shot job, or a copy exited successfully
	Scrape map[string]string      `json:"scrape,omitempty"` // HTTP path at which metrics are scraped, by port name
	Routed bool                   `json:"routed,omitempty"` // the app has ingress routes, so Copy.Version is set for its copies
	Asleep bool                   `json:"asleep,omitempty"` // the app has ingress routes but is scaled to zero copies
	Trial  MonitoredRollout       `json:"trial,omitzero"`

	Reach
}

// MonitoredRollout identifies a rollout whose requests the ingress hosts count, to detect a failing version. It is zero unless
// state.App.RolloutWatchesErrorRate or RolloutComparesVersions is true.
type MonitoredRollout struct {
	Version string `json:"version"`
	Started uint64 `json:"started"` // the rollout's Started value, which tells repeated attempts apart

	Compares bool `json:"compares,omitempty"` // the app has no max_error_rate, so the version is compared with the old copies
}

// Copy is the entry of a placed copy in the names table. Addr and Listening are set only if Ready, Withdrawn or Unready is
// true.
type Copy struct {
	N     int        `json:"n"`
	Host  string     `json:"host"`
	Ready bool       `json:"ready,omitempty"`
	Addr  netip.Addr `json:"addr,omitzero"`
	// Version is the version that the process runs, which lags behind the placement during an update. It is set only if
	// App.Routed is.
	Version string `json:"version,omitempty"`
	// Withdrawn marks a healthy copy that has been taken out of load balancing because it is about to stop. It gets new
	// connections only as a last resort. Ready is set to false as well.
	Withdrawn bool            `json:"withdrawn,omitempty"`
	Credit    StopDelayCredit `json:"credit,omitzero"`
	Listening
}

// Listening describes the ports of a ready copy.
type Listening struct {
	// Ports maps port names to numbers. A port that routes by role, such as to a database's primary, is listed only while
	// the copy has that role.
	Ports map[string]int `json:"ports,omitempty"`
	// Own is the copy's IP address, if it runs in its own network namespace. Copy.Addr is then left unset. Otherwise older
	// agents, which do not know this field, would wrongly send the traffic to the host's address.
	Own netip.Addr `json:"own,omitzero"`
	// Loopback holds the address of each port that listens on loopback alone. Other hosts
	// cannot reach such a port.
	Loopback map[string]netip.Addr `json:"loopback,omitempty"`
	// Assumed is set if the copy was ready before its agent restarted or the leader changed, and has not been checked since.
	// It gets requests, but apps that wait for it do not start yet.
	Assumed bool `json:"assumed,omitempty"`
	// Unready marks a copy that runs but is not ready. It still gets traffic in two cases. One is its fixed per-copy
	// address, if it has one. The other is a Compose service that has no ready copy, which matches Docker's behaviour.
	Unready bool `json:"unready,omitempty"`
	// Doubtful marks a copy whose checks have not passed lately, or whose state is unknown. It gets new
	// connections only if no other copy can take them.
	Doubtful bool `json:"doubtful,omitempty"`
	// Busy marks a copy whose check has lately been answered late or slowly. Diverted copies then share its traffic.
	Busy bool `json:"busy,omitempty"`
}

// Ready is a ready copy as its host reports it.
type Ready struct {
	Copy topology.CopyKey `json:"copy"`
	Listening
}

// Equal reports whether r and o are the same.
func (r Ready) Equal(o Ready) bool { return r.Copy == o.Copy && r.equal(o.Listening) }

func (l Listening) equal(o Listening) bool {
	return l.Assumed == o.Assumed && l.Unready == o.Unready && l.Doubtful == o.Doubtful && l.Busy == o.Busy && l.Own == o.Own &&
		maps.Equal(l.Ports, o.Ports) && maps.Equal(l.Loopback, o.Loopback)
}

func (a App) equal(o App) bool {
	return a.Slot == o.Slot && a.Done == o.Done && a.Routed == o.Routed && a.Asleep == o.Asleep &&
		a.Trial == o.Trial && slices.Equal(a.Ports, o.Ports) && maps.Equal(a.Scrape, o.Scrape) &&
		a.Equal(o.Reach) && slices.EqualFunc(a.Copies, o.Copies, Copy.sameAs)
}

func (c Copy) sameAs(o Copy) bool {
	return c.N == o.N && c.Host == o.Host && c.Ready == o.Ready && c.Addr == o.Addr && c.Version == o.Version &&
		c.Withdrawn == o.Withdrawn && c.Credit == o.Credit && c.equal(o.Listening)
}

// Copy returns the entry of a copy, if the table has the copy on that host.
func (t Table) Copy(key topology.CopyKey, host string) (Copy, bool) {
	copies := t.Apps[key.App].Copies
	i, ok := slices.BinarySearchFunc(copies, key.N, func(c Copy, n int) int { return c.N - n })
	if !ok || copies[i].Host != host {
		return Copy{}, false
	}
	return copies[i], true
}

// Reported holds the ready copies of one host.
type Reported struct {
	Addr    netip.Addr
	Sources []netip.Addr // other addresses from which the host connects to hosts
	Ready   map[topology.CopyKey]Listening
	Done    []topology.CopyKey // the copies that have ended with success
	// Version is an optional lookup function. It returns the version that a copy runs, or "" if the host does not know it.
	Version func(topology.CopyKey) string
}

func (r Reported) versionOf(key topology.CopyKey) string {
	if r.Version == nil {
		return ""
	}
	return r.Version(key)
}

// IndexReadyCopies indexes the ready copies of the host at addr.
func IndexReadyCopies(addr netip.Addr, ready []Ready) Reported {
	r := Reported{Addr: addr, Ready: make(map[topology.CopyKey]Listening, len(ready))}
	for _, c := range ready {
		r.Ready[c.Copy] = c.Listening
	}
	return r
}

// Build returns the table for a state and the last report of each host. A copy on a host without a report keeps its entry
// from the previous table, so neither an election nor a network partition removes it.
func Build(state *state.State, reports map[string]Reported, previous Table) Table {
	apps := state.Apps()
	awaited := map[string]bool{}
	for _, a := range apps {
		for _, name := range a.Spec.After {
			awaited[name] = true
		}
	}

	t := Table{Range: state.Services().Range(), Range6: state.Services().Range6(), Apps: map[string]App{}}
	var reach map[string]Reach
	if t.Network = buildNetwork(state, reports, previous.Network); t.Network != nil {
		reach = buildAppNetworkSettings(state, apps)
	}

	for _, a := range apps {
		name := a.Spec.Name
		service, served := state.Services().Of(name)
		if !served && !awaited[name] {
			continue
		}
		// Done releases the apps that wait for this one at startup. Set it for every one-shot job, because hosts never need
		// to wait for those: the planner does not place the dependent apps until the job has succeeded.
		entry := App{Slot: service.Slot, Ports: service.Ports, Done: a.Spec.Once, Reach: reach[name]}
		entry.Scrape, entry.Routed = scrapePaths(a), len(a.Spec.Routes) > 0
		entry.Asleep = entry.Routed && a.Spec.Count != nil && *a.Spec.Count == 0
		if compares := state.TakesTrafficComparisons() && a.RolloutComparesVersions(); compares || a.RolloutWatchesErrorRate() {
			entry.Trial = MonitoredRollout{Version: a.Version, Started: a.Rollout.Started, Compares: compares}
		}
		for _, p := range state.PlacementsOf(name) {
			if !p.Stopped && p.Leaving == "" && !a.IsIdleBlueGreenCopy(p) {
				entry.Copies = append(entry.Copies, copyEntry(p, entry.Routed, reports, previous))
				r, reported := reports[p.Host]
				entry.Done = entry.Done || slices.Contains(r.Done, p.Key()) || !reported && spec.MayEnd(a.Spec) && previous.Apps[name].Done
			}
		}
		t.Apps[name] = entry
		addPerCopyAddresses(t, state, a)
	}
	addStillReferencedAddrs(t, state, apps)
	if t.Members = previous.Members; len(t.Apps) > 0 && state.RestrictsPorts() {
		t.Members = buildMembers(state, apps, reports, previous.Members)
	}
	return t
}

func scrapePaths(a state.App) (paths map[string]string) {
	for name, p := range a.Spec.Ports {
		if p.Scrape == "" {
			continue
		}
		if paths == nil {
			paths = map[string]string{}
		}
		paths[name] = p.Scrape
	}
	return paths
}

func copyEntry(p state.Placement, routed bool, reports map[string]Reported, previous Table) Copy {
	r, reported := reports[p.Host]
	if l, ok := r.Ready[p.Key()]; ok {
		c := Copy{N: p.N, Host: p.Host, Ready: !l.Unready, Listening: l}
		if !l.Own.IsValid() {
			c.Addr = r.Addr
		}
		if routed {
			c.Version = r.versionOf(p.Key())
		}
		return c
	}
	if c, ok := previous.Copy(p.Key(), p.Host); ok && (c.Ready || c.Withdrawn || c.Unready) && !reported {
		c.Ready, c.Withdrawn, c.Credit = c.Ready || c.Withdrawn, false, StopDelayCredit{}
		c.Assumed = true
		return c
	}
	return Copy{N: p.N, Host: p.Host}
}

// addStillReferencedAddrs keeps the address of a deleted app or copy in the table while another app's spec still mentions
// it. That app can then still start, although its connections to the address are refused.
func addStillReferencedAddrs(t Table, st *state.State, apps []state.App) {
	if st.Services().Len() == countServiceAddresses(t) {
		return
	}
	for _, a := range apps {
		for _, version := range a.Versions {
			for _, ref := range version.References() {
				if service, ok := st.Services().Of(state.ServiceOf(ref)); ok && t.Apps[service.App].Slot == 0 {
					t.Apps[service.App] = App{Slot: service.Slot, Ports: service.Ports}
				}
			}
		}
	}
}

func countServiceAddresses(t Table) (n int) {
	for _, a := range t.Apps {
		if a.Slot != 0 {
			n++
		}
	}
	return n
}
