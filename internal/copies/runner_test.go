package copies

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// A probe result of an earlier instance does not count against the running one.
func TestProbeResultsOfAnEarlierProcessAreIgnored(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		r.set(assign("web", 0, 1, check(intent.Check{Type: intent.CheckExec, Command: []string{"environ"}, Every: intent.Hour, Failures: 1, Grace: intent.Second})))
		pass(2 * time.Second)
		r.m.mu.Lock()
		run := r.m.runners[web]
		r.m.mu.Unlock()
		earlier, cancel := context.WithCancel(context.Background())
		defer cancel()
		run.checks.results <- probeResult{instanceCtx: earlier, result: workload.Probed{Outcome: workload.Failed, Why: "refused"}}
		synctest.Wait()
		if rep := r.report(web); !rep.Ready || rep.Restarts != 0 {
			t.Errorf("%+v", rep)
		}
	})
}

// A copy that is placed again in the moment its runner ends is not forgotten.
func TestCopyRunnerDoesNotExitWhileItHasAnUnreadAssignment(t *testing.T) {
	m, err := New(newRig(t).cfg)
	if err != nil {
		t.Fatal(err)
	}
	web := copyOf("web", 0)
	run := m.newRunner(web, nil, nil)
	m.runners[web] = run
	o := newCopyAssignment(&m.cfg, assign("web", 0, 1))
	run.inbox.post(assignmentUpdate{assignment: &o})
	if m.retireRunner(run) || m.runners[web] == nil {
		t.Fatal("retired with an order unread")
	}
	run.inbox.post(assignmentUpdate{})
	if !m.retireRunner(run) || m.runners[web] != nil {
		t.Fatal("did not retire although nothing is wanted")
	}
}

// A newer order replaces an unread one, but a requested restart is kept.
func TestNewAssignmentKeepsAPendingRestartRequest(t *testing.T) {
	m, err := New(newRig(t).cfg)
	if err != nil {
		t.Fatal(err)
	}
	run := m.newRunner(copyOf("web", 0), nil, nil)
	a, b := newCopyAssignment(&m.cfg, assign("web", 0, 1)), newCopyAssignment(&m.cfg, assign("web", 0, 2))
	run.inbox.post(assignmentUpdate{assignment: &a, restart: true})
	run.inbox.post(assignmentUpdate{assignment: &b})
	if run.inbox.unread.assignment != &b || !run.inbox.unread.restart {
		t.Fatalf("%+v", run.inbox.unread)
	}
}

func TestConfigIsValidated(t *testing.T) {
	for name, edit := range map[string]func(*Config){
		"driver": func(c *Config) { c.Driver = nil }, "emit": func(c *Config) { c.Emit = nil },
		"dir": func(c *Config) { c.Dir = "" }, "stable": func(c *Config) { c.Stable = -1 },
	} {
		cfg := newRig(t).cfg
		edit(&cfg)
		if _, err := New(cfg); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
