//go:build linux

package demo

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// demoWithoutAgents returns a demo whose only host has a log and no agent, and its output.
func demoWithoutAgents(t *testing.T) (*demo, *strings.Builder) {
	mesh := &Mesh{dir: t.TempDir()}
	mesh.hosts = []*localHost{{name: "h1", dir: mesh.dir, client: client.New(client.Config{})}}
	if err := os.WriteFile(mesh.hosts[0].logPath(), []byte(strings.Repeat("a line of the agent\n", 100)), 0o600); err != nil {
		t.Fatal(err)
	}
	out, plain := new(strings.Builder), func(s string) string { return s }
	return newDemo(mesh, Output{Out: out, Bold: plain, Dim: plain, Good: plain, Bad: plain}), out
}

func TestSlowStepPassesWhileItMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, out := demoWithoutAgents(t)
		err := d.runStep(t.Context(), step{"A slow step", func(ctx context.Context) error {
			for range 3 {
				if !sleep.For(ctx, 4*time.Minute) {
					return ctx.Err()
				}
				d.narrator.printObservation(4*time.Minute, "a result")
			}
			return nil
		}})
		if err != nil || strings.Count(out.String(), "240.00 s") != 3 {
			t.Errorf("%v\n%s", err, out)
		}
	})
}

func TestStalledStepIsNamedWithItsLogFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, out := demoWithoutAgents(t)
		var took time.Duration
		elect := func(ctx context.Context) error {
			defer func(begun time.Time) { took = time.Since(begun) }(time.Now())
			return d.mesh.hosts[0].await(ctx, "elect", func() error { return errors.New("there is no leader") })
		}
		err := d.run(t.Context(), []step{{"An election", elect}, {"A later step", elect}})
		if took != StallTimeout {
			t.Errorf("the step ended after %s", took)
		}
		if want := "\n1  An election\n   ✗ h1: elect: no progress for 5m0s: there is no leader\n" +
			"\n2  Everything is removed\n   ✓ "; !strings.Contains(out.String(), want) {
			t.Errorf("printed %q, which lacks %q", out, want)
		}

		logs, _ := filepath.Glob(filepath.Join(filepath.Dir(d.mesh.dir), "ganglion-demo-*.log"))
		if len(logs) != 1 || err == nil || err.Error() != "demo: step 1 (An election) failed; the logs are in "+logs[0] {
			t.Fatalf("the error is %v, and the logs are %v", err, logs)
		}
		if log, _ := os.ReadFile(logs[0]); strings.Count(string(log), "a line of the agent") != 100 || !strings.Contains(string(log), "there is no leader") {
			t.Errorf("the log file has\n%s", log)
		}
	})
}

func TestPermanentErrorStopsPollingWithoutARetry(t *testing.T) {
	refused, calls := errors.New("refused"), 0
	err := (&localHost{name: "h1"}).await(t.Context(), "apply", func() error { calls++; return finalError{refused} })
	if !errors.Is(err, refused) || calls != 1 {
		t.Errorf("%v after %d calls", err, calls)
	}
}
