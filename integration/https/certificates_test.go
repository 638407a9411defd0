//go:build linux

package https

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/ingress/certificates/pebbletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// certified is a mesh, and a host outside of it with the CA and the clients.
type certified struct {
	*rig.Rig
	t       *testing.T
	mesh    []*rig.Host
	outside *rig.Host
	pebble  *pebbletest.Authority
	roots   *x509.CertPool
}

func newCertified(t *testing.T, hosts int, life time.Duration) *certified {
	r := rig.New(t, hosts+1)
	all := r.Hosts
	c := &certified{Rig: r, t: t, mesh: all[:hosts], outside: all[hosts], roots: x509.NewCertPool()}
	c.pebble = pebbletest.Start(t, pebbletest.Config{IP: c.outside.Addr, Life: life, In: func(f func() error) error { return rig.In(c.outside.Netns(), f) }})
	c.roots.AppendCertsFromPEM([]byte(c.pebble.IssuingRoot()))
	r.Hosts = c.mesh
	defer func() { r.Hosts = all }()
	r.Start("--allow-run")
	return c
}

// apply declares the app web with routes, and the ingress with pebble and more keys.
func (c *certified) apply(on *rig.Host, ingress string, routes ...string) {
	c.t.Helper()
	text := fmt.Sprintf("ingress {\nauthority = %q\nauthority_root = %q\n%s\n}\n", c.pebble.URL, c.pebble.Root, ingress)
	on.Must("apply", "--detach", on.File("web.hcl", text+webApp(c.t, "web", "hello", "per_host = true\n"+strings.Join(routes, ""))))
}

// awaitCertificate waits until a host answers for a name with a valid certificate other than old.
func (c *certified) awaitCertificate(h *rig.Host, name string, old *x509.Certificate) (cert *x509.Certificate) {
	c.t.Helper()
	client := browser(c.outside, h.Addr, c.roots)
	waittest.For(c.t, name+" on "+h.Name, func() error {
		defer client.CloseIdleConnections()
		resp, err := client.Get("https://" + name)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if cert = resp.TLS.PeerCertificates[0]; resp.StatusCode != http.StatusOK || cert.Equal(old) {
			return fmt.Errorf("%s with the certificate %x", resp.Status, cert.SerialNumber)
		}
		return nil
	})
	return cert
}

func (c *certified) awaitOutput(h *rig.Host, want string, args ...string) {
	c.t.Helper()
	waittest.For(c.t, want, func() error {
		if out, errs, _ := h.CLI(args...); !strings.Contains(strings.ToLower(strings.Join(strings.Fields(out), " ")), want) {
			return fmt.Errorf("ganglion %v:\n%s%s", args, out, errs)
		}
		return nil
	})
}

func TestThreeHostsShareOneACMEOrder(t *testing.T) {
	t.Parallel()
	const name, late = "app.example.com", "late.example.com"
	c := newCertified(t, 3, 0)
	leader := c.Leader()
	var others []*rig.Host
	for _, h := range c.mesh {
		if h != leader {
			others = append(others, h)
		}
	}
	c.pebble.Record(name + ". A " + others[0].Addr)
	began := time.Now()
	c.apply(leader, "", route(name, "auto"))
	first := c.awaitCertificate(others[0], name, nil)
	t.Logf("the first HTTPS answer came %v after the apply", time.Since(began))
	for _, h := range c.mesh {
		if !c.awaitCertificate(h, name, nil).Equal(first) || c.pebble.Orders() != 1 {
			t.Fatalf("%s has another certificate, or there were %d orders", h.Name, c.pebble.Orders())
		}
	}
	if out := leader.Must("secret", "list"); strings.Contains(out, "/") {
		t.Errorf("secret list shows the mesh's own secrets:\n%s", out)
	}

	// The leader dies in an order.
	waittest.For(t, "three voters", func() error {
		var peers []api.Peer
		if err := leader.Get("/v1/peers", &peers); err != nil || len(peers) != 3 || !peers[0].Voter || !peers[1].Voter || !peers[2].Voter {
			return fmt.Errorf("%v %v", peers, err)
		}
		return nil
	})
	c.pebble.Record(late + ". A " + others[1].Addr)
	held := c.pebble.Hold(pebbletest.Finalize)
	c.apply(leader, "", route(name, "auto"), route(late, "auto"))
	select {
	case <-held:
	case <-time.After(waittest.Timeout):
		t.Fatal("no order was finalised")
	}
	leader.Crash()
	c.pebble.Disturb(nil)
	second := c.awaitCertificate(others[0], late, nil)
	if !c.awaitCertificate(others[1], late, nil).Equal(second) || !c.awaitCertificate(others[1], name, nil).Equal(first) {
		t.Error("the hosts have other certificates after the election")
	}

	// One host boots without a leader and without the CA.
	c.pebble.Kill()
	others[0].Crash()
	others[1].Crash()
	others[1].Reboot()
	others[1].StartAgent()
	if !c.awaitCertificate(others[1], late, nil).Equal(second) {
		t.Error("the host has another certificate after its boot")
	}
}

func TestStatusExplainsACMEFailuresAndCertificatesAreRenewed(t *testing.T) {
	t.Parallel()
	const name = "app.example.com"
	c := newCertified(t, 1, 2*time.Minute)
	h := c.mesh[0]
	c.pebble.Record(name + ". A " + c.outside.Addr)
	c.apply(h, "", route(name, "auto"))
	c.awaitOutput(h, "port 80 of app.example.com does not reach this mesh", "status", "web")
	c.awaitOutput(h, "port 80 of app.example.com does not reach this mesh", "why", "web")

	c.pebble.Record(name + ". A " + h.Addr)
	c.pebble.Limit(time.Hour)
	h.Must("certificate", "renew", name)
	c.awaitOutput(h, "limits orders until", "status", "web")
	c.pebble.Disturb(nil)
	h.Must("certificate", "renew", name)
	first := c.awaitCertificate(h, name, nil)

	c.pebble.AdviseRenewal(first)
	c.awaitCertificate(h, name, first)

	c.pebble.Kill()
	h.Must("certificate", "renew", "--all")
	c.awaitOutput(h, "does not answer", "status", "web")
	c.awaitCertificate(h, name, first)
	c.awaitOutput(h, "certificate_issued name=app.example.com", "events", "--since", "1h")
}

// The root from before a change of zones shows that clients hold the mesh's CA to its zones.
func TestClientsAcceptCertificates(t *testing.T) {
	t.Parallel()
	for _, tool := range []string{"curl", "chromium", "certutil"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("needs %s: make deps installs it", tool)
		}
	}
	const wild, private, beyond = "one.apps.example.com", "web.test.internal", "shop.example.org"
	c := newCertified(t, 1, 0)
	h := c.mesh[0]
	c.apply(h, "", route(private, "mesh"))
	c.awaitOutput(h, "begin certificate", "ca")
	narrow := h.Must("ca")

	if err := h.Client().Post(t.Context(), "/v1/secrets/dns-token", nil, api.SetSecretRequest{Value: []byte("the-token")}, nil); err != nil {
		t.Fatal(err)
	}
	command, _ := json.Marshal(c.pebble.Hook("the-token"))
	hook := fmt.Sprintf("dns_hook {\ncommand = %s\nsecrets = { TOKEN = \"dns-token\" }\n}", command)
	c.apply(h, "zones = [\"test.internal\", \"example.org\"]\n"+hook, route(private, "mesh"), route(beyond, "mesh"), route("*.apps.example.com", "auto"))
	c.awaitOutput(h, "example.org", "ca", "-o", "json")
	c.roots.AppendCertsFromPEM([]byte(h.Must("ca")))
	for _, name := range []string{wild, private, beyond} {
		c.awaitCertificate(h, name, nil)
	}

	home := t.TempDir()
	db := filepath.Join(home, ".pki", "nssdb")
	if err := os.MkdirAll(db, 0o700); err != nil {
		t.Fatal(err)
	}
	for i, root := range []string{narrow, c.pebble.IssuingRoot()} {
		if out, err := c.outside.Run("certutil", "-d", "sql:"+db,
			"-A", "-t", "C,,", "-n", fmt.Sprint("root", i), "-i", c.outside.File("root.crt", root)); err != nil {
			t.Fatalf("certutil: %v: %s", err, out)
		}
	}
	bundle := c.outside.File("roots.crt", narrow+c.pebble.IssuingRoot())
	for name, want := range map[string][2]string{
		wild: {"hello from web", "hello from web"}, private: {"hello from web", "hello from web"}, beyond: {"permitted subtree violation", "ERR_CERT_"},
	} {
		if out, _ := c.outside.Run("curl", "-sS", "--cacert", bundle, "--resolve", name+":443:"+h.Addr, "https://"+name); !strings.Contains(out, want[0]) {
			t.Errorf("curl on %s: %s", name, out)
		}
		out, _ := c.outside.Run("env", "HOME="+home, "timeout", "2m", "chromium", "--headless",
			"--no-sandbox", "--disable-gpu", "--disable-background-networking", "--disable-component-update",
			"--host-resolver-rules=MAP "+name+" "+h.Addr+", MAP * ~NOTFOUND", "--dump-dom", "https://"+name)
		if !strings.Contains(out, want[1]) {
			t.Errorf("Chromium on %s: %.2000s", name, out)
		}
	}
}
