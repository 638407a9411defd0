package agent

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func writeFile(t *testing.T, name string, text []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// selfSigned returns a certificate of 127.0.0.1 that is its own authority.
func selfSigned(t *testing.T) (tls.Certificate, []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), IsCA: true, BasicConstraintsValid: true,
		NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{{127, 0, 0, 1}},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// credentials returns a user's credentials, and the operator and accounts with which a server
// verifies them.
func credentials(t *testing.T) (creds []byte, operator *jwt.OperatorClaims, accounts natsd.AccountResolver) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pair := func(made nkeys.KeyPair, err error) (nkeys.KeyPair, string) {
		check(err)
		public, err := made.PublicKey()
		check(err)
		return made, public
	}
	op, opID := pair(nkeys.CreateOperator())
	acc, accID := pair(nkeys.CreateAccount())
	user, userID := pair(nkeys.CreateUser())
	operator = jwt.NewOperatorClaims(opID)
	text, err := jwt.NewAccountClaims(accID).Encode(op)
	check(err)
	resolver := &natsd.MemAccResolver{}
	check(resolver.Store(accID, text))
	text, err = jwt.NewUserClaims(userID).Encode(acc)
	check(err)
	seed, err := user.Seed()
	check(err)
	creds, err = jwt.FormatUserConfig(text, seed)
	check(err)
	return creds, operator, resolver
}

// Events reach an existing NATS that has a private authority and wants credentials.
func TestExternalNATSWithPrivateCAAndCredentials(t *testing.T) {
	cert, authority := selfSigned(t)
	creds, operator, accounts := credentials(t)
	ns, err := natsd.NewServer(&natsd.Options{
		Host: "127.0.0.1", Port: natsd.RANDOM_PORT, NoSigs: true, NoLog: true,
		TLSConfig:        &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: tls.VersionTLS12},
		TrustedOperators: []*jwt.OperatorClaims{operator}, AccountResolver: accounts,
	})
	if err != nil {
		t.Fatal(err)
	}
	ns.Start()
	defer func() { ns.Shutdown(); ns.WaitForShutdown() }()
	if !ns.ReadyForConnections(10 * time.Second) {
		t.Fatal("the server is not ready")
	}
	cfg := &Config{NATS: []string{"tls://" + ns.Addr().String()}, NATSCA: writeFile(t, "ca.pem", authority), NATSCreds: writeFile(t, "user.creds", creds)}
	if err := cfg.checkNATS(); err != nil {
		t.Fatal(err)
	}
	r, err := eventlog.OpenRecorder(eventlog.RecorderConfig{Dir: t.TempDir(), Host: "h1"})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	p, err := eventlog.NewPublisher(eventlog.PublisherConfig{Recorder: r, Mesh: "main", Settle: -1, Upstream: (&meshMember{cfg: cfg}).natsUpstream()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Append(eventlog.New(eventlog.HostSubject("h1"), events.HostPaused{GapMS: 1})); err != nil {
		t.Fatal(err)
	}
	if err := r.Sync(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	waittest.For(t, "the event is published", func() error {
		if p.Confirmed() != 1 {
			return context.DeadlineExceeded
		}
		return nil
	})
	cancel()
	<-done
}

// Files that cannot be used are refused when the agent starts, in one line.
func TestFilesForExternalNATSAreChecked(t *testing.T) {
	text := writeFile(t, "text", []byte("nothing of use\n"))
	missing := text + ".missing"
	servers := []string{"nats://nats.example:4222"}
	for want, cfg := range map[string]Config{
		"nats_ca: open " + missing:     {NATS: servers, NATSCA: missing},
		"it holds no certificate":      {NATS: servers, NATSCA: text},
		"nats_creds: open " + missing:  {NATS: servers, NATSCreds: missing},
		"it holds no NATS credentials": {NATS: servers, NATSCreds: text},
		"are for existing servers":     {NATSCA: text},
	} {
		if err := cfg.checkNATS(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// The description of an external NATS, which every host may read, holds no secret.
func TestExternalNATSIsDescribedWithoutSecrets(t *testing.T) {
	cfg := Config{Name: "h1", NATS: []string{"nats://ganglion:s3cret@a:4222", "tls://s3cret@b:4222/", "nats://c:4222"}, NATSCreds: "/etc/nats.creds"}
	urls, note := cfg.describeNATS()
	if want := []string{"nats://ganglion@a:4222", "tls://b:4222/", "nats://c:4222"}; !slices.Equal(urls, want) {
		t.Errorf("%q, want %q", urls, want)
	}
	if !strings.Contains(note, "nats in the agent's configuration") || !strings.Contains(note, "/etc/nats.creds") {
		t.Error(note)
	}
	if _, note := (&Config{NATS: []string{"nats://c:4222"}}).describeNATS(); note != "" {
		t.Errorf("nothing is left out: %s", note)
	}
}

// A server that refuses events is a trouble of the host, until it takes them.
func TestEventsRejectedByNATSAreReported(t *testing.T) {
	t.Parallel()
	options := func(port int, allow string) *natsd.Options {
		rights := &natsd.Permissions{Publish: &natsd.SubjectPermission{Allow: []string{allow}}}
		return &natsd.Options{
			Host: "127.0.0.1", Port: port, NoSigs: true, NoLog: true,
			Users: []*natsd.User{{Username: "agent", Password: "pw", Permissions: rights}},
		}
	}
	ns, err := natsd.NewServer(options(natsd.RANDOM_PORT, "other.>"))
	if err != nil {
		t.Fatal(err)
	}
	ns.Start()
	t.Cleanup(func() { ns.Shutdown(); ns.WaitForShutdown() })
	waittest.Until(t, "the server is ready", func() bool { return ns.ReadyForConnections(time.Second) })
	h := startHost(t, "h1", func(c *Config) { c.NATS = []string{"nats://agent:pw@" + ns.Addr().String()} })
	h.init(t)
	noted := func(want bool) func() bool {
		return func() bool {
			var hosts []api.Host
			return h.Get(t.Context(), "/v1/hosts", nil, &hosts) == nil && len(hosts) == 1 && strings.Contains(hosts[0].Note, "to publish on ganglion.") == want
		}
	}
	waittest.Until(t, "the host has a note", noted(true))
	if err := ns.ReloadOptions(options(natsd.RANDOM_PORT, "ganglion.>")); err != nil {
		t.Fatal(err)
	}
	memberOf(h.agent).events.publisher.Reconnect() // in place of half a minute
	waittest.Until(t, "the note ends", noted(false))
}
