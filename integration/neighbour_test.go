package integration

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/paths"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// With br_netfilter, the frames between two guests of a host's bridge pass its forward hook.
func TestAgentFirewallDoesNotCutOffVMsOnAHostBridge(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/proc/sys/net/bridge"); err != nil {
		t.Skip("needs the module br_netfilter")
	}
	image := images.Archive(t, "static")
	host, a, b := besideALAN(t)
	sh := func(h *rig.Host, format string, args ...any) {
		paths.Sh(t, paths.Place{Netns: h.Netns()}, fmt.Sprintf(format, args...))
	}
	sh(host, "ip link add vmbr0 up type bridge; echo 0 >/proc/sys/net/ipv4/conf/vmbr0/forwarding; echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables")
	for i, guest := range []*rig.Host{a, b} {
		sh(host, "ip link add tap%d up master vmbr0 type veth peer name eth1 netns %s", i, guest.Netns())
		sh(guest, "ip addr add 10.77.99.%d/24 dev eth1; ip link set eth1 up", i+1)
	}
	l, err := rig.ListenIn(b.Netns(), "tcp", "10.77.99.2:80")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	host.Must("apply", host.File("web.hcl", serverApp("web", image, "own", ":9090", `place { host = "h1" }`)))
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	conn, err := a.Dial(ctx, "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

// Behind 1:1 NAT, a host cannot reach the address that it advertises.
func TestAgentBehindNATReachesItself(t *testing.T) {
	t.Parallel()
	const public = "203.0.113.9"
	image, r := images.Archive(t, "static"), rig.New(t, 1)
	h := r.Hosts[0]
	h.IP("route", "add", "unreachable", public)
	h.Flags = []string{"--advertise", public}
	r.Start()
	h.Must("apply", h.File("web.hcl", serverApp("web", image, "host", ":9090", "")))
	for want, args := range map[string][]string{"serving": {"logs", "web"}, "app.web.0.started": {"events", "--since", "1h"}} {
		rig.Await(t, func() error {
			if out, why, _ := h.CLI(args...); !strings.Contains(out, want) {
				return fmt.Errorf("%s: want %q in\n%s%s", args, want, out, why)
			}
			return nil
		})
	}
}
