package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/network/link"
)

// The faults lie in a table of h2 that the agent leaves alone, and stand for those of a network.
func TestHostsCommandReportsTunnelFaults(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	r := rig.New(t, 2)
	r.Start()
	h1, h2 := r.Hosts[0], r.Hosts[1]
	fault := func(rules string) {
		t.Helper()
		if out, err := h2.Run("nft", "table ip fault; delete table ip fault; table ip fault { "+rules+" }"); err != nil {
			t.Fatal(out, err)
		}
	}
	hosts := func(text string, shown bool) {
		t.Helper()
		rig.Await(t, func() error {
			if out, errs, code := h1.CLI("hosts"); code != 0 || strings.Contains(out+errs, text) != shown {
				return fmt.Errorf("hosts shows %q: want %t\n%s%s", text, shown, out, errs)
			}
			return nil
		})
	}
	const arriving = "chain in { type filter hook prerouting priority -400; udp dport 7949 %s drop; };"
	fault(fmt.Sprintf(arriving, "meta length > 1400"))
	h1.Must("mesh", "set", "link=vxlan")
	file := h1.File("web.hcl", fmt.Sprintf("app \"web\" {\nrun {\nimage = %q\nnetwork = \"own\"\n}\nupdate { healthy_for = \"100ms\" }\n}", image))
	if out, errs, code := h1.CLI("apply", file); code != 0 || !strings.Contains(errs, "run: ganglion mesh set link=wireguard") {
		t.Fatalf("apply says:\n%s%s", out, errs)
	}
	hosts("ganglion mesh set link_mtu=1350", true)
	for _, command := range [][]string{{"mesh"}, {"plan", file}} {
		if out, errs, _ := h1.CLI(command...); !strings.Contains(out+errs, "is not encrypted (link=vxlan)") {
			t.Errorf("%s says:\n%s%s", command[0], out, errs)
		}
	}
	h1.Must("mesh", "set", "link_mtu=1350")
	hosts("link_mtu", false)

	fault(fmt.Sprintf(arriving, ""))
	hosts("UDP port 7949 of the link is closed to host h1", true)

	h2.StopAgent() // its connections would stay untranslated
	h1.IP("route", "add", "203.0.113.7", "via", h2.Addr)
	fault(fmt.Sprintf(arriving, "") + "chain out { type nat hook postrouting priority 50; tcp dport 7947 snat to 203.0.113.7; };")
	h2.StartAgent()
	hosts("behind NAT: host h1 sees it as 203.0.113.7", true)

	if !link.HasWireGuard() {
		h1.Must("mesh", "set", "link=wireguard")
		hosts("its kernel lacks WireGuard", true)
	}
}
