package agent

import (
	"bufio"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// A removed host receives nothing through its open connections, neither its agent's nor its
// programs'.
func TestRemovedHostGetsNothingOnOpenConnections(t *testing.T) {
	hosts := startStar(t, 2) // only the first host votes and runs a NATS server
	own, links := memberOf(hosts[1].agent), memberOf(hosts[1].agent).connections
	var conn net.Conn
	var from *bufio.Reader
	ask := func(text string) (answer string, err error) {
		conn.SetDeadline(time.Now().Add(10 * time.Second))
		if _, err = io.WriteString(conn, text); err == nil {
			answer, err = from.ReadString('\n')
		}
		return answer, err
	}
	waittest.For(t, "a server", func() (err error) {
		if conn, err = links.Dial(t.Context(), hosts[0].addr(), trust.ALPNNATS); err == nil {
			t.Cleanup(func() { conn.Close() })
			from = bufio.NewReader(conn)
			_, err = ask("") // the server sends its greeting first
		}
		return err
	})
	if got, err := ask("CONNECT {\"verbose\":false}\r\nPING\r\n"); got != "PONG\r\n" {
		t.Fatalf("%q, %v", got, err)
	}
	nc, err := nats.Connect(memberOf(hosts[0].agent).events.nats.URLs()[0], nats.Secure(own.self.Identity.ClientTLS()), nats.NoReconnect())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if _, err := hosts[0].remove(t, "h2", false); err != nil {
		t.Fatal(err)
	}
	for got, err := ask("PING\r\n"); err == nil; got, err = ask("") { // skip messages from before the removal
		if got == "PONG\r\n" {
			t.Fatal("a removed host is answered")
		}
	}
	waittest.For(t, "the connection of its agent is closed", func() error {
		if !nc.IsClosed() {
			return errors.New("it is open")
		}
		return nil
	})
}

// TestGossipCannotGrantVoterRightsInNATS: a host may gossip the id of a voter's server, but it does not
// connect from that server's address.
func TestGossipCannotGrantVoterRightsInNATS(t *testing.T) {
	hosts := startStar(t, 2)
	h1, h2 := memberOf(hosts[0].agent), memberOf(hosts[1].agent)
	h2.tags.Set(mesh.TagRaftID, h1.raft.ServerID())
	waittest.For(t, "h2's claim is heard", func() error {
		if mesh.ByName(h1.pool.Members())["h2"].Tags[mesh.TagRaftID] != h1.raft.ServerID() {
			return errors.New("not yet")
		}
		return nil
	})
	n := h1.newEmbeddedNATSServer()
	from := func(ip string) net.Addr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: 1} }
	if n.IsCurrentOrRecentVoter("h2", from("127.0.0.2")) {
		t.Error("a host without a server passes for a voter")
	}
	if !n.IsCurrentOrRecentVoter("h2", from("127.0.0.1")) { // both hosts share this address here
		t.Error("a voter is not known by its id and address")
	}
}
