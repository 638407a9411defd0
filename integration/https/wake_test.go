//go:build linux

package https

import (
	"net/http"
	"os/exec"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestBuildSleepingApp(t *testing.T) { tiertest.Program(t, "examples/live-sleep") }

// TestSleepingAppAnswersTheRequestThatWakesIt runs the example live-sleep. The ingress holds the request for 5 s.
func TestSleepingAppAnswersTheRequestThatWakesIt(t *testing.T) {
	tiertest.Timed(t)
	if _, err := exec.LookPath("/usr/bin/python3"); err != nil {
		t.Skip("needs /usr/bin/python3")
	}
	r := rig.New(t, 1)
	r.Start()
	h := r.Hosts[0]
	h.Must("apply", "--live", tiertest.Program(t, "examples/live-sleep"), "--set", "infra")
	waittest.Until(t, "the program reads the ingress, and wants no copy", func() bool {
		var run api.LiveRun
		return h.Get("/v1/live/infra/runs/last", &run) == nil && len(run.View.Apps["docs"].Requests) > 0 && run.Output.Apps[0].Copies() == 0
	})
	begun := time.Now()
	if err := expect(browser(h, h.Addr, nil), http.MethodGet, "http://docs.test/", ""); err != nil {
		t.Error(err)
	}
	t.Logf("answered after %s", time.Since(begun))
}
