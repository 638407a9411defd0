package integration

import (
	"fmt"
	"maps"
	"net"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// The leader gets another address, then a host that does not lead, as from DHCP after a
// router was replaced. All parts of the mesh use it, without a restart of any agent or
// copy.
func TestMeshFollowsChangedHostIPsWithoutRestarts(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 3)
	r.Start("--advertise", "") // the agents find it
	first := r.Hosts[0]
	first.Must("apply", first.File("web.hcl", `app "web" {
  count = 3
  run { command = ["/usr/bin/python3", "-m", "http.server", "${port.http}"] }
  port "http" {}
  check "http" {}
}`))
	awaitVoters(t, r, 3)
	web, _ := awaitReady(t, first, "web", 3)
	leader := r.Leader()
	for _, h := range []*rig.Host{leader, r.Hosts[(int(leader.Name[1]-'1')+1)%3]} {
		old := h.Addr
		h.Addr = strings.Replace(old, "10.88.0.", "10.88.0.20", 1)
		h.IP("addr", "del", old+"/24", "dev", "eth0")
		h.IP("addr", "add", h.Addr+"/24", "dev", "eth0")
		took := rig.Await(t, func() error {
			for _, from := range r.Hosts {
				if err := knownAt(from, h); err != nil {
					return fmt.Errorf("%s: %w", from.Name, err)
				}
			}
			return nil
		})
		t.Logf("all know %s at %s after %s", h.Name, h.Addr, took)
		awaitVoters(t, r, 3)
		if now, _ := awaitReady(t, first, "web", 3); !maps.Equal(allPids(now), allPids(web)) {
			t.Errorf("copies were restarted or moved: %+v, before %+v", now.Copies, web.Copies)
		}
	}
}

// knownAt returns an error until from knows h at its current address.
func knownAt(from, h *rig.Host) error {
	var hosts []api.Host
	if err := from.Get("/v1/local/hosts", &hosts); err != nil {
		return err
	}
	for _, x := range hosts {
		if x.Status != "alive" || x.Name == h.Name && x.Addr != h.Addr {
			return fmt.Errorf("sees %s %s at %s", x.Name, x.Status, x.Addr)
		}
	}

	var at []api.Endpoint
	if err := from.Get("/v1/endpoints/web", &at); err != nil {
		return err
	}
	for _, x := range at {
		if x.Host == h.Name && x.Addr != h.Addr {
			return fmt.Errorf("endpoints has %s at %s", x.Copy, x.Addr)
		}
	}

	var peers []api.Peer
	if err := from.Get("/v1/peers", &peers); err != nil {
		return err
	}
	for _, x := range peers {
		if ip, _, _ := net.SplitHostPort(x.Addr); x.Name == h.Name && ip != h.Addr {
			return fmt.Errorf("peers has %s at %s", x.Name, x.Addr)
		}
	}
	return nil
}

// natAddr is the address that each desktop virtual machine has on its default route.
const natAddr = "10.0.2.15"

// desktopMachines returns hosts that reach each other only through their second interface.
func desktopMachines(t *testing.T, n int) *rig.Rig {
	r := rig.New(t, n)
	for _, h := range r.Hosts {
		h.IP("link", "add", "nat0", "type", "veth", "peer", "name", "nat1")
		h.IP("addr", "add", natAddr+"/24", "dev", "nat0")
		h.IP("link", "set", "nat0", "up")
		h.IP("link", "set", "nat1", "up")
		h.IP("route", "add", "default", "via", "10.0.2.2")
		h.Flags = []string{"--advertise", ""}
	}
	return r
}

// foundOn creates a mesh on h, and returns the arguments of the join command that it prints.
func foundOn(h *rig.Host) []string {
	_, command, _ := strings.Cut(h.Must("init"), "  ganglion ")
	return strings.Fields(command)
}

func TestHostsThatShareANATAddressFormAMeshOnTheirOwnAddresses(t *testing.T) {
	t.Parallel()
	r := desktopMachines(t, 3)
	for _, h := range r.Hosts {
		h.StartAgent()
	}
	join := foundOn(r.Hosts[0])
	if _, errs, _ := r.Hosts[1].CLI("join", natAddr, "--token", join[3]); !strings.Contains(errs, natAddr+" is an address of this host too") {
		t.Errorf("a join through the shared address says: %s", errs)
	}
	for _, h := range r.Hosts[1:] {
		h.Must(join...)
	}
	r.AwaitHosts(3)
	awaitVoters(t, r, 3)
	for _, h := range r.Hosts[:2] { // the first host and one that joined both keep their choice
		h.StopAgent()
		h.StartAgent()
	}
	r.AwaitHosts(3)
	var hosts []api.Host
	if err := r.Hosts[2].Get("/v1/local/hosts", &hosts); err != nil {
		t.Fatal(err)
	}
	for i, h := range hosts {
		if h.Addr != r.Hosts[i].Addr {
			t.Errorf("%s is known at %s", h.Name, h.Addr)
		}
	}
}

func TestJoinIsRefusedIfTheSeedAdvertisesANATAddressThatBothHostsHave(t *testing.T) {
	t.Parallel()
	r := desktopMachines(t, 2)
	first, second := r.Hosts[0], r.Hosts[1]
	first.StartAgent("--advertise", natAddr)
	second.StartAgent()
	join := []string{"join", first.Addr, "--token", foundOn(first)[3]}
	if _, errs, code := second.CLI(join...); code == 0 || !strings.Contains(errs, fmt.Sprintf("on h1, set advertise = %q", first.Addr)) {
		t.Fatalf("exit %d: %s", code, errs)
	}
	first.StopAgent()
	first.StartAgent("--advertise", first.Addr)
	second.Must(join...)
	r.AwaitHosts(2)
}
