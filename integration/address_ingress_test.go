package integration

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// addressedApp is an app behind an ingress on two hosts.
const addressedApp = `app "web" {
  run { command = ["python3", "%s", "${port.http}"] }
  port "http" {}
  check "http" {}
  update { healthy_for = "200ms" }
  route "web.test" {
    port = "http"
    tls  = "off"
  }
}
ingress {
  address = "10.88.0.201/24"
  hosts   = [%q, %q]
}
`

const echoServer = `import http.server, sys
class Echo(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)
    do_POST = do_GET
http.server.ThreadingHTTPServer(("", int(sys.argv[1])), Echo).serve_forever()
`

// A client reaches the app at the address of the ingress, which needs no configuration of the
// agents. The address follows a drain, and status says so when no host is left to hold it.
func TestIngressAddressFollowsADrain(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 4)
	all, addr := r.Hosts, netip.MustParsePrefix("10.88.0.201/24")
	r.Hosts = all[:3]
	r.Start()
	r.Hosts = all
	m := &addressMesh{Rig: r, t: t, addr: addr, user: all[3], eyes: openEyes(t, all, addr.Addr())}
	for _, h := range all[:3] {
		m.eyes.serve(h)
	}
	admin := all[0]
	admin.Must("apply", admin.File("web.hcl", fmt.Sprintf(addressedApp, admin.File("echo.py", echoServer), all[1].Name, all[2].Name)))

	holder := m.moves("declared", nil)
	rig.Await(t, m.echoes)
	awaitOutput(t, admin, addr.Addr().String(), "hosts", "-o", "wide")
	admin.Must("drain", "--detach", holder.Name)
	holder = m.moves("its host is drained", holder)
	rig.Await(t, m.echoes)

	admin.Must("drain", "--detach", holder.Name)
	m.eyes.await(nil)
	waittest.For(t, "the trouble", func() error {
		if _, stderr, _ := admin.CLI("status"); !strings.Contains(stderr, "No host holds 10.88.0.201") || !strings.Contains(stderr, "it is drained") {
			return fmt.Errorf("status says %q", stderr)
		}
		return nil
	})
}

// echoes sends a request to the ingress at the address, from the bystander.
func (m *addressMesh) echoes() error {
	conn, err := m.user.Dial(m.t.Context(), "tcp", m.addr.Addr().String()+":80")
	if err != nil {
		return err
	}
	defer conn.Close()
	fmt.Fprint(conn, "POST / HTTP/1.1\r\nHost: web.test\r\nContent-Length: 5\r\n\r\nhello")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err
	}
	if body, _ := io.ReadAll(resp.Body); string(body) != "hello" {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return nil
}
