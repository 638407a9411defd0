package integration

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/paths"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/linediff"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// serverApp declares the image "static", which listens at listen.
func serverApp(name, image, network, listen, rest string) string {
	return fmt.Sprintf(`app %q {
  run {
    image   = %q
    network = %q
    args    = ["-listen", %q]
  }
  port "http" { static = 9090 }
  check "tcp" {}
  update { healthy_for = "100ms" }
  stop { delay = "1ms" }
  %s
}
`, name, image, network, listen, rest)
}

// readyCopies waits until an app has n ready copies, none of them with a process of former.
func readyCopies(t testing.TB, h *rig.Host, app string, n int, former ...topology.CopyStatus) (list []topology.CopyStatus) {
	t.Helper()
	rig.Await(t, func() error {
		var st topology.AppStatus
		if err := h.Get("/v1/status?app="+app, &st); err != nil {
			return err
		}
		list = slices.DeleteFunc(st.Copies, func(c topology.CopyStatus) bool {
			return !c.Ready || slices.ContainsFunc(former, func(f topology.CopyStatus) bool { return f.Pid == c.Pid })
		})
		if len(list) != n {
			return fmt.Errorf("%d of %d copies of %s are ready", len(list), n, app)
		}
		return nil
	})
	return list
}

func netnsOfCopy(c topology.CopyStatus) string { return fmt.Sprintf("/proc/%d/ns/net", c.Pid) }

// Copies start, are killed and are deleted, beside one that stays and listens on its loopback alone.
// GANGLION_TEST_NETWORKS says how many; make soak asks for 1,000.
func TestDeletedCopiesLeaveNoNetworkNamespacesOrLinksBehind(t *testing.T) {
	t.Parallel()
	const atOnce = 20
	total, _ := strconv.Atoi(cmp.Or(os.Getenv("GANGLION_TEST_NETWORKS"), "40"))
	image, r := images.Archive(t, "static"), rig.New(t, 1)
	h := r.Hosts[0]
	h.Flags = []string{"--advertise", ""} // it must not take the gateway address of its copies
	r.Start()
	h.Must("apply", h.File("shy.hcl", serverApp("shy", image, "own", "127.0.0.1:9090", "")))
	rig.Await(t, func() error {
		var have api.Services
		if err := h.Get("/v1/local/services", &have); err != nil {
			return err
		}
		if shy, _ := have.Service("shy"); len(shy.Others) != 1 || len(shy.Ports[0].Backends) != 0 {
			return fmt.Errorf("the service is %+v, want a ready copy that gets no connections to its port", shy)
		}
		if _, out, _ := h.CLI("status", "shy"); !strings.Contains(out, "127.0.0.1 alone") {
			return fmt.Errorf("status does not name the loopback:\n%s", out)
		}
		return nil
	})
	traces := func() string { // a namespace that has had a veth is in list-id until the kernel frees it
		return paths.Sh(t, paths.Place{Name: h.Name, Netns: h.Netns()}, "pins="+netns.NamespaceMountDir(h.DataDir(), false)+`
			ip -o link | cut -d: -f2; ip -4 route show table all; ip rule; ip netns list-id; ls "$pins"; grep -c "$pins" /proc/self/mountinfo
			nft -s list ruleset | sed '/set dns-alive/,/^\t}/d' | tr -s ' \t,{}' '\n' | sort`)
	}
	before := traces()
	for round := range total / atOnce {
		h.Must("apply", h.File("web.hcl", serverApp("web", image, "own", ":9090", fmt.Sprint("count = ", atOnce))))
		first := readyCopies(t, h, "web", atOnce)
		if round%2 == 1 { // the next agent deletes what this one has made
			h.Kill()
			h.StartAgent()
			readyCopies(t, h, "web", atOnce) // a copy that ends before it is adopted gets a new network
			var hosts []api.Host
			if err := h.Get("/v1/local/hosts", &hosts); err != nil || hosts[0].Addr != h.Addr {
				t.Fatalf("the host is %+v, want it at %s: %v", hosts, h.Addr, err)
			}
		}
		for _, c := range first {
			if err := syscall.Kill(c.Pid, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
		}
		for i, c := range readyCopies(t, h, "web", atOnce, first...) {
			if c.Addr != first[i].Addr {
				t.Errorf("%s has moved from %s to %s", c.ID, first[i].Addr, c.Addr)
			}
		}
		h.Must("delete", "--yes", "web")
		rig.Await(t, func() error {
			if after := traces(); after != before {
				return fmt.Errorf("round %d has changed the host:\n%s", round, strings.Join(linediff.Lines(before, after), "\n"))
			}
			return nil
		})
	}
}

// BenchmarkOwnNetwork sends data to a service address of the same host: between two copies with
// their own networks, and within the host's network. The runs take turns, and the ratio is that of
// the bytes per second of CPU time, so that a busy machine disturbs it little.
func BenchmarkOwnNetwork(b *testing.B) {
	image, r := images.Archive(b, "static"), rig.New(b, 1)
	r.Start()
	h, bulk := r.Hosts[0], `port "bulk" { static = 5001 }`
	apps := serverApp("own", image, "own", ":9090", bulk) + serverApp("client", image, "own", ":9090", "") + serverApp("plain", image, "host", ":9090", bulk)
	h.Must("apply", h.File("apps.hcl", strings.ReplaceAll(apps, `check "tcp" {}`, `check "tcp" { port = "http" }`)))
	sender := func(from, to, app string) func() float64 {
		l, err := rig.ListenIn(to, "tcp", ":5001")
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { l.Close() })
		service := netip.AddrPortFrom(netip.MustParseAddrPort(awaitBackends(b, h, app, 1)).Addr(), 5001)
		return func() float64 { return bitsPerCPUSecond(b, l, from, service.String()) }
	}
	plain := sender(h.Netns(), h.Netns(), "plain")
	own := sender(netnsOfCopy(readyCopies(b, h, "client", 1)[0]), netnsOfCopy(readyCopies(b, h, "own", 1)[0]), "own")
	for b.Loop() {
		var floors, ratios []float64
		for range 21 {
			floor := plain()
			floors, ratios = append(floors, floor), append(ratios, own()/floor)
		}
		slices.Sort(floors)
		slices.Sort(ratios)
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(floors[len(floors)/2]/1e9, "host-Gbit/cpu-s")
		b.ReportMetric(ratios[len(ratios)/2], "own/host")
	}
}

// bitsPerCPUSecond sends data over one connection to l. Both ends are in this process.
func bitsPerCPUSecond(b *testing.B, l net.Listener, from, to string) float64 {
	const chunk, chunks = 128 << 10, 2048
	out, err := rig.DialIn(b.Context(), from, "tcp", to)
	if err != nil {
		b.Fatal(err)
	}
	in, err := l.Accept()
	if err != nil {
		b.Fatal(err)
	}
	defer in.Close()

	cpu := func() time.Duration {
		var now unix.Timespec
		_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &now) // every kernel has it
		return time.Duration(now.Nano())
	}
	begun := cpu()

	go func() {
		defer out.Close()
		buf := make([]byte, chunk)
		for range chunks {
			if _, err := out.Write(buf); err != nil {
				return // the reader misses the rest
			}
		}
	}()
	buf := make([]byte, chunk)
	for range chunks {
		if _, err := io.ReadFull(in, buf); err != nil {
			b.Fatal(err)
		}
	}
	return 8 * chunk * chunks / (cpu() - begun).Seconds()
}
