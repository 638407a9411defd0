//go:build linux

package https

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestBuildNginx(t *testing.T) { images.Archive(t, "nginx") }

// serveTLS is the app's own port with TLS, which answers with the pid. It reads the pair at the start and
// at each SIGHUP.
func serveTLS(port, file string) {
	var pair atomic.Pointer[tls.Certificate]
	load := func() {
		read, err := tls.LoadX509KeyPair(file, file)
		if err != nil {
			panic(err)
		}
		pair.Store(&read)
	}
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	load()
	l, err := tls.Listen("tcp", ":"+port, &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return pair.Load(), nil }})
	if err != nil {
		panic(err)
	}
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, os.Getpid()) }))
	go func() {
		for range hangups {
			load()
		}
	}()
}

// mailApp has the certificate of its route at port 9993.
func mailApp(t *testing.T, name, source, onChange, rest string) string {
	rest += fmt.Sprintf("\nport \"imaps\" { static = 9993 }\nsecret \"tls\" {\ncertificate = %q\non_change = %q\n}\n", name, onChange)
	return strings.Replace(webApp(t, "mail", "hello", route(name, source)+rest), `check "http" {}`, `check "http" { port = "http" }`, 1)
}

// nginxProject has the certificate of its route at port 9443. It takes the name of the route.
const nginxProject = `name: post
services:
  front:
    image: front
    restart: always
    entrypoint: [nginx, -c, /etc/front.conf]
    configs: [{source: front, target: /etc/front.conf}]
    ports: ["9443:9443"]
    x-ganglion:
      route: {name: %[1]s, port: 80}
      secret: {tls: {certificate: %[1]s, on_change: signal}}
      update: {healthy_for: 100ms}
configs:
  front:
    content: |
      daemon off;
      events {}
      http { server {
        listen 80;
        listen 9443 ssl;
        ssl_certificate /run/secrets/tls;
        ssl_certificate_key /run/secrets/tls;
        return 200;
      } }
`

// awaitOwnPort waits until a port has the valid certificate that the ingress has, other than old. It also
// returns the port's answer.
func awaitOwnPort(t *testing.T, ingress, own *http.Client, name, port string, old *x509.Certificate) (cert *x509.Certificate, answer string) {
	t.Helper()
	get := func(c *http.Client, host string) error {
		defer c.CloseIdleConnections()
		resp, err := c.Get("https://" + host)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		cert, answer = resp.TLS.PeerCertificates[0], string(body)
		return err
	}
	waittest.For(t, "the certificate of "+name+" at port "+port, func() error {
		if err := get(ingress, name); err != nil {
			return err
		}
		want := cert
		err := get(own, name+":"+port)
		if err == nil && (!cert.Equal(want) || cert.Equal(old)) {
			err = fmt.Errorf("the port has %x, and the ingress %x", cert.SerialNumber, want.SerialNumber)
		}
		return err
	})
	return cert, answer
}

// The program runs on a host without the ingress.
func TestAppsPresentTheirCertificates(t *testing.T) {
	t.Parallel()
	const public, private = "mail.example.com", "post.test.internal"
	image, c := images.Archive(t, "nginx"), newCertified(t, 2, 0)
	h := c.mesh[0]
	front, back := browser(c.outside, h.Addr, c.roots), browser(c.outside, c.mesh[1].Addr, c.roots)
	ingress := fmt.Sprintf("ingress {\nhosts = [\"h1\"]\nauthority = %q\nauthority_root = %q\n}\n", c.pebble.URL, c.pebble.Root)
	file := h.File("mail.hcl", ingress+mailApp(t, public, "auto", "signal", `place { hosts = ["h2"] }`))
	h.Must("apply", "--detach", file)
	c.awaitOutput(h, "has no address in public dns", "status", "mail")
	c.awaitOutput(h, "waits for the certificate of "+public, "status", "mail")
	c.pebble.Record(public + ". A " + h.Addr)
	h.Must("certificate", "renew", public)
	first, pid := awaitOwnPort(t, front, back, public, "9993", nil)

	project := h.File("compose.yaml", fmt.Sprintf(nginxProject, private))
	upgrading{c, h}.pipe(image, "image", "push", "front")
	h.Must("apply", project)
	c.roots.AppendCertsFromPEM([]byte(h.Must("ca")))
	inImage, _ := awaitOwnPort(t, front, front, private, "9443", nil)

	h.Must("certificate", "renew", "--all")
	awaitOwnPort(t, front, front, private, "9443", inImage)
	if _, now := awaitOwnPort(t, front, back, public, "9993", first); now != pid {
		t.Errorf("the renewal has replaced process %s by %s", pid, now)
	}
	for _, again := range []string{file, project} {
		if out := h.Must("apply", again); strings.Contains(out, "~ app") {
			t.Errorf("a second apply says:\n%s", out)
		}
	}
}

func TestAppsPresentTheirCertificatesUnderSystemd(t *testing.T) {
	t.Parallel()
	const program, image = "mail.main.internal", "post.main.internal"
	at := rig.New(t, 2).Hosts
	h := nspawn.Boot(t, nspawn.Options{Netns: filepath.Base(at[0].Netns()), Disk: "/var/lib/ganglion"})
	sh := func(script string) string { t.Helper(); return h.MustRun(t, "sh", "-ec", script) }
	self, _ := os.Executable()
	app := strings.Replace(mailApp(t, program, "mesh", "restart", ""), rig.Public(t, self), "/usr/bin/mail", 1)
	for to, from := range map[string]string{
		"/usr/bin/ganglion": rig.Binary(t), "/usr/bin/mail": self, "/root/front.tar": images.Archive(t, "nginx"),
		"/root/mail.hcl": at[0].File("mail.hcl", app), "/root/compose.yaml": at[0].File("compose.yaml", fmt.Sprintf(nginxProject, image)),
	} {
		h.CopyIn(t, from, to, 0o755)
	}
	sh("systemd-run --quiet --unit=ganglion -p Type=notify /usr/bin/ganglion agent --init --advertise " + at[0].Addr)
	waittest.For(t, "the mesh", func() error { _, err := h.Run(t.Context(), "ganglion", "mesh"); return err })
	sh("cd /root; ganglion apply mail.hcl; ganglion image push front <front.tar; ganglion apply compose.yaml")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(sh("ganglion ca")))
	client := browser(at[1], at[0].Addr, roots)
	for name, port := range map[string]string{program: "9993", image: "9443"} {
		first, _ := awaitOwnPort(t, client, client, name, port, nil)
		sh("ganglion certificate renew " + name)
		awaitOwnPort(t, client, client, name, port, first)
	}
}
