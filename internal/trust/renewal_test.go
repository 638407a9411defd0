package trust

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// connect makes a connection between two identities in memory.
func connect(t *testing.T, client, server *Identity, proto string) (c, s *tls.Conn, err error) {
	a, b := net.Pipe()
	t.Cleanup(func() { a.Close(); b.Close() })
	deadline := time.Now().Add(5 * time.Second)
	a.SetDeadline(deadline)
	b.SetDeadline(deadline)
	c, s = tls.Client(a, client.ClientTLS(proto)), tls.Server(b, server.ServerTLS(ALPNH2, ALPNKeys))
	served := make(chan error)
	go func() { served <- s.Handshake() }()
	err = c.Handshake()
	return c, s, errors.Join(err, <-served)
}

func TestExpiredCertificateCanConnectOnlyToRenewItself(t *testing.T) {
	a := newMesh(t, "mesh-a")
	server, ended := a.identity(t, "h1", RoleAgent), a.identity(t, "h2", RoleAgent)
	server.SetExpiryCheckTime(time.Now().Add(2 * HostLife))
	renew := func(now time.Time) {
		cert, err := a.auth.Renew(ended.Certificate(), now, HostLife)
		must(t, errors.Join(err, ended.SetCertificate(cert)))
	}
	renew(time.Now())
	m := startMuxOf(t, server, ALPNH2, ALPNKeys)
	for _, c := range []struct {
		name, proto string
		id          *Identity
		served      bool
	}{
		{"ended", ALPNH2, ended, false},
		{"ended", ALPNKeys, ended, true},
		{"operator", ALPNKeys, a.identity(t, "ann", RoleOperator), false},
		{"other mesh", ALPNKeys, newMesh(t, "mesh-b").identity(t, "h2", RoleAgent), false},
	} {
		if err := greeted(t, m, c.id.ClientTLS(c.proto)); c.served != (err == nil) {
			t.Errorf("%s on %s: %v; served: want %t", c.name, c.proto, err, c.served)
		}
	}
	made := ended.ClientTLS(ALPNH2)
	renew(server.ExpiryCheckTime())
	if err := greeted(t, m, made); err != nil {
		t.Errorf("a configuration from before the renewal: %v", err)
	}
	if ended.SetCertificate(server.Credentials().CertPEM) == nil {
		t.Error("an identity takes the certificate of another host")
	}
}

// startMuxOf serves one byte on each connection of the protocols, and returns the address.
func startMuxOf(t *testing.T, id *Identity, protos ...string) string {
	ln, err := tls.Listen("tcp", "127.0.0.1:0", id.ServerTLS(protos...))
	must(t, err)
	serveEach(t, ln, func(c net.Conn) { c.Write([]byte{1}) })
	return ln.Addr().String()
}

func greeted(t *testing.T, addr string, cfg *tls.Config) error {
	conn, err := dialTLS(t.Context(), addr, cfg)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = io.ReadFull(conn, make([]byte, 1))
	return err
}

func TestRenewalsAreSpreadAndLeaveThirtyDays(t *testing.T) {
	a := newMesh(t, "mesh-a")
	id, days := a.identity(t, "h1", RoleAgent), map[int]bool{}
	for range 50 {
		cert, err := a.auth.Renew(id.Certificate(), time.Now(), HostLife)
		must(t, errors.Join(err, id.SetCertificate(cert)))
		left := id.Expires().Sub(RenewalTime(id.Certificate()))
		if left > HostLife/2 || left <= 30*24*time.Hour {
			t.Fatalf("renewed %s before the end", left)
		}
		days[int(left.Hours()/24)] = true
	}
	if len(days) < 5 {
		t.Errorf("all renew on the days %v", days)
	}
}

func TestChangedIdentityCanBeRestoredFromItsBackupFile(t *testing.T) {
	dir, id := t.TempDir(), newMesh(t, "mesh-a").identity(t, "h1", RoleAgent)
	must(t, SaveIdentity(dir, id))
	must(t, id.SetGossipKeys(GossipKeys{Step: 2, Primary: []byte("new"), Other: []byte("old")}))
	must(t, CopyIdentity(dir, id))
	must(t, os.Remove(filepath.Join(dir, identityFile)))
	read, err := RestoreIdentity(dir)
	must(t, err)
	if k := read.GossipKeys(); k.Step != 2 || string(k.Primary) != "new" || string(k.Other) != "old" {
		t.Errorf("read %v", k)
	}
}

func TestMessageSignatureIsValidForOneConnectionAndPurposeOnly(t *testing.T) {
	a := newMesh(t, "mesh-a")
	h1, h2 := a.identity(t, "h1", RoleAgent), a.identity(t, "h2", RoleAgent)
	receive := func(send func(c *tls.Conn) error) (sealed bool, err error) {
		c, s, err := connect(t, h1, h2, ALPNKeys)
		must(t, err)
		sent := make(chan error)
		go func() { sent <- send(c) }()
		sealed, err = h2.ReceiveAndVerify(s, "test", new(int))
		must(t, <-sent)
		return sealed, err
	}
	if sealed, err := receive(func(c *tls.Conn) error { return Send(c, Authority{}, "test", 1) }); sealed || err != nil {
		t.Errorf("without the key: %t, %v", sealed, err)
	}
	var seal []byte
	if sealed, err := receive(func(c *tls.Conn) error {
		bound, _ := bindToConnection(c, []byte("1"))
		seal, _ = a.auth.SignPayload("test", bound)
		return Send(c, a.auth, "test", 1)
	}); !sealed || err != nil {
		t.Errorf("with the key: %t, %v", sealed, err)
	}
	replayed, _ := json.Marshal(message{Body: []byte("1"), Seal: seal})
	for name, send := range map[string]func(*tls.Conn) error{
		"another purpose":    func(c *tls.Conn) error { return Send(c, a.auth, "other", 1) },
		"another authority":  func(c *tls.Conn) error { return Send(c, newMesh(t, "mesh-a").auth, "test", 1) },
		"another connection": func(c *tls.Conn) error { return writeFrame(c, replayed) },
	} {
		if sealed, err := receive(send); sealed || err == nil {
			t.Errorf("the seal of %s: %t, %v", name, sealed, err)
		}
	}
}

func FuzzDecodeMessage(f *testing.F) {
	f.Add([]byte(`{"body":{"step":1,"primary":"AAAA"},"seal":"AAAA"}`))
	f.Add([]byte(`{"seal":"AAAA"}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMessage(b, new(GossipKeys))
		if err == nil && !json.Valid(m.Body) || err != nil && err.Error() != "the message is not readable" {
			t.Errorf("%q: body %q, %v", b, m.Body, err)
		}
	})
}
