package services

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
	"github.com/ganglion-mesh/ganglion/agent/copies"
	"github.com/ganglion-mesh/ganglion/agent/names"
	"github.com/ganglion-mesh/ganglion/agent/services/forward"
	"github.com/ganglion-mesh/ganglion/agent/services/kernel"
	"github.com/ganglion-mesh/ganglion/agent/services/resolver"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload"
)

// installedFile marks a data directory whose agent has changed the host's network. Only that
// agent removes the changes, so a mesh for play beside it cannot.
const installedFile = "services.installed"

// lateOverlap begins the note about a network that has appeared within a range in use.
const lateOverlap = "apps hide a network from this host, and may lose their addresses at its next boot: "

func isInstalled(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, installedFile))
	return err == nil
}

// provided describes how a view reaches the programs of this host.
type provided struct {
	mode      string // a mode of package api
	why       string // why the kernel is not used
	forwarded map[intent.Reference]netip.AddrPort
	replaced  int   // counts the replacements of the whole nftables table
	err       error // the view is not fully provided

	unpublished []api.Note // the published ports that this host cannot provide
	unrouted    error      // why the host does not forward for copies with their own network
	overlap     error      // a network of the host has appeared within the service range
}

// provider writes views into the kernel, or else into the forwarder. It belongs to the Keeper's
// goroutine.
type provider struct {
	host Host
	log  *slog.Logger

	balancer  *kernel.Balancer // nil: the kernel is not used
	why       string           // why not
	installed bool             // the kernel may have a table of this agent or an earlier one
	checked   netip.Prefix     // the last range that was checked for overlaps
	checkedAt time.Time
	overlap   error  // see provided
	refusal   string // why the kernel does not get that range
	replaced  int
	held      heldPorts
	unrouted  error

	upstream *resolver.Upstream // the host's resolver

	forwarder *forward.Client
	inherited bool                      // a forwarder of an earlier agent may run
	refs      map[intent.Reference]bool // that copies of this host may hold
}

func newProvider(host Host, wake func(), log *slog.Logger) *provider {
	p := &provider{
		host: host, log: log, installed: isInstalled(host.Dir), held: heldPorts{},
		forwarder: &forward.Client{Dir: host.Dir, Command: host.Forwarder, Ended: wake}, inherited: true, refs: map[intent.Reference]bool{},
		upstream: resolver.NewUpstream(filepath.Dir(filepath.Dir(host.HostsFile))),
	}
	var err error
	switch {
	case host.Mode == ModeSimulated:
	case host.Mode == api.ServicesOff, host.Mode == api.ServicesForward:
		p.why = fmt.Sprintf("services = %q", host.Mode)
	case host.Mode == ModeAuto && host.Loopback:
		p.why = "the agent is bound to loopback"
	default:
		if p.balancer, err = kernel.Open(); err != nil {
			p.why = err.Error()
		}
	}
	return p
}

func (p *provider) close() {
	if p.balancer != nil {
		p.balancer.Close()
	}
	p.held.hold(names.View{})
	p.forwarder.Close()
}

// idle returns the mode, without any address.
func (p *provider) idle() provided {
	out := provided{mode: api.ServicesKernel, why: p.why + p.refusal, replaced: p.replaced}
	if p.host.Mode == api.ServicesOff {
		out.mode = api.ServicesOff
	} else if out.why != "" {
		out.mode = api.ServicesForward
	}
	return out
}

// localAddr returns the address at which this host reaches its own copies.
func (p *provider) localAddr(advertised netip.Addr) netip.Addr {
	if p.balancer == nil {
		return advertised
	}
	return kernel.LocalAddr(advertised)
}

// provide makes the view of s take effect.
func (p *provider) provide(s *snapshot, assigned topology.HostAssignments, running []copies.CopyReport) provided {
	if p.host.Mode == ModeSimulated {
		return p.idle()
	}
	unpublished := p.held.hold(s.view)
	err := p.balance(s)
	out := p.idle()
	out.unpublished, out.unrouted, out.overlap = unpublished, p.unrouted, p.overlap
	// Copies that started with a forwarder keep using it after the host has got its table.
	if p.inherited = p.inherited && p.forwarder.Running(); out.mode == api.ServicesForward || p.inherited {
		out.forwarded, out.err = p.forward(s.view, assigned, running)
	}
	out.err = errors.Join(err, out.err)
	return out
}

// balance writes the view into the kernel. A host without services has no table, which would
// turn on connection tracking for nothing.
func (p *provider) balance(s *snapshot) error {
	p.checkRange(s)
	if p.idle().mode != api.ServicesKernel || len(s.view.Services) == 0 {
		p.uninstall()
		return nil
	}
	if s.view.Network != nil {
		p.balancer.SetFallback(p.upstream.Fallback())
	}
	first := !p.installed
	if first {
		p.installed = true
		if err := os.WriteFile(filepath.Join(p.host.Dir, installedFile), nil, 0o600); err != nil {
			p.log.Warn("mark service addresses as installed: a later agent may leave them behind", "error", err)
		}
	}
	switch err := p.apply(s); {
	case err != nil && first: // for example, the kernel lacks NAT
		p.refusal = err.Error()
		p.uninstall()
		return nil
	case err != nil:
		return err
	}
	return p.balancer.Mend()
}

// checkRange refuses a new service range that overlaps a network of the host. A range in use stays,
// because running copies hold its addresses.
func (p *provider) checkRange(s *snapshot) {
	if p.balancer == nil || len(s.view.Services) == 0 {
		p.overlap, p.checkedAt = nil, time.Time{}
		return
	}
	if s.view.Range == p.checked && (p.refusal != "" || time.Since(p.checkedAt) < mendEvery/2) {
		return
	}
	known := s.view.Range == p.checked
	p.checked, p.checkedAt, p.refusal = s.view.Range, time.Now(), ""
	p.overlap = kernel.CheckFree(p.checked, topology.SpareAddr(s.table.Range))
	if p.overlap != nil && (!p.installed || !known && !kernel.InUse(p.checked) || p.checked.Contains(s.observer.Addr)) {
		p.refusal, p.overlap = p.overlap.Error(), nil
	}
}

// apply writes the table. Links forward for copies only while the table confines them. A failure of
// the forwarding concerns only copies with their own network, so it goes to p.unrouted.
func (p *provider) apply(s *snapshot) error {
	f := forwarding(p.host.Dir)
	var plan kernel.ForwardingPlan
	if s.view.Network == nil {
		p.unrouted = f.Restore()
	} else {
		plan, p.unrouted = f.Plan()
	}
	p.balancer.Confine(plan.Uplinks)
	replaced, err := p.balancer.Apply(s.view, s.observer.Addr)
	if err != nil {
		return err
	}
	if replaced {
		p.replaced++
	}
	if p.unrouted == nil {
		p.unrouted = plan.TurnOn()
	}
	return nil
}

func forwarding(dir string) kernel.Forwarding {
	return kernel.Forwarding{File: filepath.Join(dir, "services.uplinks")}
}

func (p *provider) uninstall() {
	if !p.installed {
		return
	}
	p.installed = false
	if err := removeTable(p.host.Dir, p.balancer); err != nil {
		p.log.Warn("remove service addresses", "error", err)
	}
}

// removeTable removes the table through b, or through a Balancer of its own if b is nil.
func removeTable(dir string, b *kernel.Balancer) error {
	if b == nil {
		var err error
		if b, err = kernel.Open(); err != nil {
			return err
		}
		defer b.Close()
	}
	if err := errors.Join(forwarding(dir).Restore(), b.Remove()); err != nil {
		return err
	}
	return removeFile(dir, installedFile)
}

// forward gives the forwarder a route for each reference of this host's copies, and returns the
// addresses of these routes.
func (p *provider) forward(view names.View, assigned topology.HostAssignments, running []copies.CopyReport) (map[intent.Reference]netip.AddrPort, error) {
	p.noteReferences(assigned, running)
	var routes []forward.Route
	addrs := map[intent.Reference]netip.AddrPort{}
	for _, ref := range slices.SortedFunc(maps.Keys(p.refs), intent.Reference.Compare) {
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

// noteReferences collects the references of the assignments. It keeps the earlier ones while a
// copy of an earlier assignment still runs.
func (p *provider) noteReferences(assigned topology.HostAssignments, running []copies.CopyReport) {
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

// Remove removes all that a Keeper has left on the host: the nftables table, the routes, the
// names, the rules in other firewalls and the forwarder. No Keeper may run.
func Remove(host Host) error {
	if host.Mode == ModeSimulated {
		return nil
	}
	err := errors.Join((&forward.Client{Dir: host.Dir, Ended: func() {}}).Apply(nil), host.Firewall.Remove(context.Background()), removeLink(host.Dir))
	if !isInstalled(host.Dir) {
		return err
	}
	return errors.Join(err, newNaming(host, "", nil).remove(), removeTable(host.Dir, nil))
}
