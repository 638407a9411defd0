//go:build linux

package install

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// webhook declares one on the switch, over plain HTTP.
func (s *shop) webhook() *virtual.Webhook {
	hook := &virtual.Webhook{URL: "http://10.88.7.100:8099/topic"}
	l, err := rig.ListenIn("/run/netns/"+s.lan, "tcp", "10.88.7.100:8099")
	if err != nil {
		s.Fatal(err)
	}
	server := &http.Server{Handler: hook}
	go server.Serve(l)
	s.Cleanup(func() { server.Close() })
	s.admin.write("/root/notify.hcl", fmt.Sprintf("notify \"ops\" {\n  url = %q\n  allow_http = true\n  after = \"1m\"\n}\n", hook.URL), 0o644)
	s.ganglion("apply", "/root/notify.hcl")
	return hook
}

// badReleases applies two versions that pass their check. One answers all visitors with 500, and the other not at all.
func (s *shop) badReleases(hook *virtual.Webhook) {
	sent := func(parts ...string) {
		s.Helper()
		got := ""
		waittest.Within(s.T, 3*time.Minute, "a message", func() error {
			got += strings.Join(hook.Take(), "\n")
			for _, part := range parts {
				if !strings.Contains(got, part) {
					return fmt.Errorf("%q lacks %q", got, part)
				}
			}
			return nil
		})
		s.Log(got)
	}
	release := func(answer string) string {
		s.edit("app/shop.py", `/# bad$/d; /^    def do_\(GET\|POST\)/a\        if self.path != "/health": `+answer+"; return self.end_headers()  # bad")
		return s.admin.must("sh", "-c", "ganglion apply "+shopDir+" 2>&1")
	}
	if out := release("self.send_response_only(500)"); !strings.Contains(out, "Most requests to web fail.") {
		s.Errorf("apply: %s", out)
	}
	sent("CRITICAL in main: Most requests to web fail.", "5xx", "ganglion rollback web")
	if _, err := s.admin.try("ganglion", "status", "--check"); err == nil {
		s.Error("status --check passes")
	}
	s.ganglion("rollback", "web")
	sent("RESOLVED in main")
	s.ganglion("status", "--check=warning")

	release("time.sleep(3600)")
	sent("CRITICAL in main: Most requests to web fail.", "got no answer")
}
