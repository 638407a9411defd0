package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// A long line on a terminal is cut in the middle, which keeps its subject and its reason.
func TestLongProgressLineIsCutInTheMiddle(t *testing.T) {
	var errs bytes.Buffer
	c := &cli{errs: &errs, errIsTerminal: true, env: func(string) (string, bool) { return "1", true }}
	c.showProgress("3 copies are still on it: web/2 on box3 is running: stays on box3 although host box3 is being emptied; " +
		"no host will do: of 3, 2 with port 8090 taken\nmore")
	got := strings.TrimPrefix(errs.String(), "\r\x1b[K")
	if !strings.HasPrefix(got, "3 copies are still on it: web/2") || !strings.HasSuffix(got, "2 with port 8090 taken") || len([]rune(got)) > 110 {
		t.Errorf("shown: %q", got)
	}
}

func TestProgressLineIsRewrittenInPlaceOnATerminal(t *testing.T) {
	var errs bytes.Buffer
	c := &cli{errs: &errs, errIsTerminal: true, env: func(string) (string, bool) { return "1", true }}
	for _, text := range []string{"a\nb\n  c\n  d", "e", "", ""} {
		c.showProgress(text)
	}
	if got := strings.NewReplacer("\r\x1b[K", "<clear>", "\x1b[A",
		"<up>").Replace(errs.String()); got != "<clear>a\n  c\n  d<clear><up><clear><up><clear>e<clear>" {
		t.Errorf("shown: %q", got)
	}
}

// TestDrainAsksBeforeStoppingUnplaceableCopies: drain names each copy that no other host can take, with the reason, and stops
// it only with the user's consent.
func TestDrainAsksBeforeStoppingUnplaceableCopies(t *testing.T) {
	key := topology.CopyKey{App: "web", N: 2}
	const named = "web/2 has no other host and is down while box3 is drained: port 80 is taken\n"
	for _, tc := range []struct {
		name, answer string
		asks         bool
		args         []string
		code         int
		body         string // of the drain; empty: none was asked for
		line         string
	}{
		{"yes", "y\n", true, nil, 0, `{"stop":true}`, named},
		{"no", "n\n", true, nil, 1, "", named},
		{"--yes", "", false, []string{"--yes"}, 0, `{"stop":true}`, named},
		{"a script", "", false, nil, 0, "{}", "web/2 has no other host: port 80 is taken\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFakeAgent(t)
			f.answer("POST /v1/plan", topology.Preview{Rest: topology.Rest{
				Unplaced: []topology.Unplaced{{Copy: key}}, Stops: []topology.Down{{Copy: key, Host: "box3", Reason: "port 80 is taken"}},
			}})
			f.answer("POST /v1/hosts/box3/drain", nil)
			f.answer("GET /v1/status", []topology.AppStatus{})
			f.answer("GET /v1/hosts", []api.Host{{Name: "box3", Drain: topology.DrainDrained}})
			got := invocation{env: map[string]string{"GANGLION_ADDR": f.addr}, stdin: tc.answer, asks: tc.asks}.run(t, append([]string{"drain", "box3"}, tc.args...)...)
			body := ""
			if f.count("/v1/hosts/box3/drain") > 0 {
				_, b := f.request("/v1/hosts/box3/drain")
				body = string(b)
			}
			if got.code != tc.code || body != tc.body || !strings.HasPrefix(got.errs, tc.line) {
				t.Errorf("exit %d, asked for %q, said %q; want %d, %q, %q", got.code, body, got.errs, tc.code, tc.body, tc.line)
			}
		})
	}
}
