package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// completions returns what the shell offers for a line, without cobra's directive.
func completions(t *testing.T, addr, line string) string {
	t.Helper()
	got := invocation{env: map[string]string{"GANGLION_ADDR": addr}}.run(t, strings.Split("__complete "+line, " ")...)
	offered, _, _ := strings.Cut(got.out, ":")
	if got.code != 0 || !strings.HasPrefix(got.errs, "Completion ended") {
		t.Errorf("%s: %+v", line, got)
	}
	return strings.Join(strings.Fields(offered), " ")
}

func TestShellCompletesNames(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/status", []topology.AppStatus{webStatus(), {App: "db"}, {App: "$(x)"}})
	f.answer("GET /v1/hosts", twoHosts())
	for line, offered := range map[string]string{
		"status ": "db web", "ps w": "web", "status web ": "", "status web/": "",
		"logs ": "db web", "logs web/": "web/0 web/1",
		"move web/0 ": "h1 host-two", "drain ho": "host-two", "why ": "db h1 host-two web",
		"plan --lose ": "h1 host-two", "plan --drain h1": "h1", "freeze --app d": "db",
	} {
		want(t, line, completions(t, f.addr, line), offered)
	}
}

func TestCompletionWithoutLeaderOrAgent(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("GET /v1/status", api.Errorf(api.CodeNoLeader, "election"))
	f.answer("GET /v1/hosts", api.Errorf(api.CodeNoLeader, "election"))
	f.answer("GET /v1/local/status", []topology.AppStatus{webStatus()})
	f.answer("GET /v1/local/hosts", twoHosts()[:1])
	want(t, "no leader", completions(t, f.addr, "why "), "h1 web")
	want(t, "no agent", completions(t, "unix:"+filepath.Join(t.TempDir(), "s"), "why "), "")
}
