package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/copies"
	"github.com/ganglion-mesh/ganglion/internal/network/forward"
	"github.com/ganglion-mesh/ganglion/internal/network/kernel"
	"github.com/ganglion-mesh/ganglion/internal/network/resolver"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// installedFile marks a data directory whose agent has changed the host's network. Only that agent removes the changes, so a
// test mesh on the same machine cannot remove them.
const installedFile = "services.installed"

// overlapWarningPrefix is the prefix of a host warning. It is shown when the host gains a network whose addresses apps already
// use.
const overlapWarningPrefix = "apps hide a network from this host, and may lose their addresses at its next boot: "

func hasNetworkSetupMarker(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, installedFile))
	return err == nil
}

// dataPlaneStatus is the outcome of writing a view of the services to the kernel or the forwarder.
type dataPlaneStatus struct {
	mode       string // api.ServicesKernel, api.ServicesForward or api.ServicesOff
	modeReason string // why service addresses are not served by nftables
	forwarded  map[syntax.Reference]netip.AddrPort
	replaced   int   // counts the replacements of the whole nftables table
	err        error // why the service addresses could not be fully updated

	unpublished   []api.Note // the published ports that this host cannot provide
	forwardingErr error      // why IP forwarding could not be configured for the copies' network
	overlap       error      // a network of the host has appeared within the service range
}

// serviceDataPlane writes the view of the services into the kernel, or into the userspace forwarder if the kernel cannot be used.
// Only the Manager's goroutine may use it.
type serviceDataPlane struct {
	host HostSettings
	log  *slog.Logger

	balancer      *kernel.Balancer // nil if nftables is disabled or unavailable
	modeReason    string           // why nftables is disabled or unavailable
	installed     bool             // the kernel may have a table of this agent or an earlier one
	checkedRange  netip.Prefix     // the last range that was checked for overlaps
	checkedAt     time.Time
	overlap       error  // set if a network of the host has appeared within the service range
	rangeProblem  string // why nftables cannot serve the service address range, such as an overlap
	replaced      int
	reserved      portReservations
	forwardingErr error

	upstream *resolver.Upstream // the host's resolver

	forwarder *forward.Client
	inherited bool                      // a forwarder process that an earlier agent started may still be running
	refs      map[syntax.Reference]bool // the services that local copies use through ${app.NAME.PORT}
}

func newServiceDataPlane(host HostSettings, wake func(), log *slog.Logger) *serviceDataPlane {
	p := &serviceDataPlane{
		host: host, log: log, installed: hasNetworkSetupMarker(host.Dir), reserved: portReservations{},
		forwarder: &forward.Client{Dir: host.Dir, Command: host.Forwarder, Ended: wake}, inherited: true, refs: map[syntax.Reference]bool{},
		upstream: resolver.NewUpstream(filepath.Dir(filepath.Dir(host.HostsFile))),
	}
	var err error
	switch {
	case host.Mode == ModeSimulated:
	case host.Mode == api.ServicesOff, host.Mode == api.ServicesForward:
		p.modeReason = fmt.Sprintf("services = %q", host.Mode)
	case host.Mode == ModeAuto && host.Loopback:
		p.modeReason = "the agent is bound to loopback"
	default:
		if p.balancer, err = kernel.Open(); err != nil {
			p.modeReason = err.Error()
		}
	}
	return p
}

func (p *serviceDataPlane) close() {
	if p.balancer != nil {
		p.balancer.Close()
	}
	p.reserved.reserve(names.View{})
	p.forwarder.Close()
}

// modeStatus returns a status that says only how service traffic is balanced: by nftables, by the userspace forwarder,
// or not at all. If it is not by nftables, the status includes the reason.
func (p *serviceDataPlane) modeStatus() dataPlaneStatus {
	out := dataPlaneStatus{mode: api.ServicesKernel, modeReason: p.modeReason + p.rangeProblem, replaced: p.replaced}
	if p.host.Mode == api.ServicesOff {
		out.mode = api.ServicesOff
	} else if out.modeReason != "" {
		out.mode = api.ServicesForward
	}
	return out
}

// localAddr returns the address at which this host reaches its own copies.
func (p *serviceDataPlane) localAddr(advertised netip.Addr) netip.Addr {
	if p.balancer == nil {
		return advertised
	}
	return kernel.LocalAddr(advertised)
}

// applyServices writes the service addresses of snapshot s to the kernel or the forwarder, and returns the outcome.
func (p *serviceDataPlane) applyServices(s *servicesSnapshot, assigned state.HostAssignments, running []copies.CopyReport) dataPlaneStatus {
	if p.host.Mode == ModeSimulated {
		return p.modeStatus()
	}
	unpublished := p.reserved.reserve(s.view)
	err := p.writeToKernel(s)
	out := p.modeStatus()
	out.unpublished, out.forwardingErr, out.overlap = unpublished, p.forwardingErr, p.overlap
	// Copies that were started with forwarder addresses keep using them after the host has switched to nftables.
	if p.inherited = p.inherited && p.forwarder.Running(); out.mode == api.ServicesForward || p.inherited {
		out.forwarded, out.err = p.writeToForwarder(s.view, assigned, running)
	}
	out.err = errors.Join(err, out.err)
	return out
}

// writeToKernel writes the view into nftables. A host without services gets no table, because a table would needlessly turn
// on connection tracking.
func (p *serviceDataPlane) writeToKernel(s *servicesSnapshot) error {
	p.checkRangeOverlap(s)
	if p.modeStatus().mode != api.ServicesKernel || len(s.view.Services) == 0 {
		p.uninstall()
		return nil
	}

	if s.view.Network != nil {
		p.balancer.SetFallbackDNSServer(p.upstream.Fallback())
	}
	first := !p.installed
	if first {
		p.installed = true
		if err := os.WriteFile(filepath.Join(p.host.Dir, installedFile), nil, 0o600); err != nil {
			p.log.Warn("mark service addresses as installed: a later agent may leave them behind", "error", err)
		}
	}

	// If the very first write fails, fall back to the forwarder.
	switch err := p.applyTable(s); {
	case err != nil && first: // for example, the kernel lacks NAT
		p.rangeProblem = err.Error()
		p.uninstall()
		return nil
	case err != nil:
		return err
	}
	return p.balancer.RestoreRoutes()
}

// checkRangeOverlap refuses a new service range that overlaps a network of the host. A range that is already in use stays, because
// running copies depend on its addresses.
func (p *serviceDataPlane) checkRangeOverlap(s *servicesSnapshot) {
	if p.balancer == nil || len(s.view.Services) == 0 {
		p.overlap, p.checkedAt = nil, time.Time{}
		return
	}
	if s.view.Range == p.checkedRange && (p.rangeProblem != "" || time.Since(p.checkedAt) < repairInterval/2) {
		return
	}
	known := s.view.Range == p.checkedRange
	p.checkedRange, p.checkedAt, p.rangeProblem = s.view.Range, time.Now(), ""
	p.overlap = kernel.CheckNoNetworkOverlap(p.checkedRange, state.ReservedLastAddr(s.table.Range))
	if p.overlap != nil && (!p.installed || !known && !kernel.InUse(p.checkedRange) || p.checkedRange.Contains(s.observer.Addr)) {
		p.rangeProblem, p.overlap = p.overlap.Error(), nil
	}
}

// applyTable writes the nftables table, and then turns on IP forwarding, so that interfaces forward only while the table
// restricts them. A forwarding failure affects only copies with their own network, so it is stored in p.unrouted instead of
// returned.
func (p *serviceDataPlane) applyTable(s *servicesSnapshot) error {
	f := forwardingFor(p.host.Dir)
	var plan kernel.ForwardingPlan
	if s.view.Network == nil {
		p.forwardingErr = f.Restore()
	} else {
		plan, p.forwardingErr = f.Plan()
	}

	p.balancer.RestrictForwarding(plan.Uplinks)
	replaced, err := p.balancer.Apply(s.view, s.observer.Addr)
	if err != nil {
		return err
	}
	if replaced {
		p.replaced++
	}

	if p.forwardingErr == nil {
		p.forwardingErr = plan.TurnOn()
	}
	return nil
}

func forwardingFor(dir string) kernel.Forwarding {
	return kernel.Forwarding{File: filepath.Join(dir, "services.uplinks")}
}

func (p *serviceDataPlane) uninstall() {
	if !p.installed {
		return
	}
	p.installed = false
	if err := removeTable(p.host.Dir, p.balancer); err != nil {
		p.log.Warn("remove service addresses", "error", err)
	}
}

// removeTable removes the nftables table and restores the host's IP forwarding settings. If b is nil, it opens a temporary
// Balancer.
func removeTable(dir string, b *kernel.Balancer) error {
	if b == nil {
		var err error
		if b, err = kernel.Open(); err != nil {
			return err
		}
		defer b.Close()
	}
	if err := errors.Join(forwardingFor(dir).Restore(), b.Remove()); err != nil {
		return err
	}
	return removeFile(dir, installedFile)
}

// writeToForwarder makes the userspace forwarder proxy each service port that local copies use through ${app.NAME.PORT}. It
// returns the address at which the forwarder listens for each.
func (p *serviceDataPlane) writeToForwarder(
	view names.View, assigned state.HostAssignments, running []copies.CopyReport,
) (map[syntax.Reference]netip.AddrPort, error) {
	p.collectUsedServices(assigned, running)
	var routes []forward.Route
	addrs := map[syntax.Reference]netip.AddrPort{}
	for _, ref := range slices.SortedFunc(maps.Keys(p.refs), syntax.Reference.Compare) {
		_, port, ok := view.Referred(ref)
		if !ok {
			continue
		}
		route := forward.Route{Listen: forward.Addr(p.host.Dir, ref), TCP: port.Port().TCP(), UDP: port.Port().UDP()}
		route.Exclusive = port.Selected && len(port.Down) == 0
		for _, b := range port.Backends {
			route.Backends = append(route.Backends, b.Addr)
		}
		routes, addrs[ref] = append(routes, route), route.Listen
	}

	err := p.forwarder.Apply(routes)
	if errors.Is(err, forward.ErrNoCommand) {
		err = fmt.Errorf("start forwarder: %w", workload.ErrNoHelpers)
	}
	if err != nil {
		return nil, err
	}
	return addrs, nil
}

// collectUsedServices records which services the local copies use through ${app.NAME.PORT}. It forgets none while a copy of an
// older version still runs, because that copy may need them.
func (p *serviceDataPlane) collectUsedServices(assigned state.HostAssignments, running []copies.CopyReport) {
	versions := map[topology.CopyKey]string{}
	for _, a := range assigned.Assignments {
		versions[a.Placement.Key()] = a.Placement.Version
	}
	if !slices.ContainsFunc(running, func(c copies.CopyReport) bool { return c.Version != versions[topology.CopyKey(c.ID)] }) {
		clear(p.refs)
	}
	for _, a := range assigned.Assignments {
		for _, ref := range a.Spec.References() {
			p.refs[ref.For(a.Placement.N)] = true
		}
	}
}

// RemoveNetworkSetup undoes this package's changes to the host. It deletes the nftables table, routes, DNS entries and firewall rules,
// and stops the forwarder. It must not be called while Manager.Run is active.
func RemoveNetworkSetup(host HostSettings) error {
	if host.Mode == ModeSimulated {
		return nil
	}
	err := errors.Join((&forward.Client{Dir: host.Dir, Ended: func() {}}).Apply(nil), host.Firewall.RemoveAgentRules(context.Background()), removeLink(host.Dir))
	if !hasNetworkSetupMarker(host.Dir) {
		return err
	}
	return errors.Join(err, newNamePublisher(host, "", nil).remove(), removeTable(host.Dir, nil))
}
