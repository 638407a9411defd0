package reflexer

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

const day = 24 * time.Hour

// failOnce makes the copy fail for ten seconds, and reports whether a rule has acted on it.
func (l *life) failOnce() bool {
	before := l.acted()
	l.sick(3)
	time.Sleep(time.Second)
	l.sick(0)
	time.Sleep(9 * time.Second)
	return l.acted() > before
}

// reboot ends the agent, and starts one in a new boot. A power cut leaves the files as they are while the agent runs.
func (l *life) reboot(t *testing.T, powerCut bool, rules ...intent.Reflex) *life {
	t.Helper()
	synctest.Wait()
	dir := l.cfg.Dir
	if powerCut {
		dir = t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(l.cfg.Dir)); err != nil {
			t.Fatal(err)
		}
	}
	l.end(t)
	return begin(t, dir, time.Now(), rules...)
}

// forEachBoot runs a test in virtual time, with an orderly reboot and with a power cut.
func forEachBoot(t *testing.T, test func(t *testing.T, powerCut bool)) {
	for name, powerCut := range map[string]bool{"reboot": false, "power cut": true} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, powerCut) }) })
	}
}

// Three weeks of repairs exceed the rule's limit and the host's. None of them counts after a boot.
func TestActionsOfPastWeeksDoNotCountAfterABoot(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for limit, every := range map[string]time.Duration{"6/1h": day, "1/20h": 7 * day} {
		t.Run(limit, func(t *testing.T) {
			forEachBoot(t, func(t *testing.T, powerCut bool) {
				l := begin(t, t.TempDir(), time.Now(), heal(limit))
				defer func() { l.end(t) }()
				for i := range int(21 * day / every) {
					if !l.failOnce() {
						t.Fatalf("no repair number %d: %s", i, l.last())
					}
					time.Sleep(every)
				}

				l = l.reboot(t, powerCut, heal(limit))
				if !l.failOnce() {
					t.Errorf("no repair after the boot: %s", l.last())
				}
			})
		})
	}
}

// A host that boots every ten minutes acts no more often than its limit allows, and still gets the limit back.
func TestLimitHoldsAndAgesInARebootLoop(t *testing.T) {
	forEachBoot(t, func(t *testing.T, powerCut bool) {
		l := begin(t, t.TempDir(), time.Now(), heal("1/1h"))
		defer func() { l.end(t) }()
		var acted []time.Time
		for range 20 {
			if now := time.Now(); l.failOnce() {
				acted = append(acted, now)
			}
			time.Sleep(10 * time.Minute)
			l = l.reboot(t, powerCut, heal("1/1h"))
		}

		if len(acted) < 3 {
			t.Errorf("%d actions in over three hours", len(acted))
		}
		for i := 1; i < len(acted); i++ {
			if gap := acted[i].Sub(acted[i-1]); gap < time.Hour {
				t.Errorf("two actions within %s", gap)
			}
		}
	})
}

func TestMuteKeepsItsRemainingTimeAcrossABoot(t *testing.T) {
	forEachBoot(t, func(t *testing.T, powerCut bool) {
		l := begin(t, t.TempDir(), time.Now(), heal("6/1h"))
		defer func() { l.end(t) }()
		l.Mute("heal", reflexes.Target{}, 8*time.Hour, false)
		time.Sleep(7 * time.Hour)

		l = l.reboot(t, powerCut, heal("6/1h"))
		time.Sleep(59 * time.Minute)
		if l.failOnce() {
			t.Error("the boot has shortened the mute")
		}
		time.Sleep(8 * time.Minute)
		if !l.failOnce() {
			t.Errorf("the boot has prolonged the mute: %s", l.last())
		}
	})
}

// Release 0.6 last wrote its snapshot just after the last action, and kept actions of any age.
func TestSnapshotOfRelease06Ages(t *testing.T) {
	for name, tc := range map[string]struct {
		limit           string
		upgradeThenBoot bool
	}{
		"upgrade with a boot":      {limit: "6/1h"},
		"upgrade, and a power cut": {limit: "1/20h", upgradeThenBoot: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir, old := t.TempDir(), &life{begun: time.Now()}
				times := fmt.Sprint(int64(day))
				for i := 2; i <= 20; i++ {
					times += fmt.Sprint(",", int64(i)*int64(day))
				}
				compiler, err := reflexes.NewCompiler()
				if err != nil {
					t.Fatal(err)
				}
				rule, err := compiler.Compile(heal(tc.limit), "web")
				if err != nil {
					t.Fatal(err)
				}
				boot, _ := old.clock()
				state := fmt.Sprintf(`{"format":1,"boot":%q,"at":%d,"acts":20,"host":[%s],"rules":[{"name":%q,"hash":%q,"spent":[%[3]s]}]}`,
					boot, 20*day+time.Minute, times, rule.Name, rule.Hash)
				if err := os.WriteFile(filepath.Join(dir, stateFile), []byte(state), 0o600); err != nil {
					t.Fatal(err)
				}
				time.Sleep(22 * day)

				var l *life
				if tc.upgradeThenBoot {
					l = begin(t, dir, old.begun, heal(tc.limit))
					time.Sleep(time.Minute)
					l = l.reboot(t, true, heal(tc.limit))
				} else {
					l = begin(t, dir, time.Now(), heal(tc.limit))
				}
				defer l.end(t)
				if !l.failOnce() {
					t.Errorf("no repair after the boot: %s", l.last())
				}
			})
		})
	}
}
