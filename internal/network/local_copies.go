package network

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Bounds of the doubling delay between two inspections of a copy whose ports are not all reachable from other hosts yet.
const (
	minInspectionDelay = 500 * time.Millisecond
	maxInspectionDelay = time.Minute
)

// localCopyInspector finds the ready copies of this host, and the addresses at which they listen. It is
// safe for concurrent use.
type localCopyInspector struct {
	self       *mesh.Self
	namesTable *NamesTableCache
	inspect    bool            // false on a simulated host, which has no sockets
	changed    chan<- struct{} // cap 1: signalled when a copy's listening addresses have changed

	mu          sync.Mutex
	inspections map[topology.CopyKey]portInspection
}

// portInspection records on which addresses the ports of one copy's process listen.
type portInspection struct {
	pid      int
	open     []string              // names of the ports that listen on the host's address or the copy's own address
	loopback map[string]netip.Addr // ports that listen on loopback alone
	pause    time.Duration
	due      time.Time // time of the next inspection; zero if all ports are open
}

// readyCopies returns the copies that may get requests, given the result of copies.Manager.ReportsWithIndex. A
// starting agent assumes that a copy is still ready until its first check ends. Otherwise each
// upgrade of an agent would take its copies out of the table.
func (i *localCopyInspector) readyCopies(running []copies.CopyReport, index uint64) (out []names.Ready) {
	table := i.namesTable.Table()
	assumeFromTable := func(key topology.CopyKey, doubtful bool) bool {
		c, _ := table.Copy(key, i.self.Name)
		c.Doubtful = c.Doubtful || doubtful
		if c.Assumed = c.Ready || c.Withdrawn || c.Unready; c.Assumed {
			out = append(out, names.Ready{Copy: key, Listening: c.Listening})
		}
		return c.Assumed
	}

	if index == 0 { // the copies are not adopted yet
		for _, app := range slices.Sorted(maps.Keys(table.Apps)) {
			for _, c := range table.Apps[app].Copies {
				assumeFromTable(topology.CopyKey{App: app, N: c.N}, false)
			}
		}
		return out
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	before, sockets := i.inspections, listenerCache{}
	i.inspections = map[topology.CopyKey]portInspection{}
	addrInUse := map[netip.Addr]bool{} // Copies of several apps can share one IP address. It is in use as long as any of them runs.
	for _, c := range running {
		if c.Addr.IsValid() && c.Pid > 0 {
			addrInUse[c.Addr] = true
		}
	}

	for _, c := range running {
		c.Ports = portsWithAliases(c)
		switch key := topology.CopyKey(c.ID); {
		case c.Loading:
		case c.Unchecked && assumeFromTable(key, c.Doubtful):
		case c.Ready && !c.Unchecked:
			out = append(out, names.Ready{
				Copy: key, Listening: names.Listening{
					Ports: offeredPorts(c), Own: c.Addr, Loopback: i.inspectIfDue(c, before[key], sockets), Doubtful: c.Doubtful, Busy: c.Busy,
				},
			})
		case addrInUse[c.Addr] && c.State != topology.CopyStopping && table.Apps[key.App].Service != "", c.Pid > 0 && table.HasPerCopyAddress(key):
			out = append(out, names.Ready{Copy: key, Listening: names.Listening{Ports: offeredPorts(c), Own: c.Addr, Unready: true}})
		}
	}
	return out
}

// portsWithAliases returns a copy's port numbers by name, including aliases. An alias is a second name for a port that leads
// only to copies with a certain role, such as a database's primary (see intent.Port.Of).
func portsWithAliases(c copies.CopyReport) map[string]int {
	for _, name := range c.Selects {
		if number, ok := c.Ports[c.Declared[name].Of]; ok {
			c.Ports = maps.Clone(c.Ports)
			c.Ports[name] = number
		}
	}
	return c.Ports
}

// offeredPorts returns the ports on which a copy should get traffic. A port reserved for a role, such as a database's
// primary, is left out unless the copy passes the check for that role.
func offeredPorts(c copies.CopyReport) map[string]int {
	for _, name := range c.Selects {
		if !slices.Contains(c.Selected.Ports(), name) {
			c.Ports = maps.Clone(c.Ports)
			delete(c.Ports, name)
		}
	}
	return c.Ports
}

// copyVersionLookup returns a function that looks up the version of a running copy, for names.Reported.Version.
func copyVersionLookup(running []copies.CopyReport) func(topology.CopyKey) string {
	return func(key topology.CopyKey) string {
		if i := slices.IndexFunc(running, func(c copies.CopyReport) bool { return topology.CopyKey(c.ID) == key }); i >= 0 {
			return running[i].Version
		}
		return ""
	}
}

// inspectIfDue inspects a copy's listening sockets if that is due, and returns its ports that listen only on loopback. The
// caller holds i.mu.
func (i *localCopyInspector) inspectIfDue(c copies.CopyReport, last portInspection, sockets listenerCache) map[string]netip.Addr {
	if !i.inspect || len(c.Ports) == 0 {
		return nil
	}
	next, now := last, time.Now()
	if last.pid != c.Pid {
		last = portInspection{due: now}
	}

	if !last.due.IsZero() && !now.Before(last.due) {
		if c.Addr.IsValid() {
			next = portInspection{pid: c.Pid} // if the namespace cannot be entered, all ports count as reachable
			_ = netns.RunInNamespace(c.Net, func() error { next = inspectPorts(c, c.Addr, listenerCache{}); return nil })
		} else {
			next = inspectPorts(c, ownAddr(i.self), sockets)
		}
		if len(next.open) < len(c.Ports) {
			next.pause = doubling.Next(last.pause, minInspectionDelay, maxInspectionDelay)
			next.due = now.Add(next.pause)
		}
		if last.pid == c.Pid && (!slices.Equal(next.open, last.open) || !maps.Equal(next.loopback, last.loopback)) {
			wakeup.Send(i.changed)
		}
	}

	i.inspections[topology.CopyKey(c.ID)] = next
	return next.loopback
}

func inspectPorts(c copies.CopyReport, self netip.Addr, sockets listenerCache) portInspection {
	found := portInspection{pid: c.Pid}
	for _, name := range slices.Sorted(maps.Keys(c.Ports)) {
		addrs := sockets.byPort(c.Declared[name].TCP())[c.Ports[name]]
		if slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.IsUnspecified() || a == self }) {
			found.open = append(found.open, name)
			continue
		}
		for _, a := range addrs {
			if _, has := found.loopback[name]; a.IsLoopback() && (!has || a.Is4() == self.Is4()) {
				if found.loopback == nil {
					found.loopback = map[string]netip.Addr{}
				}
				found.loopback[name] = a
			}
		}
	}
	return found
}

// isListening reports whether a port of a ready copy listens at the host's address, or at the copy's own.
func (i *localCopyInspector) isListening(key topology.CopyKey, port string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Contains(i.inspections[key].open, port)
}

// listenerCache caches the results of kernel.Listeners. The key is true for TCP and false for UDP.
type listenerCache map[bool]map[int][]netip.Addr

// byPort returns the listening addresses for each port. The result is empty if the kernel cannot list its sockets. No port
// is then flagged as loopback-only, so all still get traffic.
func (l listenerCache) byPort(tcp bool) map[int][]netip.Addr {
	if _, ok := l[tcp]; !ok {
		l[tcp], _ = kernel.Listeners(tcp)
	}
	return l[tcp]
}
