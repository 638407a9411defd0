package reflexer

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// TestEngineSurvivesPanics: a rule makes the engine panic again and again, and an action panics
// too. The reflexes come back with the rules that work, and their limits still count (S14).
func TestEngineSurvivesPanics(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := begin(t, dir, time.Now(), heal("2/1h"))
		defer l.end(t)
		l.doing = func(context.Context, ApprovedAction) error { panic("poison") }
		l.sick(3)
		if got := l.kinds(); !strings.Contains(got, "finished (a bug in ganglion (panic at reflexer/panic_test.go:") {
			t.Errorf("told: %s", got)
		}

		sound := l.rules
		l.SetRules([]*reflexes.Rule{nil})
		time.Sleep(10 * time.Minute)
		if _, ok := l.Explain(t.Context(), ""); ok || l.acted() != 1 {
			t.Errorf("a broken engine answers (%t), or has acted %d times", ok, l.acted())
		}

		l.SetRules(sound)
		l.post(func(*reflexes.Engine, reflexes.Uptime) { panic("once") }) // the rules come back by themselves
		for range 20 {
			time.Sleep(time.Minute)
			l.sick(0)
			time.Sleep(time.Minute)
			l.sick(3)
		}
		if l.acted() != 2 {
			t.Errorf("%d actions, want the limit of 2: %s", l.acted(), l.kinds())
		}
	})
}
