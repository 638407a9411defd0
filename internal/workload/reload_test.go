package workload

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func (w *world) wantReload(version string, generation uint64, c ReloadPolicy) {
	w.target = &DesiredState{Version: version, Generation: generation, Policy: testPolicy(), Continues: c}
	w.step(DesiredStateChanged{Target: w.target})
}

// running returns a world whose copy has run as generation 5 for a minute.
func running(t *testing.T) *world {
	w := newWorld(t, half)
	w.want("v1", 5)
	w.run(time.Minute)
	w.notes = nil
	return w
}

func TestReloadKeepsTheProcessAndRechecksItsHealth(t *testing.T) {
	w := running(t)
	w.wantReload("v2", 8, ReloadPolicy{Since: 5, Signal: 8})
	if st := w.s.Status(); st.Ready || st.State != StateRunning || st.Instance.Spec.Generation != 8 || st.Instance.Spec.Version != "v2" {
		t.Fatalf("at once: %+v", st)
	}
	w.run(time.Minute)
	w.wantReload("v3", 9, ReloadPolicy{Since: 5, Signal: 8}) // a secret with on_change = none
	w.run(time.Minute)
	if got := w.kinds(); got != "reloaded ready reloaded ready" || !w.notes[0].Signalled || w.notes[2].Signalled || w.stops != 0 {
		t.Fatalf("%q, %d stops: %+v", got, w.stops, w.notes)
	}
}

func TestChecksWaitForAReloadToTakeEffect(t *testing.T) {
	w := running(t)
	policy := testPolicy()
	policy.Checks = []CheckPolicy{{Name: "login", Every: time.Second, Failures: 1}}
	reloaded := w.now
	w.probe = func(int, time.Duration) Outcome {
		if w.now.Sub(reloaded) < 100*time.Millisecond { // the program still has the old value
			return Passed
		}
		return Failed
	}
	w.step(DesiredStateChanged{Target: &DesiredState{Version: "v2", Generation: 8, Policy: policy, Continues: ReloadPolicy{Since: 5, Signal: 8}}})
	w.run(time.Minute)
	if st := w.s.Status(); w.kinds() != "reloaded unhealthy" || !st.Failed {
		t.Fatalf("%q: %+v", w.kinds(), st)
	}
}

func TestCopyIsRestartedIfItCannotBeReloaded(t *testing.T) {
	for name, c := range map[string]struct {
		since uint64
		err   error
		why   string
	}{
		"the host missed a restart": {6, nil, "replaced by version v2"},
		"the reload fails":          {5, errors.New("no space left"), "its reload failed: no space left"},
	} {
		w := running(t)
		w.reloadErr = c.err
		w.wantReload("v2", 8, ReloadPolicy{Since: c.since})
		if w.kinds() != "stopped started" || !strings.Contains(w.notes[0].Why, c.why) || w.inst.Spec.Generation != 8 {
			t.Errorf("%s: %+v", name, w.notes)
		}
	}
}

// Drivers know a reloaded copy by the generation of its start, and so does PID 1.
func TestReloadedVersionIsKeptAcrossAgentAndProcessRestarts(t *testing.T) {
	w := running(t)
	w.wantReload("v2", 8, ReloadPolicy{Since: 5, Signal: 8})
	for _, remembered := range []bool{true, false} {
		next := newWorld(t, half)
		next.inst = w.inst
		if remembered {
			next.step(SavedStateLoaded{Memory: w.s.StateToSave()})
		}
		next.step(Adopted{Instance: *w.inst})
		next.wantReload("v2", 8, ReloadPolicy{Since: 5, Signal: 8})
		healed := *w.inst
		healed.Pid, healed.Start = 999, 2
		next.step(Exited{Exit: Exit{Known: true, Code: 1, Successor: &healed}})
		st := next.s.Status()
		if (next.count(NoteReloaded) == 0) != remembered || next.stops != 0 || st.Instance.Pid != 999 || st.Instance.Spec.Generation != 8 {
			t.Errorf("remembered %t: %q, %+v", remembered, next.kinds(), st)
		}
	}
}

func TestSecretValuesAreLeftOutOfPrintedSpecsAndTheRecoveredEnv(t *testing.T) {
	spec := Spec{Secrets: []Secret{{Name: "db", Env: "HOME", Value: []byte("hunter2")}, {Name: "key", Value: []byte("hunter3")}}}
	if text := fmt.Sprintf("%v %+v %#v", spec, spec, spec); strings.Contains(text, "104") || strings.Contains(text, "0x68") {
		t.Errorf("printed %s", text)
	}
	env := spec.WithSecretEnviron([]string{"HOME=/root", "MODE=prod"})
	if !slices.Equal(env, []string{"MODE=prod", "HOME=hunter2", SecretNamesVar + "=HOME"}) {
		t.Errorf("environment %q", env)
	}
	if got := DeclaredEnv([]byte(strings.Join(env, "\x00"))); len(got) != 1 || got["MODE"] != "prod" {
		t.Errorf("rebuilt %v", got)
	}
}
