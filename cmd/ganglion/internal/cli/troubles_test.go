package cli

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/troublestest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Package troublestest also feeds the tests of the page, top, notify and the metrics.
func TestEachHealthProblemAppearsInEachCommand(t *testing.T) {
	troublestest.Each(t, time.Now(), func(t *testing.T, in troubles.Input, want troubles.Trouble) {
		f := newFakeAgent(t)
		switch {
		case want.Kind == troubles.AgentSilent:
			f.answer("GET /v1/status", hangUp{})
		case in.Fault != nil:
			f.answer("GET /v1/status", api.Errorf(api.CodeNoLeader, "no leader"))
		default:
			f.answer("GET /v1/status", in.Apps)
		}
		f.answer("GET /v1/hosts", in.Hosts)
		f.answer("GET /v1/mesh", in.Mesh)
		f.answer("GET /v1/why/{name}", api.Why{})
		shows := func(args ...string) (code int) {
			t.Helper()
			got := f.run(args...)
			if !strings.Contains(got.out+got.errs, want.Text) {
				t.Errorf("%s lacks %q:\n%s%s", args, want.Text, got.out, got.errs)
			}
			return got.code
		}
		if want.Kind == troubles.AgentSilent {
			if got := f.run("status", "--check"); got.code == 0 {
				t.Errorf("%+v", got)
			}
			return
		}
		if len(in.Past.Boots)+len(in.Past.Restarts) > 0 { // TestWhy… have them, with their events
			return
		}
		if code := shows("status", "--check", "-o", "json"); (code == 1) != (want.Level == troubles.Critical) {
			t.Errorf("status --check exits with %d", code)
		}
		if in.Fault != nil {
			return
		}
		if want.App != "" {
			shows("status", "-o", "json")
			if want.Kind != troubles.NeedsStopped { // why has only its reason
				shows("why", want.App)
			}
		} else if len(want.Hosts) > 0 {
			shows("why", want.Hosts[0])
		}
		if !want.Level.AtLeast(troubles.Warning) {
			return
		}
		if shows("status") != 0 || shows("status", "--check=warning") != 1 {
			t.Error("wrong exit code")
		}
		if want.App != "" || want.Kind == troubles.NoIngress || want.Kind == troubles.AddressUnheld {
			shows("status", "web", "--check=warning")
			var out bytes.Buffer
			apply := applyCmd{
				cli:    &cli{out: &out, errs: &out, agent: f.inProcess(), env: func(string) (string, bool) { return "", false }},
				format: new(outputFormat("json")),
			}
			if apply.printAddressesAndTroubles(t.Context(), in.Apps); !strings.Contains(out.String(), want.Text) {
				t.Errorf("apply ends with %q", &out)
			}
		}
	})
}

func TestCopyThatAReflexHasStoppedIsAWarningUntilItIsStarted(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		bot := virtual.App("bot", 1)
		bot.Reflexes = []intent.Reflex{{Name: "config", When: "exit.code == 78", Act: []intent.Action{{Op: "stop"}}}}
		m.Apply(bot)
		virtual.Sleep(time.Minute)
		expect(t, m, 0, "", "", "status --check=warning")

		m.Hosts[0].Kernel().Exit(workload.CopyID{App: "bot"}, 78)
		virtual.Sleep(time.Minute)
		expect(t, m, exitFailed, "ganglion start bot", "", "status --check=warning")
		expect(t, m, 0, "", "", "start bot")
		expect(t, m, 0, "", "", "status --check=warning")
	})
}
