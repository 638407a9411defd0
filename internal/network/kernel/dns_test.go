package kernel

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/wire/names"
	"github.com/ganglion-mesh/ganglion/internal/workload/netns"
)

// nameServer answers each datagram and each connection with its name and the asker's address.
func (h *host) nameServer(name, addr string) net.PacketConn {
	udp, udpErr := net.ListenPacket("udp", addr)
	tcp, tcpErr := net.Listen("tcp", addr)
	if udpErr != nil || tcpErr != nil {
		h.Fatal(udpErr, tcpErr)
	}
	h.Cleanup(func() { tcp.Close(); udp.Close() })
	answer := func(to net.Addr) []byte { return fmt.Append(nil, name, strings.Split(to.String(), ":")[0]) }
	go func() {
		for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
			conn.Write(answer(conn.RemoteAddr()))
			conn.Read(make([]byte, 16))
			conn.Close()
		}
	}()
	go func() {
		for _, from, err := udp.ReadFrom(make([]byte, 16)); err == nil; _, from, err = udp.ReadFrom(make([]byte, 16)) {
			udp.WriteTo(answer(from), from)
		}
	}()
	return udp
}

// askerIn makes the namespace of a copy at 10.198.1.2, and returns a way to connect to 127.0.0.11:53 there.
func (h *host) askerIn(self names.Peer) func(network string) (net.Conn, error) {
	calls := make(chan func())
	h.Cleanup(func() { h.sh("ip link del gln2"); close(calls) })
	inside := func(f func()) {
		done := make(chan struct{})
		calls <- func() { defer close(done); f() }
		<-done
	}
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		for f := range calls {
			f()
		}
	}()
	var ns *os.File
	var err error
	inside(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			ns, err = os.Open("/proc/thread-self/ns/net")
		}
	})
	if err != nil {
		h.Fatal(err)
	}
	defer ns.Close()
	h.sh(fmt.Sprintf(`ip link add gln2 up type veth peer name eth0 netns %s; ip addr add 10.198.1.1 peer 10.198.1.2 dev gln2
		echo 1 >/proc/sys/net/ipv4/conf/gln2/src_valid_mark
		nsenter --net=%[1]s sh -ec 'ip link set lo up; ip link set eth0 up; ip addr add 10.198.1.2 dev eth0; ip route add default via 10.198.1.1 dev eth0 onlink'`,
		fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), ns.Fd())))
	begun := time.Now()
	if err := netns.RedirectDNS(int(ns.Fd()), self.Gateway().Next(), self.Gateway()); err != nil {
		h.Fatal(err)
	}
	h.Logf("the rules of the copy took %v", time.Since(begun))
	return func(network string) (conn net.Conn, err error) {
		if inside(func() { conn, err = net.DialTimeout(network, "127.0.0.11:53", 20*time.Second) }); err == nil {
			h.Cleanup(func() { conn.Close() })
			conn.SetDeadline(time.Now().Add(20 * time.Second))
		}
		return conn, err
	}
}

func TestDNSQueriesOfCopiesAreRedirected(t *testing.T) {
	h := newHost(t, "10.77.0.1", "198.19.0.0/17")
	self := names.Peer{Block: netip.MustParsePrefix("10.198.1.0/24")}
	view := names.View{Range: h.prefix, Network: &names.Network{Range: netip.MustParsePrefix("10.198.0.0/16")}, Self: self}
	dial := h.askerIn(self)
	agent := h.nameServer("agent ", "10.198.1.1:7953")
	h.nameServer("lan ", "10.77.0.1:53")
	apply := func(fallback netip.Addr) {
		h.SetFallbackDNSServer(fallback)
		if _, err := h.Apply(view, h.self); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(want string, asks ...func() string) {
		t.Helper()
		for _, network := range []string{"udp", "tcp"} {
			asks = append(asks, func() string { return ask(dial(network)) })
		}
		for i, f := range asks {
			agent.WriteTo([]byte(map[string]string{"agent": DNSAlive, "lan": DNSGone}[want]), agent.LocalAddr())
			if i == 0 {
				if err := EndDNSFlows(self, want == "lan"); err != nil {
					t.Fatal(err)
				}
			}
			if got := f(); got != want+" 10.198.1.2" {
				t.Errorf("query %d: %s, want %s", i, got, want)
			}
		}
	}
	apply(netip.Addr{})
	if got := ask(dial("udp")); got != "agent 10.198.1.2" {
		t.Errorf("without a fallback: %s", got)
	}
	apply(h.self)
	socket, err := dial("udp") // as nginx keeps one
	kept := func() string { return ask(socket, err) }
	if got := kept(); got != "lan 10.198.1.2" {
		t.Errorf("before the first signal: %s", got)
	}
	expect("agent", kept)
	if set := h.sh("nft list set ip ganglion dns-alive"); !strings.Contains(set, "expires") {
		t.Errorf("the element does not lapse:\n%s", set)
	}
	h.sh("saved=$(nft list ruleset); printf 'flush ruleset\\n%s\\n' \"$saved\" | nft -f -")
	expect("lan", kept)
	expect("agent", kept)
}
