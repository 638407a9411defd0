package workloadtest

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// Network returns a network of a kind for a copy of an image, until the test ends. The other end of
// its veth lies in a namespace of the test, so the machine's network stays as it is.
func Network(t testing.TB, kind string) workload.Net {
	t.Helper()
	outer, inner := netns.Config{Dir: t.TempDir()}, netns.Config{Dir: t.TempDir()}
	host, err := netns.New(outer).CreateNetwork(workload.CopyID{App: "host"}, "", netns.Subnet{})
	t.Cleanup(func() {
		if err := errors.Join(netns.RunInNamespace(host, func() error { return netns.Remove(inner) }), netns.Remove(outer)); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	var at netns.Subnet
	if kind == intent.NetworkOwn {
		at.Block = netip.MustParsePrefix("10.198.1.0/24")
	}
	var n workload.Net
	if err := netns.RunInNamespace(host, func() (err error) {
		n, err = netns.New(inner).CreateNetwork(workload.CopyID{App: "web"}, "", at)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return n
}

// runNetworks tests copies of images that do not use the host's network.
func runNetworks(t *testing.T, h Harness) {
	for kind, links := range map[string]string{intent.NetworkOwn: "lo eth0", intent.NetworkNone: "lo"} {
		t.Run(kind, func(t *testing.T) {
			n := Network(t, kind)
			testNetwork(t, &bench{Harness: h, t: t, d: h.New(t), p: h.Programs}, workload.Container{Network: kind, Net: n}, links)
		})
	}
	t.Run("Missing", func(t *testing.T) { testNetworkMissing(t, &bench{Harness: h, t: t, d: h.New(t), p: h.Programs}) })
}

// testNetwork: a copy, its checks and the commands of users are in its network. So is each later
// start, whether PID 1, a keeper or the next agent makes it.
func testNetwork(t *testing.T, b *bench, c workload.Container, links string) {
	pin, err := os.Stat(c.Net.Namespace)
	if err != nil {
		t.Fatal(err)
	}
	const script = `echo $(stat -L -c %i /proc/self/ns/net; grep -ow -e lo -e 'eth[0-9]' /proc/net/dev)`
	want := fmt.Sprint(pin.Sys().(*syscall.Stat_t).Ino, " ", links)
	for _, s := range b.kinds("true", as("", c)) {
		s.SelfHeal = s.Lease == nil
		inside := func(when string, h workload.Handle) {
			t.Helper()
			waittest.Until(t, s.ID.String()+" is in its network "+when, func() bool { // PID 1 starts a launcher first
				now, err := os.Stat(fmt.Sprintf("/proc/%d/ns/net", h.Instance().Pid))
				return err == nil && os.SameFile(now, pin)
			})
		}
		h := b.start(s, 1)
		inside("at first", h)
		says(b, s, script, want)
		if out, _, _, err := b.attach(b.ctx(), b.d.(workload.Attacher), s, "", script); strings.TrimSpace(out) != want {
			t.Errorf("%s: a user's command says %q (%v), want %q", s.ID, out, err, want)
		}
		found := b.restart()
		if len(found) != 1 || found[0].Instance().Spec.Container.Net != c.Net {
			t.Fatalf("%s: adopted %v, want it with %+v", s.ID, found, c.Net)
		}
		h = found[0]
		if err := h.Signal(syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		if e, _ := b.receive(h); e.Successor == nil {
			h = b.start(s, 2)
		}
		inside("after a restart", h)
		b.stop(h, 0)
	}
}

// testNetworkMissing: a copy without its namespace does not start in the host's network.
func testNetworkMissing(t *testing.T, b *bench) {
	for _, pin := range []string{"", "/run/nowhere", "/etc/passwd"} { // none, gone, and no longer mounted
		for _, s := range b.kinds("true", as("", workload.Container{Network: intent.NetworkNone, Net: workload.Net{Namespace: pin}})) {
			if _, err := b.d.Start(b.ctx(), s, 1); err == nil || !strings.Contains(err.Error(), "enter the copy's network") {
				t.Fatalf("%s in %q: %v", s.ID, pin, err)
			}
		}
	}
}
