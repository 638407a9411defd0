package integration

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// failingServer fails the path /pay, and then prints the request's id.
const failingServer = `
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        fails = self.path.startswith("/pay")
        if fails:
            print(self.headers["X-Request-Id"], "card declined at copy", os.environ["GANGLION_COPY"], flush=True)
        self.send_response(500 if fails else 200)
        self.end_headers()
http.server.ThreadingHTTPServer(("", int(os.environ["PORT_HTTP"])), Handler).serve_forever()
`

// The mesh is in the middle of an upgrade: h1 and the worker h2 have this release, and h3 has the last.
func TestAReaderFollowsAFailedRequestToItsCopy(t *testing.T) {
	t.Parallel()
	before, r := rig.Released(t, rig.LastRelease), rig.New(t, 3)
	h1, worker, now := r.Hosts[0], r.Hosts[1], r.Hosts[0].Binary
	for _, h := range r.Hosts {
		h.Binary = before
		h.StartAgent()
	}
	h1.Must("init", "--name", "test")
	worker.Must("join", h1.Addr, "--token", strings.TrimSpace(h1.Must("token", "create", "--role", "worker")))
	h1.Must("apply", h1.File("web.hcl", fmt.Sprintf(`ingress { hosts = ["h1", "h2", "h3"] }
app "web" {
  count = 2
  run { command = ["/usr/bin/python3", "-c", %q] }
  port "http" {}
  check "tcp" {}
  update { healthy_for = "100ms" }
  route "web.test" { tls = "off" }
}`, failingServer)))
	r.Hosts[2].Must("join", h1.Addr, "--token", r.Token()) // after the apply, so that it gets no copy
	for _, h := range []*rig.Host{h1, worker} {
		h.StopAgent()
		h.Binary = now
		h.StartAgent()
	}

	var id string
	rig.Await(t, func() error {
		out, _ := h1.Run("curl", "-q", "-si", "--noproxy", "*", "-H", "Host: web.test", "http://"+worker.Addr+"/pay?token=sesame")
		found := regexp.MustCompile(`(?s)^HTTP/1.1 500.*X-Request-Id: (\w+)`).FindStringSubmatch(out)
		if found == nil {
			return fmt.Errorf("want a 500 with an id:\n%s", out)
		}
		id = found[1]
		return nil
	})
	worker.StopAgent() // the ingress keeps its requests meanwhile
	worker.StartAgent()

	token := strings.TrimSpace(h1.Must("token", "create", "--role", "operator", "--can", "read", "--app", "web"))
	reader := func(args string) string {
		const enter = `cd "$0"; export HOME=$0 XDG_CONFIG_HOME= GANGLION_ADDR=https://$1:7947; ganglion `
		out, _ := commandOn(t.Context(), h1, "sh", "-ec", enter+args+" 2>&1", h1.Dir, h1.Addr, token).Output()
		return string(out)
	}
	if out := reader(`login "$1" --token "$2"`); !strings.Contains(out, "may read") {
		t.Fatal(out)
	}

	var request api.IngressRequest
	rig.Await(t, func() error {
		out := reader("logs --requests web -o json --grep " + id)
		line, notes, _ := strings.Cut(out, "\n")
		if json.Unmarshal([]byte(line), &request) != nil || strings.Count(notes, "\n") != 1 || !strings.Contains(notes, "host h3 are missing") {
			return fmt.Errorf("want one request, and a note about h3:\n%s", out)
		}
		return nil
	})
	if request.ID != id || request.Status != 500 || request.Path != "/pay" || request.Host != worker.Name || request.Version == "" {
		t.Errorf("the request is %+v", request)
	}
	rig.Await(t, func() error {
		want := id + " card declined at copy " + strings.TrimPrefix(request.Copy, "web/")
		if out := reader("logs " + request.Copy + " --grep " + id); !strings.Contains(out, want) {
			return fmt.Errorf("want %q in\n%s", want, out)
		}
		return nil
	})
	t.Log(reader("logs --requests web"))
}
