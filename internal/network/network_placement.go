package network

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Place returns the address block and device group with which to set up the network namespace of an app's copy. If the
// host's network is not yet ready for the app or for the apps that it references, Place returns the reason instead.
func (d *ServiceDirectory) Place(app string, references ...syntax.Reference) (placement netns.Subnet, waitReason string) {
	s, _ := d.watch()
	entry := s.table.Apps[app]
	switch {
	case s.mode != api.ServicesKernel && s.modeReason != "":
		return placement, `waits for service addresses in the kernel, which network = "own" needs; this host has none, because ` + s.modeReason
	case s.err != nil:
		return placement, "waits for this host's network: " + s.err.Error()
	case s.forwardingErr != nil:
		return placement, "waits for this host's network: " + s.forwardingErr.Error()
	case s.observer.Addr.Is6():
		return placement, `waits for an IPv4 address of this host, which network = "own" needs; set advertise to one`
	case s.view.Network == nil:
		return placement, "waits for this host's block of addresses from the leader"
	case entry.Slot == 0 || !entry.Own:
		return placement, "waits for the app's service address from the leader"
	case slices.ContainsFunc(references, func(r syntax.Reference) bool { return !slices.Contains(entry.Refers, r.App) }):
		return placement, "waits for the rules of its references from the leader"
	}
	return netns.Subnet{Block: s.view.Self.Block, Group: uint32(entry.Slot)}, "" //nolint:gosec // a slot is small
}
