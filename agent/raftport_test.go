package agent

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/consensus"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

func TestPortsServeTheExpectedCertificates(t *testing.T) {
	hosts := startStar(t, 2)
	t.Run("only Raft servers speak Raft", func(t *testing.T) { onlyServersSpeakRaft(t, hosts) })
	t.Run("every port shows a renewed certificate", func(t *testing.T) { portsShowRenewal(t, hosts) })
}

// h1 is the only Raft server. h2 is an enrolled host.
func onlyServersSpeakRaft(t *testing.T, hosts []*host) {
	h1, h2 := memberOf(hosts[0].agent), memberOf(hosts[1].agent)
	if got := consensus.HostOf(h1.raft.ServerID()); got != h1.self.ID() {
		t.Fatalf("server %s belongs to host %q, want %s", h1.raft.ServerID(), got, h1.self.ID())
	}
	const unlisted = "00000000-0000-4000-8000-000000000000"
	for _, c := range []struct {
		name, server string
		from         *meshMember
		authority    trust.Authority
		admitted     bool
	}{
		{"the server itself", h1.raft.ServerID(), h1, hosts[0].authority(), true},
		{"no seal", unlisted, h2, trust.Authority{}, false},
		{"a former server", unlisted, h2, hosts[0].authority(), false},
		{"the id of another host", h1.raft.ServerID(), h2, hosts[0].authority(), false},
	} {
		conn, err := c.from.connections.Dial(t.Context(), h1.self.Addr(), trust.ALPNRaft)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		conn.SetDeadline(time.Now().Add(5 * time.Second))
		trust.Send(conn.(*tls.Conn), c.authority, "raft call", map[string]string{"server": c.server})
		if _, err = conn.Read(make([]byte, 1)); c.admitted != (err == nil) || os.IsTimeout(err) {
			t.Errorf("%s: %v; admitted: want %t", c.name, err, c.admitted)
		}
		conn.Close()
	}

	// The log does not go to a host that answers at the address of a server.
	impostor, err := tls.Listen("tcp", "127.0.0.1:0", h2.self.Identity.ServerTLS(trust.ALPNRaft))
	if err != nil {
		t.Fatal(err)
	}
	served, claimed := make(chan struct{}), make(chan string, 1)
	defer func() { impostor.Close(); <-served }()
	go func() {
		defer close(served)
		for conn, err := impostor.Accept(); err == nil; conn, err = impostor.Accept() {
			h2.self.Identity.ReceiveAndVerify(conn.(*tls.Conn), "raft call", new(map[string]any))
			trust.Send(conn.(*tls.Conn), trust.Authority{}, "raft answer", map[string]string{"server": <-claimed})
			io.Copy(io.Discard, conn)
			conn.Close()
		}
	}()
	port := mesh.NewRaftPort(h1.mux, h1.connections)
	port.Roster = h1.roster
	for server, want := range map[string]string{h1.raft.ServerID(): "belongs to another host", unlisted: "has not proved"} {
		claimed <- server
		conn, err := port.NewStreamLayer().Dial(server, impostor.Addr().String(), 5*time.Second)
		if err == nil {
			conn.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("dial %s: %v, want %q", server, err, want)
		}
	}
}

// The ports of NATS are configured once, at the start of the server.
func portsShowRenewal(t *testing.T, hosts []*host) {
	h1, caller := memberOf(hosts[0].agent), memberOf(hosts[1].agent).self.Identity
	var shown *x509.Certificate
	client := caller.ClientTLS()
	verify := client.VerifyConnection
	client.VerifyConnection = func(cs tls.ConnectionState) error {
		shown = cs.PeerCertificates[0]
		return verify(cs)
	}
	dial := func(port int, protos ...string) error {
		cfg := client.Clone()
		cfg.NextProtos = protos
		conn, err := tls.Dial("tcp", net.JoinHostPort(h1.self.IP(), strconv.Itoa(port)), cfg)
		if err != nil {
			return err
		}
		conn.Close()
		return nil
	}
	ports := map[string]func() error{
		"mesh":         func() error { return dial(h1.ports.Mesh, trust.ALPNH2) },
		"nats_cluster": func() error { return dial(h1.ports.NATSCluster) },
		"nats": func() error {
			nc, err := nats.Connect(fmt.Sprintf("nats://%s:%d", h1.self.IP(), h1.ports.NATS), nats.Secure(client), nats.NoReconnect())
			if err == nil {
				nc.Close()
			}
			return err
		},
	}
	waittest.For(t, "a NATS server", ports["nats"])

	// The certificate of the caller ends, so the ports accept it only once it presents the next.
	renew := func(id *trust.Identity, life time.Duration) {
		cert, err := hosts[0].authority().Renew(id.Certificate(), time.Now(), life)
		if err = errors.Join(err, id.SetCertificate(cert)); err != nil {
			t.Fatal(err)
		}
	}
	hosts[1].stop(t)
	renew(caller, -time.Minute)
	if err := ports["nats"](); err == nil {
		t.Error("NATS accepts a certificate that has ended")
	}
	renew(caller, time.Hour)
	renew(h1.self.Identity, time.Hour)
	renewed := h1.self.Identity.Certificate()
	for name, connect := range ports {
		// The NATS port shows the same key and term with more names.
		if err := connect(); err != nil || !shown.NotAfter.Equal(renewed.NotAfter) || !bytes.Equal(shown.RawSubjectPublicKeyInfo, renewed.RawSubjectPublicKeyInfo) {
			t.Errorf("port %s: %v; its certificate ends at %s", name, err, shown.NotAfter)
		}
	}
}
