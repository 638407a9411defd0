package trust

import (
	"bytes"
	"crypto/tls"
	"net"
	"testing"
)

// A stock client verifies the listener by each name and address that leads to it. A host sees
// the same key and identity as at the mesh port.
func TestStandardTLSClientsAndMeshHostsBothVerifyTheSameListener(t *testing.T) {
	m, other := newMesh(t, "one"), newMesh(t, "two")
	h1 := m.identity(t, "h1", RoleAgent)
	dial := func(authority Authority, client *tls.Config) (tls.ConnectionState, error) {
		l, err := tls.Listen("tcp", "127.0.0.1:0", h1.ServerTLSForStandardClients(func() Authority { return authority },
			func() []net.IP { return []net.IP{net.ParseIP("192.0.2.7")} }))
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		accepted := make(chan error)
		go func() {
			conn, err := l.Accept()
			if err == nil {
				defer conn.Close()
				err = conn.(*tls.Conn).Handshake()
			}
			accepted <- err
		}()
		conn, err := tls.Dial("tcp", l.Addr().String(), client)
		refused := <-accepted
		if err != nil {
			return tls.ConnectionState{}, err
		}
		defer conn.Close()
		return conn.ConnectionState(), refused
	}
	stock := func(i *Identity, name string) *tls.Config {
		return &tls.Config{RootCAs: h1.anchor.pool, ServerName: name, GetClientCertificate: i.clientCertificate}
	}
	ann := m.identity(t, "abcdefgh", RoleToken)
	for name, valid := range map[string]bool{"127.0.0.1": true, "192.0.2.7": true, "mesh.example.test": true, "192.0.2.8": false} {
		if _, err := dial(m.auth, stock(ann, name)); (err == nil) != valid {
			t.Errorf("a stock client that dials %s: %v", name, err)
		}
	}
	if _, err := dial(m.auth, stock(other.identity(t, "abcdefgh", RoleToken), "127.0.0.1")); err == nil {
		t.Error("an operator of another mesh is admitted")
	}
	for _, authority := range []Authority{m.auth, {}} {
		cs, err := dial(authority, m.identity(t, "h2", RoleAgent).ClientTLS())
		if err != nil {
			t.Fatal(err)
		}
		if peer, _ := PeerOf(cs); peer != h1.Peer() || !bytes.Equal(cs.PeerCertificates[0].RawSubjectPublicKeyInfo, h1.Certificate().RawSubjectPublicKeyInfo) {
			t.Errorf("a host sees %s, or another key", peer)
		}
	}
}
