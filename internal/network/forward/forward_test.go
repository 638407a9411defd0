package forward

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == Command {
		if Run(os.Args[2], os.Stdout) != nil {
			os.Exit(1)
		}
		return
	}
	goleak.VerifyTestMain(m)
}

// backend answers each line or datagram with its name, at an address of its own.
func backend(t *testing.T, name string) netip.AddrPort {
	addr := Addr(t.TempDir(), syntax.Reference{App: name})
	tcp, err := net.Listen("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	udp, err := net.ListenPacket("udp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tcp.Close(); udp.Close() })
	go func() {
		for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
			go func() {
				defer conn.Close()
				for lines := bufio.NewScanner(conn); lines.Scan(); {
					fmt.Fprint(conn, name)
				}
				fmt.Fprint(conn, "bye")
			}()
		}
	}()
	go func() {
		buf := make([]byte, 16)
		for _, from, err := udp.ReadFrom(buf); err == nil; _, from, err = udp.ReadFrom(buf) {
			udp.WriteTo([]byte(name), from)
		}
	}()
	return addr
}

// newClient has a data directory whose path is too long for a socket.
func newClient(t *testing.T) (*Client, Route, chan struct{}) {
	dir, ended := filepath.Join(t.TempDir(), strings.Repeat("long", 30)), make(chan struct{}, 16)
	os.Mkdir(dir, 0o711)
	c := &Client{Dir: dir, Command: []string{"/proc/self/exe", Command}, Ended: func() { ended <- struct{}{} }}
	t.Cleanup(func() {
		if err := c.Apply(nil); err != nil {
			t.Error(err)
		}
	})
	return c, Route{Listen: Addr(dir, syntax.Reference{App: "db", Port: "pg"}), TCP: true, UDP: true}, ended
}

func apply(t *testing.T, c *Client, route Route, backends ...netip.AddrPort) {
	t.Helper()
	route.Backends = backends
	if err := c.Apply([]Route{route}); err != nil {
		t.Fatal(err)
	}
}

func dial(t *testing.T, network string, route Route) net.Conn {
	t.Helper()
	conn, err := net.Dial(network, route.Listen.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Minute))
	return conn
}

func ask(conn net.Conn) string {
	buf := make([]byte, 16)
	fmt.Fprintln(conn)
	n, _ := conn.Read(buf)
	return string(buf[:n])
}

func TestProxiedTCPConnectionSurvivesAgentExitAndABackendChange(t *testing.T) {
	c, route, _ := newClient(t)
	a, b := backend(t, "a"), backend(t, "b")
	apply(t, c, route, a)
	tcp, udp := dial(t, "tcp", route), dial(t, "udp", route)
	if got := ask(tcp) + ask(udp); got != "aa" {
		t.Fatalf("got %q", got)
	}
	c.Close()
	apply(t, c, route, b)
	if got := ask(tcp) + ask(udp) + ask(dial(t, "tcp", route)); got != "abb" {
		t.Errorf("an open connection, an open UDP flow and a new connection: %q", got)
	}
	tcp.(*net.TCPConn).CloseWrite()
	if rest, err := io.ReadAll(tcp); string(rest) != "bye" || err != nil {
		t.Errorf("after closing one direction: %q, %v", rest, err)
	}
	if info, err := os.Stat(filepath.Join(c.Dir, socketName)); err != nil || info.Mode().Perm()&0o077 != 0 {
		t.Errorf("other users may use the socket: %v, %v", info, err)
	}
}

func TestForwarderSkipsDeadBackends(t *testing.T) {
	c, route, _ := newClient(t)
	dead := Addr(c.Dir, syntax.Reference{App: "dead"})
	apply(t, c, route, dead, backend(t, "a"), backend(t, "b"))
	seen := map[string]bool{}
	for range 50 {
		seen[ask(dial(t, "tcp", route))] = true
	}
	if len(seen) != 2 || !seen["a"] || !seen["b"] {
		t.Errorf("answers: %v", seen)
	}
}

func TestAKilledForwarderIsReplaced(t *testing.T) {
	c, route, ended := newClient(t)
	a := backend(t, "a")
	apply(t, c, route, a)
	c.child.Process.Kill()
	<-ended
	apply(t, c, route, a)
	if got := ask(dial(t, "tcp", route)); got != "a" {
		t.Errorf("got %q", got)
	}
}

// The client kills the forwarder after its last answer. The repeats give that race many chances.
func TestServiceProxyWithNothingToForwardExitsAndLeavesNoFiles(t *testing.T) {
	c, route, ended := newClient(t)
	for range 100 {
		apply(t, c, route)
		if err := c.Apply(nil); err != nil || c.Running() {
			t.Fatalf("without routes: %v, running %v", err, c.Running())
		}
		if left, _ := os.ReadDir(c.Dir); len(left) > 0 {
			t.Fatalf("files are left: %v", left)
		}
		<-ended
	}
}

func TestForwarderReportsAListenAddressThatIsInUse(t *testing.T) {
	c, route, _ := newClient(t)
	route.Listen = backend(t, "a")
	if err := c.Apply([]Route{route}); err == nil || !strings.Contains(err.Error(), "address already in use") {
		t.Errorf("got %v", err)
	}
}
