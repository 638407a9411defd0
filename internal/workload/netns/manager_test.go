//go:build linux

package netns

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const insideVariable = "GANGLION_TEST_OWN_NETWORK"

// TestMain runs the tests in a network namespace and a mount namespace of their own, where it may.
func TestMain(m *testing.M) {
	if tiertest.Full && os.Getenv(insideVariable) == "" && os.Getuid() == 0 {
		cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), insideVariable+"=1"), os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
		if cmd.Run(); cmd.ProcessState != nil {
			os.Exit(cmd.ProcessState.ExitCode())
		}
	}
	os.Exit(m.Run())
}

var (
	testPlace = Subnet{Block: netip.MustParsePrefix("10.198.7.0/24"), Group: 9}
	web       = workload.CopyID{App: "web", N: 1}
)

func newTestHost(t testing.TB) *Manager {
	tiertest.Slow(t, "changes the links of a real kernel")
	if os.Getenv(insideVariable) == "" {
		t.Skip("needs root and network namespaces")
	}
	shell(t, "ip link set lo up")
	h := New(Config{Dir: filepath.Join(t.TempDir(), "netns")})
	t.Cleanup(func() {
		if err := Remove(h.cfg); err != nil {
			t.Error(err)
		}
	})
	return h
}

func shell(t testing.TB, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func mustMake(t testing.TB, h *Manager, id workload.CopyID, at Subnet) workload.Net {
	t.Helper()
	n, err := h.CreateNetwork(id, "v1", at)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// listenIn listens in a network, and returns the port.
func listenIn(t testing.TB, n workload.Net, host string) (l net.Listener, port string) {
	t.Helper()
	if err := RunInNamespace(n, func() (err error) { l, err = net.Listen("tcp", net.JoinHostPort(host, "0")); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l, strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
}

func wantParts(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("%q is missing in:\n%s", part, got)
		}
	}
}

func TestCopyGetsANamespaceWithALinkAndAnAddress(t *testing.T) {
	h := newTestHost(t)
	n := mustMake(t, h, web, testPlace)
	link, addr := LinkName(n.Addr), n.Addr.String()
	wantParts(t, shell(t, "ip addr show "+link+"; cd /proc/sys/net; grep . ipv4/conf/"+link+"/* ipv6/conf/"+link+"/disable_ipv6"),
		"mtu 1420", "group 9", "10.198.7.1 peer "+addr+"/32", "/forwarding:1", "route_localnet:1", "/rp_filter:1", "src_valid_mark:1", "disable_ipv6:1")
	inside := shell(t, "nsenter --net="+n.Namespace+" sh -c 'ip addr; ip route; cd /proc/sys/net/ipv4; grep . ip_unprivileged_port_start ping_group_range'")
	wantParts(t, inside, "127.0.0.1/8", "mtu 1420", addr+"/32", "default via 10.198.7.1 dev eth0", "port_start:0", "range:0\t2147483647")
	if strings.Contains(inside, "fe80") {
		t.Errorf("the copy has an IPv6 address on its link:\n%s", inside)
	}
	if err := h.SetVethDeviceGroup(n, 12); err != nil || !strings.Contains(shell(t, "ip link show "+link), "group 12") {
		t.Errorf("the group has not changed (%v)", err)
	}
	shell(t, "ip link del "+link)
	if err := h.SetVethDeviceGroup(n, 12); !errors.Is(err, ErrNoLink) {
		t.Errorf("without the link: %v", err)
	}
}

func TestDialTriesTheAddressAndThenLoopback(t *testing.T) {
	h := newTestHost(t)
	own, none := mustMake(t, h, web, testPlace), mustMake(t, h, workload.CopyID{App: "job"}, Subnet{})
	for _, c := range []struct {
		n            workload.Net
		listen, from string
	}{{own, "0.0.0.0", "10.198.7.1"}, {own, "127.0.0.1", "127.0.0.1"}, {none, "0.0.0.0", "127.0.0.1"}} {
		l, port := listenIn(t, c.n, c.listen)
		conn, err := Dial(t.Context(), c.n, port)
		if err != nil || conn.LocalAddr().(*net.TCPAddr).IP.String() != c.from {
			t.Fatalf("%+v: %v, %v", c, conn, err)
		}
		conn.Close()
		l.Close()
		if _, err := Dial(t.Context(), c.n, port); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%+v, closed: %v", c, err)
		}
	}
	_, port := listenIn(t, own, "0.0.0.0")
	shell(t, "ip link del "+LinkName(own.Addr))
	if _, err := Dial(t.Context(), own, port); !errors.Is(err, syscall.ENETUNREACH) {
		t.Errorf("without the link: %v", err)
	}
}

// An open connection keeps a namespace alive. The next user of the address must get neither its
// link nor its flows.
func TestReleasingANetnsRemovesItsInterfaceAndConntrackEntries(t *testing.T) {
	h := newTestHost(t)
	shell(t, "nft 'add table ip track { chain out { type filter hook output priority 0; ct state new; }; }'")
	defer shell(t, "nft delete table ip track")
	one := Subnet{Block: netip.MustParsePrefix("10.198.8.0/30")}
	n := mustMake(t, h, web, one)
	_, port := listenIn(t, n, "0.0.0.0")
	conn, err := Dial(t.Context(), n, port)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	tracked := func() bool {
		flows, _ := netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
		return slices.ContainsFunc(flows, func(f *netlink.ConntrackFlow) bool { return f.Forward.DstIP.String() == n.Addr.String() })
	}
	if _, err := h.CreateNetwork(web, "v2", one); !errors.As(err, new(*FullError)) || !tracked() {
		t.Fatalf("a second copy in a block for one: %v; tracked: %v", err, tracked())
	}
	h.Release(n)
	if next := mustMake(t, h, web, one); next.Addr != n.Addr || next.Namespace == n.Namespace || Pinned(n) || tracked() {
		t.Errorf("after %+v came %+v; pinned: %v, tracked: %v", n, next, Pinned(n), tracked())
	}
}

// runIn starts a process in a network.
func runIn(t *testing.T, n workload.Net) (pid int) {
	cmd := exec.Command("sleep", "1000")
	if err := RunInNamespace(n, cmd.Start); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	return cmd.Process.Pid
}

func TestTheNextAgentKeepsTheNetworksOfRunningCopies(t *testing.T) {
	h, other := newTestHost(t), newTestHost(t)
	foreign := mustMake(t, other, web, testPlace)
	var nets []workload.Net
	for n := range 4 {
		nets = append(nets, mustMake(t, h, workload.CopyID{App: "web", N: n}, testPlace))
	}
	recorded := func(n workload.Net) workload.Spec { return workload.Spec{Container: &workload.Container{Net: n}} }
	running := []workload.Instance{
		{Spec: recorded(nets[0]), Pid: runIn(t, nets[0])},
		{Spec: recorded(nets[1]), Pid: runIn(t, nets[1])},
		{Pid: runIn(t, nets[2])}, // its record is lost
		{Pid: os.Getpid()},
		{Spec: recorded(workload.Net{Namespace: filepath.Join(h.cfg.Dir, "db.1@@gone")}), Pid: os.Getpid()},
	}
	if err := unix.Unmount(nets[1].Namespace, unix.MNT_DETACH); err != nil { // as with the mount namespace of an agent
		t.Fatal(err)
	}
	next := New(h.cfg)
	got := next.Adopt(running)
	if !slices.Equal(got[:4], []workload.Net{nets[0], nets[1], nets[2], {}}) || Pinned(got[4]) {
		t.Errorf("adopted %+v of %+v", got, nets)
	}
	next.deleteReleasedNetworks()
	for i, n := range append(nets, foreign) {
		if link, _ := hostVethOf(n); Pinned(n) != (i != 3) || (link != nil) != (i != 3) {
			t.Errorf("%+v: pinned: %v, link: %v", n, Pinned(n), link)
		}
	}
	if n := mustMake(t, next, workload.CopyID{App: "web", N: 3}, testPlace); n.Addr == nets[3].Addr {
		t.Errorf("%v was reused at once", n.Addr)
	}
}

// BenchmarkMake times the set-up of a copy's network, and of one with loopback alone. On a busy
// machine only the CPU time tells the cost.
func BenchmarkMake(b *testing.B) {
	cpu := func() time.Duration {
		var now unix.Timespec
		_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &now) // every kernel has it
		return time.Duration(now.Nano())
	}
	for b.Loop() {
		h, times := newTestHost(b), map[string][]time.Duration{}
		for n := range 200 {
			for name, at := range map[string]Subnet{"own": testPlace, "none": {}} {
				begun, used := time.Now(), cpu()
				mustMake(b, h, workload.CopyID{App: name, N: n}, at)
				times[name+"-ms"], times[name+"-cpu-ms"] = append(times[name+"-ms"], time.Since(begun)), append(times[name+"-cpu-ms"], cpu()-used)
			}
		}
		b.ReportMetric(0, "ns/op")
		for unit, list := range times {
			slices.Sort(list)
			b.ReportMetric(list[len(list)/2].Seconds()*1000, unit)
		}
	}
}
