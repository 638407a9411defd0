//go:build linux

package systemd

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func journalOf(args ...string) string {
	out, _ := exec.Command("journalctl", append([]string{"--output=cat", "--no-pager"}, args...)...).Output()
	return string(out)
}

// While no agent runs, PID 1 restarts the copy and the collector, also after it has executed itself
// anew. The output of all starts is in the files, and in the journal by unit and by app.
func TestOutputIsStillCollectedWhileNoAgentRuns(t *testing.T) {
	needSystemd(t)
	d := fresh(t, dataDir(t))
	s := specOf("journaled", 1, sh(`echo out >/dev/stdout; printf 'no newline' >/dev/stderr; exec sleep 1000`))
	s.SelfHeal = true
	unit := start(t, d, s, 1).(*handle).unit
	stdout(t, d, s.ID, 1)
	collectors := collectorPrefix + d.tag + "*"
	inJournal := func(starts int) {
		t.Helper()
		waittest.Until(t, "the journal has the output", func() bool {
			text := journalOf("--unit", unit)
			return strings.Count(text, "out\n") == starts && strings.Count(text, "no newline\n") == starts
		})
	}
	inJournal(1)
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	for i, before := range [][]string{{"daemon-reload"}, {"daemon-reexec"}, {"kill", "--signal=KILL", collectors}} {
		if out, err := exec.Command("systemctl", before...).CombinedOutput(); err != nil {
			t.Fatalf("systemctl %v: %v: %s", before, err, out)
		}
		waittest.Until(t, "the copy is killed", func() bool {
			return exec.Command("systemctl", "kill", "--signal=KILL", unit).Run() == nil
		})
		if got := stdout(t, d, s.ID, i+2); got != strings.Repeat("out\n", i+2) {
			t.Errorf("after %v: output %q", before, got)
		}
		inJournal(i + 2)
	}
	if got := journalOf("--identifier=journaled", "GANGLION_COPY=1", "GANGLION_STREAM=stdout"); got != strings.Repeat("out\n", 4) {
		t.Errorf("by app, copy and stream: %q", got)
	}
	endAll(t, d.cfg.Dir)
	waittest.Until(t, "the collector ends after the last copy", func() bool {
		out, err := exec.Command("systemctl", "list-units", "--all", "--no-legend", collectors).Output()
		return err == nil && len(out) == 0
	})
}
