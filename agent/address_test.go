package agent

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/host/address"
)

// Each case lists the changes of the advertised address by second: an address is advertised from
// then on, and ! means that the address is gone without a substitute.
func TestAdvertisedAddressFollowsInterfaceChanges(t *testing.T) {
	const own, other, bridge, public = "192.168.1.5", "192.168.7.9", "172.17.0.1", "2001:db8::5"
	for _, c := range []struct {
		name string
		ip   string
		set  bool     // by the user
		has  []string // in each second; the last one lasts
		want map[int]string
	}{
		{"another lease", own, false, []string{own, other}, map[int]string{2: other}},
		{"another lease after a while without any", own, false, []string{own, "", "", "", "", "", other}, map[int]string{4: "!", 6: other}},
		{"a link that flaps", own, false, []string{own, "", "", own, "", "", own, other, own}, nil},
		{"a renumbered IPv6 network", public, false, []string{public, "2001:db8:1::5"}, map[int]string{2: "2001:db8:1::5"}},
		{"from IPv6 to IPv4", public, false, []string{public, own}, map[int]string{2: own}},
		{"cable pulled, a bridge is left", own, false, []string{own, bridge}, map[int]string{4: bridge}},
		{"the network is up after the bridge", bridge, false, []string{bridge, bridge + " " + own}, map[int]string{4: own}},
		{"a second address", own, false, []string{own, other + " " + own}, nil},
		{"set, and gone", own, true, []string{own, other, other, other, other, other, own}, map[int]string{4: "!", 6: ""}},
		{"set, and on this host never: behind NAT", "203.0.113.5", true, []string{own, other}, nil},
		{"set to loopback", "127.0.0.1", true, []string{"127.0.0.1 " + own}, nil},
	} {
		w := addressWatch{ip: net.ParseIP(c.ip), mayChange: !c.set, everPresent: !c.set}
		now, wake, gone := time.Now(), time.Duration(0), false
		for s := range 20 {
			i := address.Interface{Name: "eth0"}
			for _, a := range strings.Fields(c.has[min(s, len(c.has)-1)]) {
				i.Addrs = append(i.Addrs, net.ParseIP(a))
			}
			docker := address.Interface{Name: "docker0"}
			if len(i.Addrs) > 0 && i.Addrs[0].String() == bridge {
				docker = address.Interface{Name: "docker0", Addrs: i.Addrs[:1], Bridge: true}
				i.Addrs = i.Addrs[1:]
			}
			next, again := w.observeInterfaces([]address.Interface{i, docker}, now)
			got := ""
			switch {
			case next != nil:
				got = next.String()
			case w.gone && !gone:
				got = "!"
			}
			if got != c.want[s] {
				t.Errorf("%s: in second %d %q, want %q", c.name, s, got, c.want[s])
			}
			if gone, wake = w.gone, again; wake <= 0 {
				t.Errorf("%s: in second %d it is looked again after %s", c.name, s, wake)
			}
			now = now.Add(time.Second)
		}
	}
}
