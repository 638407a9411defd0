package flows

import (
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// table is an empty conntrack table, which only the test's goroutine sees.
type table struct {
	testing.TB
	family uint8

	toOld, toNew Flow // one port of a client leads to the old server, and later to the new one
}

func newTable(t testing.TB, family uint8) *table {
	tiertest.Heavy(t, "makes a network namespace")
	runtime.LockOSThread() // the thread ends with the test, and the namespace with the thread
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skip("needs root and network namespaces")
	}

	at := func(host string, port uint16) netip.AddrPort {
		prefix := map[uint8]string{unix.AF_INET: "10.77.0.", unix.AF_INET6: "fd77::"}[family]
		return netip.AddrPortFrom(netip.MustParseAddr(prefix+host), port)
	}
	toOld := Flow{Protocol: unix.IPPROTO_TCP, Client: at("1", 40000), Dest: at("2", 8080), Server: at("3", 80), TCPState: nl.TCP_CONNTRACK_SYN_SENT}
	toNew := toOld
	toNew.Server = at("4", 80)
	return &table{t, family, toOld, toNew}
}

func bothFamilies(t *testing.T, test func(*table)) {
	t.Run("IPv4", func(t *testing.T) { test(newTable(t, unix.AF_INET)) })
	t.Run("IPv6", func(t *testing.T) { test(newTable(t, unix.AF_INET6)) })
}

// write creates or updates an entry with the library, which shares no mistake with this package.
func (t *table) write(f Flow, operation func(netlink.ConntrackTableType, netlink.InetFamily, *netlink.ConntrackFlow) error) {
	tuple := func(from, to netip.AddrPort) netlink.IPTuple {
		return netlink.IPTuple{Protocol: f.Protocol, SrcIP: from.Addr().AsSlice(), SrcPort: from.Port(), DstIP: to.Addr().AsSlice(), DstPort: to.Port()}
	}
	written := &netlink.ConntrackFlow{FamilyType: t.family, Forward: tuple(f.Client, f.Dest), Reverse: tuple(f.Server, f.Client), TimeOut: 600}
	if f.Protocol == unix.IPPROTO_TCP {
		written.ProtoInfo = &netlink.ProtoInfoTCP{State: f.TCPState}
	}
	t.must(operation(netlink.ConntrackTable, netlink.InetFamily(t.family), written))
}

func (t *table) create(f Flow) { t.write(f, netlink.ConntrackCreate) }

func all(Flow) bool { return true }

func (t *table) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (t *table) reuseClientPort() {
	t.must(netlink.ConntrackTableFlush(netlink.ConntrackTable))
	t.create(t.toNew)
}

func (t *table) wantOnly(want Flow) {
	t.Helper()
	if got, err := List(t.family, all); err != nil || !slices.Equal(got, []Flow{want}) {
		t.Errorf("the table has %v (%v), want only %v", got, err, want)
	}
}

func TestDeleteRemovesOnlyMatchingConntrackFlows(t *testing.T) {
	bothFamilies(t, func(t *table) {
		datagrams, other := t.toOld, t.toNew
		datagrams.Protocol, datagrams.TCPState = unix.IPPROTO_UDP, 0
		other.Client = netip.AddrPortFrom(other.Client.Addr(), 40001)
		for _, f := range []Flow{t.toOld, datagrams, other} {
			t.create(f)
		}

		announced := 0
		t.must(Delete(t.family, func(f Flow) bool { return f.Server == t.toOld.Server }, func(Flow) { announced++ }))
		t.wantOnly(other)
		if announced != 2 {
			t.Errorf("%d of 2 deletions were announced", announced)
		}
	})
}

func TestDeleteSparesAFlowThatChangesAfterTheListing(t *testing.T) {
	for name, change := range map[string]func(*table) Flow{
		"reused port": func(t *table) Flow {
			t.reuseClientPort()
			return t.toNew
		},
		"completed handshake": func(t *table) Flow {
			established := t.toOld
			established.TCPState = nl.TCP_CONNTRACK_ESTABLISHED
			t.write(established, netlink.ConntrackUpdate)
			return established
		},
	} {
		t.Run(name, func(t *testing.T) {
			bothFamilies(t, func(t *table) {
				t.create(t.toOld)
				var changed Flow
				match := func(f Flow) bool {
					if changed == (Flow{}) {
						changed = change(t)
					}
					return f == t.toOld
				}
				t.must(Delete(t.family, match, func(f Flow) { t.Errorf("the deletion of %v was announced", f) }))
				t.wantOnly(changed)
			})
		})
	}
}

func TestConntrackDeleteSparesANewFlowThatReusesTheClientPort(t *testing.T) {
	bothFamilies(t, func(t *table) {
		t.create(t.toOld)
		t.must(Delete(t.family, func(f Flow) bool { return f == t.toOld }, func(Flow) { t.reuseClientPort() }))
		t.wantOnly(t.toNew)
	})
}

func TestDeleteRemovesICMPFlowsInConntrackZones(t *testing.T) {
	tiertest.Heavy(t, "runs nft")
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("needs the nft command")
	}
	table := newTable(t, unix.AF_INET)
	script := `ip link set lo up; nft 'add table ip zones { chain out { type filter hook output priority raw; ct zone set 7; }; }'`
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	conn, err := net.Dial("ip4:icmp", "127.0.0.2")
	table.must(err)
	defer conn.Close()
	_, err = conn.Write([]byte{8, 0, 0xf7, 0xfe, 0, 1, 0, 0}) // an echo request
	table.must(err)
	isPing := func(f Flow) bool { return f.Protocol == unix.IPPROTO_ICMP && f.Dest.Addr().String() == "127.0.0.2" }
	if pings, err := List(unix.AF_INET, isPing); err != nil || len(pings) != 1 {
		t.Fatalf("the pings are %v (%v), want one", pings, err)
	}

	table.must(Delete(unix.AF_INET, isPing, nil))
	if pings, err := List(unix.AF_INET, isPing); err != nil || len(pings) > 0 {
		t.Errorf("%v are left (%v)", pings, err)
	}
}

func FuzzEntry(f *testing.F) {
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_REPLY, nil)
	tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil).AddRtAttr(nl.CTA_IP_V4_SRC, []byte{10, 77, 0, 3})
	f.Add(append(make([]byte, nl.SizeofNfgenmsg), tuple.Serialize()...))
	f.Fuzz(func(t *testing.T, message []byte) {
		e := entryOf(message)
		if got, want := entry(e.key()).flow().Server, e.flow().Server; got != want {
			t.Errorf("the key names the server %v, want %v", got, want)
		}
	})
}
