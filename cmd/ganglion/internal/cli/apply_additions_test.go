package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/virtual"
)

func TestOnlyATerminalGetsTheSummaryOfANewApp(t *testing.T) {
	virtual.Run(t, virtual.Config{Hosts: 1, Seed: 1, Uncounted: true}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		for _, tc := range []struct {
			app       string
			terminal  bool
			flags     []string
			hasFields bool
		}{
			{app: "summary", terminal: true},
			{app: "verbose", terminal: true, flags: []string{"--verbose"}, hasFields: true},
			{app: "script", hasFields: true},
		} {
			var out, errs bytes.Buffer
			c := &cli{
				in: strings.NewReader(declared(t, virtual.App(tc.app, 1), "1")), out: &out, errs: &errs, outIsTerminal: tc.terminal,
				env: func(string) (string, bool) { return "", false }, agent: m.Up()[0].Client,
			}
			if code := c.run(t.Context(), append([]string{"apply", "-"}, tc.flags...)); code != 0 {
				t.Fatalf("%s: exit %d: %s", tc.app, code, &errs)
			}

			hasFields, hasSummary := strings.Contains(out.String(), "run.command"), strings.Contains(out.String(), ": 1 copy of ")
			if hasFields != tc.hasFields || hasSummary == tc.hasFields {
				t.Errorf("%s: apply printed:\n%s", tc.app, &out)
			}
		}
	})
}
