package client

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Apply waits for the end of a one-shot, and for a schedule to be taken up.
func TestApplyWaitsForOneShotAndScheduledJobs(t *testing.T) {
	for _, tc := range []struct {
		kind  string
		state topology.AppState
		done  bool
		fail  string
	}{
		{intent.KindOnce, topology.AppPending, false, ""},
		{intent.KindOnce, topology.AppRolling, false, ""},
		{intent.KindOnce, topology.AppSteady, true, ""},
		{intent.KindOnce, topology.AppDegraded, false, "job has failed: exit 3"},
		{intent.KindSchedule, topology.AppPending, false, ""},
		{intent.KindSchedule, topology.AppSteady, true, ""},
		{intent.KindSchedule, topology.AppDegraded, true, ""}, // of its last run, perhaps of another version
		{intent.KindSchedule, topology.AppStopped, false, "job is stopped"},
	} {
		st := topology.AppStatus{App: "job", Kind: tc.kind, Version: "v1", State: tc.state, Why: "exit 3"}
		v := judgeAppRollout("v1", st)
		if v.done != tc.done || (v.fail == nil) != (tc.fail == "") || v.fail != nil && !strings.Contains(v.fail.Error(), tc.fail) {
			t.Errorf("%s %s: %+v", tc.kind, tc.state, v)
		}
	}
}

// The copy of a one-shot is reported as failed before the leader records the end of its run.
func TestFailedJobMessageIsConsistent(t *testing.T) {
	st := topology.AppStatus{App: "job", Kind: intent.KindOnce, Version: "v1", State: topology.AppRolling}
	st.Copies = []topology.CopyStatus{{ID: "job/0", Host: "h1", Version: "v1", State: topology.CopyFailed, Why: "exit 3"}}
	if v := judgeAppRollout("v1", st); v.fail == nil || !strings.Contains(v.fail.Error(), "job has failed: job/0 on h1: exit 3") {
		t.Errorf("%+v", v)
	}
}

func TestRestartOfAJobWaitsForItsOutcome(t *testing.T) {
	for _, tc := range []struct {
		kind  string
		state topology.AppState
		done  bool
		fails bool
	}{
		{intent.KindOnce, topology.AppPending, false, false},
		{intent.KindOnce, topology.AppRolling, false, false},
		{intent.KindOnce, topology.AppSteady, true, false},
		{intent.KindOnce, topology.AppDegraded, false, true},
		{intent.KindSchedule, topology.AppSteady, false, false}, // its run has yet to end
		{intent.KindSchedule, topology.AppPending, false, false},
	} {
		for _, copy := range []string{"", "job/0"} { // a job has one copy
			st := topology.AppStatus{App: "job", Kind: tc.kind, Version: "v1", State: tc.state, Why: "exit 3"}
			if v := (controlAction{verb: Restart, app: "job", copy: copy}).judgeCompletion(t.Context(),
				[]topology.AppStatus{st}); v.done != tc.done || (v.fail != nil) != tc.fails {
				t.Errorf("%s %s: %+v", tc.kind, tc.state, v)
			}
		}
	}
}

func TestProgressNamesEachFetchingHost(t *testing.T) {
	st := topology.AppStatus{App: "web", Version: "v2", State: topology.AppRolling, Copies: []topology.CopyStatus{
		{ID: "web/0", Host: "h1", Version: "v2", State: topology.CopyFetching, Why: "unpacking image"},
		{ID: "web/1", Host: "h2", Version: "v1", State: topology.CopyRunning, Ready: true, Why: "version v2 waits: fetching image"},
		{ID: "web/2", Host: "h3", Version: "v1", State: topology.CopyRunning, Ready: true},
	}}
	details := func() string { return judgeRollout(map[string]string{"web": "v2"}, []AppStatus{st}).details }
	if got, want := details(), "\n  web/0 on h1: unpacking image\n  web/1 on h2: version v2 waits: fetching image"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for range 20 {
		st.Copies = append(st.Copies, st.Copies[0])
	}
	if got := details(); strings.Count(got, "\n") != maxDetailLines || !strings.HasSuffix(got, "\n  and 15 more") {
		t.Errorf("%q", got)
	}
}

// A copy that has failed for good ends the wait, unless a rollout may still replace it.
func TestStartFailsIfOneOfSeveralCopiesCannotRun(t *testing.T) {
	for _, tc := range []struct {
		verb  Verb
		copy  string
		state topology.AppState
		fails bool
	}{
		{Start, "", topology.AppDegraded, true},
		{Start, "", topology.AppPending, true},
		{Start, "", topology.AppRolling, false},
		{Restart, "", topology.AppPending, false},
		{Restart, "", topology.AppRolling, false},
		{Start, "db/1", topology.AppRolling, true},
		{Start, "db/0", topology.AppDegraded, false},
	} {
		st := topology.AppStatus{App: "db", Version: "v1", State: tc.state, Copies: []topology.CopyStatus{
			{ID: "db/0", Host: "h1", Version: "v1", State: topology.CopyRunning, Ready: true},
			{ID: "db/1", Host: "h2", Version: "v1", State: topology.CopyFailed, Why: "its volume is missing"},
		}}
		v := controlAction{verb: tc.verb, app: "db", copy: tc.copy}.judgeCompletion(t.Context(), []AppStatus{st})
		failed := v.done && v.shortfall != nil && strings.Contains(v.shortfall.Error(), "db cannot run: db/1 on h2")
		if failed != tc.fails {
			t.Errorf("%s %q while the app is %s: %+v", tc.verb, tc.copy, tc.state, v)
		}
	}
}
