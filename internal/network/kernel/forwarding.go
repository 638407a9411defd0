package kernel

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Forwarding enables IP forwarding, so that copies can reach other networks. It does so per interface, and never sets the
// global ip_forward. If dockerd found that set, it would skip its protective DROP policy for the FORWARD chain.
type Forwarding struct {
	// File is the path of a file that lists the interfaces on which the agent has enabled forwarding. After a restart, the
	// agent needs this list to keep restricting them to the copies' traffic.
	File string
}

// ForwardingPlan names the network interfaces on which IP forwarding is to be turned on.
type ForwardingPlan struct {
	// Uplinks lists all host interfaces on which the agent has enabled or will enable forwarding. They must forward only the
	// copies' traffic. The list is empty if ip_forward is set, because the host is then meant to be a router.
	Uplinks  []string
	toEnable []string
}

// Plan finds the network interfaces whose IP forwarding is off, and records the host's uplinks among them in f.File. After
// an error the plan still lists the uplinks that were recorded before.
func (f Forwarding) Plan() (ForwardingPlan, error) {
	before, _ := os.ReadFile(f.File) // a missing file means that no uplink was recorded yet
	uplinks := strings.Fields(string(before))
	router, off, err := listNonForwardingLinks()
	if err != nil {
		return ForwardingPlan{Uplinks: uplinks}, err
	}

	foreign := func(name string) bool { return !strings.HasPrefix(name, netns.LinkPrefix) }
	if router {
		uplinks, off = nil, slices.DeleteFunc(off, foreign)
	}
	for _, name := range off {
		if foreign(name) && !slices.Contains(uplinks, name) {
			uplinks = append(slices.DeleteFunc(uplinks, isLinkGone), name)
		}
	}

	if text := strings.Join(uplinks, "\n"); text != string(before) {
		// Ignore a full disk. Failing here would leave forwarding off, and the copies without a network.
		if err := durable.Replace(f.File, []byte(text), 0o600); err != nil && durable.WriteFailureReason(err) == "" {
			return ForwardingPlan{Uplinks: uplinks}, fmt.Errorf("record the links that forward for copies: %w", err)
		}
	}
	return ForwardingPlan{uplinks, off}, nil
}

// TurnOn enables IP forwarding on the planned interfaces. Call it only once nftables limits what they forward (see
// Balancer.RestrictForwarding).
func (p ForwardingPlan) TurnOn() error { return setForwarding(p.toEnable, "1") }

// Restore turns IP forwarding off again on the interfaces listed in f.File, unless the host has ip_forward set, and deletes
// that file.
func (f Forwarding) Restore() error {
	text, err := os.ReadFile(f.File)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	router, _, failed := listNonForwardingLinks()
	if err = errors.Join(err, failed); err == nil && !router {
		err = setForwarding(strings.Fields(string(text)), "0")
	}
	if err != nil {
		return err
	}
	return os.Remove(f.File)
}

func isLinkGone(name string) bool {
	_, err := net.InterfaceByName(name)
	return err != nil
}

func setForwarding(links []string, value string) (err error) {
	for _, name := range links {
		if failed := netns.SetSysctl("ipv4/conf/"+name+"/forwarding", value); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// Attributes of RTM_NEWNETCONF, and the index that stands for all links.
const (
	netconfIndex      = 1
	netconfForwarding = 2
	allLinks          = -1
)

// listNonForwardingLinks returns whether ip_forward is on, and the names of the interfaces other than lo that do not
// forward.
func listNonForwardingLinks() (router bool, off []string, err error) {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	if err != nil {
		return false, nil, fmt.Errorf("read the forwarding of links: %w", err)
	}
	defer conn.Close()
	messages, err := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.RTM_GETNETCONF, Flags: netlink.Request | netlink.Dump}, Data: []byte{unix.AF_INET, 0, 0, 0},
	})
	if err != nil {
		return false, nil, fmt.Errorf("read the forwarding of links: %w", err)
	}

	for _, m := range messages {
		switch index, on := parseNetconf(m); {
		case index == allLinks:
			router = on
		case index > loopbackIndex && !on:
			if link, err := net.InterfaceByIndex(index); err == nil { // an error means that the interface was deleted meanwhile
				off = append(off, link.Name)
			}
		}
	}
	return router, off, nil
}

func parseNetconf(m netlink.Message) (index int, forwards bool) {
	attrs, err := netlink.NewAttributeDecoder(m.Data[min(4, len(m.Data)):])
	for err == nil && attrs.Next() {
		switch attrs.Type() {
		case netconfIndex:
			index = int(attrs.Int32())
		case netconfForwarding:
			forwards = attrs.Int32() != 0
		}
	}
	return index, forwards
}
