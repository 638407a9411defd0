package virtual

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/trust"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// dialMesh opens a connection to the mesh port of a host, with the stored identity of another.
func (m *Mesh) dialMesh(to, as *Host, proto string) *tls.Conn {
	m.t.Helper()
	raw, err := (&port{net: m.Net, host: to.Name, ip: as.Addr}).Dial(m.t.Context(), to.Addr+":7947")
	if err != nil {
		m.t.Fatal(err)
	}
	conn := tls.Client(raw, as.identity().ClientTLS(proto))
	if err := conn.Handshake(); err != nil {
		m.t.Fatal(err)
	}
	return conn
}

// The host stays enrolled, and the test has the CA's key, as a former voter may.
func TestReplacedServerLosesItsRaftConnections(t *testing.T) {
	Run(t, Config{Hosts: 4, Seed: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		followers, _ := m.byRole()
		leader, former := m.Leader(), followers[0]
		serverOf := func(h *Host) string {
			id, _ := os.ReadFile(filepath.Join(h.dataDir(), "raft/raft/server-id"))
			return strings.TrimSpace(string(id))
		}
		var k wire.Keys
		if err := leader.Get(t.Context(), "/v1/snapshot/keys", nil, &k); err != nil {
			t.Fatal(err)
		}
		conn := m.dialMesh(leader, former, trust.ALPNRaft)
		defer conn.Close()
		err := trust.Send(conn, trust.Authority{CertPEM: k.Keys.CACert, KeyPEM: k.Keys.CAKey}, "raft call", map[string]string{"server": serverOf(former)})
		if err == nil {
			_, err = former.identity().ReceiveAndVerify(conn, "raft answer", new(any))
		}
		if err == nil {
			_, err = conn.Write([]byte(serverOf(leader)))
		}
		if err != nil {
			t.Fatal(err)
		}
		openAfter := func(d time.Duration) bool {
			conn.SetReadDeadline(time.Now().Add(d))
			_, err := conn.Read(make([]byte, 1))
			return os.IsTimeout(err)
		}
		if !openAfter(20 * time.Second) {
			t.Fatal("the connection of a voter was closed")
		}
		former.Kill()
		if openAfter(time.Minute) {
			t.Error("the connection of a replaced voter stays open")
		}
	})
}
