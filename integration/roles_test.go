package integration

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// A copy of db is ready only when it reaches all its peers, and is the primary while a file has its number.
const rolesApp = `app "db" {
  count = 3
  run {
    command = ["/usr/bin/env", "GANGLION_TEST_HELPER=echo", %[1]q]
    user    = "root"
    env     = { TO = "${app.db.self.http}" }
  }
  volume "data" {}
  port "http" { peers = true }
  port "primary" {
    of      = "http"
    service = 5432
  }
  check "exec" {
    command = ["bash", "-ec", "test -e $0/formed || for a; do : >/dev/tcp/$a/80; done", %[2]q, "${app.db.0.http.host}", "${app.db.1.http.host}", "${app.db.2.http.host}"]
    live    = false
  }
  check "exec" {
    command = ["test", "-e", "%[2]s/${copy.n}"]
    every   = "500ms"
    timeout = "10s"
    selects = "primary"
  }
  update { healthy_for = "300ms" }
}
`

// awaitEnd waits until a connection ends although its client only reads.
func awaitEnd(t *testing.T, conn net.Conn) {
	t.Helper()
	conn.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the connection from %s to %s is still open", conn.LocalAddr(), conn.RemoteAddr())
	}
}

func awaitRefusal(t *testing.T, netns, addr string) {
	t.Helper()
	rig.Await(t, func() error {
		conn, err := rig.DialIn(t.Context(), netns, "tcp", addr)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return nil
		} else if err == nil {
			conn.Close()
		}
		return errors.Join(fmt.Errorf("%s does not refuse", addr), err)
	})
}

// addrInHostsFile returns the address of a name, which the file must have once.
func addrInHostsFile(t *testing.T, path, name string) (addr string) {
	t.Helper()
	rig.Await(t, func() error {
		text, _ := os.ReadFile(path)
		words := strings.Fields(string(text))
		i := slices.Index(words, name)
		if i < 1 || slices.Contains(words[i+1:], name) {
			return fmt.Errorf("want %s once in:\n%s", name, text)
		}
		addr = words[i-1]
		return nil
	})
	return addr
}

func TestServicePortFollowsThePrimary(t *testing.T) {
	t.Parallel()
	r, flags := rig.New(t, 3), t.TempDir()
	r.Start()
	self, _ := os.Executable()
	set := func(name string) { os.WriteFile(filepath.Join(flags, name), nil, 0o600) }
	unset := func(name string) { os.Remove(filepath.Join(flags, name)) }
	set("0")
	r.Hosts[0].Must("apply", r.Hosts[0].File("db.hcl", fmt.Sprintf(rolesApp, self, flags)))
	set("formed")
	var hosts []*rig.Host // by copy
	for _, c := range readyCopies(t, r.Hosts[0], "db", 3) {
		hosts = append(hosts, r.Hosts[slices.IndexFunc(r.Hosts, func(h *rig.Host) bool { return h.Name == c.Host })])
	}
	client := hosts[2]
	primary := addrInHostsFile(t, client.HostsFile(), "db.test.internal") + ":5432"
	// reach returns a connection to addr, once ten in a row have led to one host.
	reach := func(addr string, want *rig.Host) (conn net.Conn, e echo) {
		t.Helper()
		rig.Await(t, func() (err error) {
			for range 10 {
				if e, err = call(client, "tcp", addr, time.Second); e.host != want.Name {
					return errors.Join(fmt.Errorf("%s leads to %q, want %s", addr, e.host, want.Name), err)
				}
			}
			conn, err = client.Dial(t.Context(), "tcp", addr)
			return err
		})
		t.Cleanup(func() { conn.Close() })
		return conn, e
	}
	works := func(conn net.Conn, when string) {
		t.Helper()
		if _, err := askEcho(conn, time.Minute); err != nil {
			t.Fatalf("%s: %v", when, err)
		}
	}
	first := addrInHostsFile(t, client.HostsFile(), "0.copies.db.test.internal") + ":80"
	ofPeer, e := reach(first, hosts[0])
	if e.to != first {
		t.Errorf("copy 0 takes %s for its address, want %s", e.to, first)
	}

	conn, _ := reach(primary, hosts[0])
	hosts[0].Kill()
	hosts[0].StartAgent()
	readyCopies(t, client, "db", 3)
	works(conn, "after a restart of the primary's agent")

	unset("0")
	awaitEnd(t, conn)
	awaitRefusal(t, client.Netns(), primary)
	works(ofPeer, "the connection of a peer to the former primary")
	readyCopies(t, client, "db", 3)

	promoted := time.Now()
	set("1")
	conn, _ = reach(primary, hosts[1])
	t.Logf("the address followed after %s", time.Since(promoted))

	client.Must("move", "db/0", client.Name)
	if _, e := reach(first, client); e.to != first {
		t.Errorf("copy 0 takes %s for its address after a move, want %s", e.to, first)
	}

	hosts[1].Kill() // nobody can report that its copy loses the role
	awaitRefusal(t, client.Netns(), primary)
	works(conn, "while the primary has no agent")
	set("2")
	awaitEnd(t, conn)
	reach(primary, client)
}

// With a network of its own, the address of an app also leads undeclared ports to all ready copies.
func TestServicePortFollowsThePrimaryAcrossNetworkNamespaces(t *testing.T) {
	t.Parallel()
	image := images.Archive(t, "static")
	h1, h2, lan := besideALAN(t)
	db := strings.Replace(serverApp("db", image, "own", ":9090", `port "primary" {
    of      = "http"
    service = 9090
    publish = "8080"
  }
  check "http" {
    every   = "500ms"
    selects = "primary"
  }
  place { host = "h1" }`), "{ static = 9090 }", "{\nstatic = 9090\npeers = true\n}", 1)
	h1.Must("apply", h1.File("apps.hcl", db+serverApp("shop", image, "own", ":9090", `place { host = "h2" }`)))
	server, shop := readyCopies(t, h1, "db", 1)[0], readyCopies(t, h1, "shop", 1)[0]
	inside := func(c topology.CopyStatus, path string) string { return fmt.Sprintf("/proc/%d/root%s", c.Pid, path) }
	open := func(netns, addr string) (conn net.Conn) {
		t.Helper()
		rig.Await(t, func() (err error) {
			conn, err = rig.DialIn(t.Context(), netns, "tcp", addr)
			return err
		})
		t.Cleanup(func() { conn.Close() })
		fmt.Fprint(conn, "GET /health HTTP/1.1\r\nHost: db\r\n\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return conn
	}
	primary := addrInHostsFile(t, inside(shop, "/etc/hosts"), "db") + ":9090"
	clients := map[string]string{netnsOfCopy(shop): primary, h1.Netns(): primary, h2.Netns(): "127.0.0.1:8080", lan.Netns(): h2.Addr + ":8080"}
	var conns []net.Conn
	for netns, addr := range clients {
		conns = append(conns, open(netns, addr))
	}
	hits := inside(server, "/data/hits") // the check fails if the server cannot write this file
	if err := errors.Join(os.Symlink("/", hits+".new"), os.Rename(hits+".new", hits)); err != nil {
		t.Fatal(err)
	}
	for _, conn := range conns {
		awaitEnd(t, conn)
	}
	for netns, addr := range clients {
		awaitRefusal(t, netns, addr)
	}
	for _, c := range []topology.CopyStatus{shop, server} {
		open(netnsOfCopy(c), addrInHostsFile(t, inside(c, "/etc/hosts"), "0.copies.db")+":9090")
	}
}
