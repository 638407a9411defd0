//go:build linux

package https

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestRealServersThatCloseConnectionsLoseNoSessionAndNoCall(t *testing.T) {
	if !*withServers {
		t.Skip("needs uWSGI and nginx: make servers runs it")
	}
	dir, r := copyServerFiles(t), rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	apply := func(name, command, rest string) {
		h.Must("apply", h.File("app.hcl", fmt.Sprintf(`app %[1]q {
  run { command = ["sh", "-c", %[2]q] }
  update { healthy_for = "100ms" }
  route "%[1]s.test" {
    port   = "http"
    tls    = "off"
    sticky = true
  }
  %[3]s
}`, name, "cd "+dir+" && exec "+command, rest)))
	}

	for _, mode := range []string{"http", "http-socket"} {
		apply(mode, "uwsgi --plugin http,python3 --"+mode+" :$PORT_HTTP -M -p 2 -L --die-on-term -w whoami", "count = 2\nport \"http\" {}")
		url := "http://" + mode + ".test/"
		for _, n := range []string{"0", "1"} {
			awaitAnswer(t, browser(h, h.Addr, nil), url, "copy "+n)
		}
		if moved := countMovedClients(t, h, url); moved > 0 {
			t.Errorf("uwsgi --%s: %d of 20 sticky clients have changed their copy", mode, moved)
		}
	}

	const serve = "/usr/bin/python3 calls.py serve "
	for _, s := range []struct{ name, command, rest string }{
		{"nginx", "sh -c '" + serve + "127.0.0.1:9101 & exec nginx -p $PWD -e stderr -c grpc-nginx.conf'", `port "http" { static = 9100 }`},
		{"short-age", serve + "0.0.0.0:$PORT_HTTP 30", `port "http" {}`},
	} {
		apply(s.name, s.command, s.rest)
		waittest.For(t, "the gRPC server listens", func() error {
			c, err := h.Dial(t.Context(), "tcp", "127.0.0.1:9101")
			if err != nil {
				return err
			}
			return c.Close()
		})
		out, err := h.Run("/usr/bin/python3", filepath.Join(dir, "calls.py"), "call", h.Addr+":80", s.name+".test")
		if out != "{'ok': 3300}\n" {
			t.Errorf("gRPC, %s: outcomes %s, error %v", s.name, out, err)
		}
	}
}

// countMovedClients lets 20 clients with cookies send 20 requests each.
func countMovedClients(t *testing.T, h *rig.Host, url string) (moved int) {
	for range 20 {
		c, copies := browser(h, h.Addr, nil), map[string]bool{}
		c.Jar, _ = cookiejar.New(nil)
		for range 20 {
			resp, err := c.Get(url)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(resp.Body)
			if resp.Body.Close(); err != nil || resp.StatusCode != http.StatusOK {
				t.Fatalf("GET %s: %s %q, error %v", url, resp.Status, body, err)
			}
			copies[string(body)] = true
		}
		if c.CloseIdleConnections(); len(copies) > 1 {
			moved++
		}
	}
	return moved
}
