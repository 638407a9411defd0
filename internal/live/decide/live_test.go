package decide

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

var (
	someDigest = "sha256:" + strings.Repeat("1", 64)
	app        = statetest.NewApp
)

func withVolume(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {}} }

func withEnv(value string) func(*intent.App) {
	return func(a *intent.App) { a.Run.Env = map[string]string{"V": value} }
}

// desk is a mesh with the program infra, and a leader that steps once a second.
type desk struct {
	*statetest.World
	obs      state.Observations
	governor *ChangeLimiter
	now      time.Time
	seen     map[uint64]time.Time // when this leader first saw each spent change

	output   intent.Intents
	partial  bool
	approved string
	last     AllowedChanges
}

func newDesk(t testing.TB, limits intent.LiveLimits) *desk {
	d := &desk{World: statetest.NewWorld(t), governor: new(ChangeLimiter), now: time.Unix(1e9, 0), seen: map[uint64]time.Time{}}
	d.Enrol("h1", "h2", "h3")
	up := state.HostObs{Alive: true, Reported: true}
	d.obs = state.Observations{Settled: true, Hosts: map[string]state.HostObs{"h1": up, "h2": up, "h3": up}}
	d.apply(limits)
	return d
}

func (d *desk) apply(limits intent.LiveLimits, adopt ...string) {
	spec := state.ProgramSpec{Set: "infra", Binaries: map[string]string{"amd64": someDigest}, Limits: limits.WithDefaults()}
	d.Must(state.Command{PutProgram: &state.PutProgram{Spec: spec, Adopt: adopt}})
}

func (d *desk) program() state.Program {
	p, _ := d.State.Program("infra")
	return p
}

// step decides once, and reports whether that has changed the set.
func (d *desk) step() bool {
	d.now = d.now.Add(time.Second)
	d.obs.Spent = map[uint64]time.Duration{}
	for _, index := range d.State.RateLimitedChangeIndexes() {
		if d.seen[index].IsZero() {
			d.seen[index] = d.now
		}
		d.obs.Spent[index] = d.now.Sub(d.seen[index])
	}
	if c, ok := RateLimitExpiryCommand(d.program(), d.obs); ok {
		d.Must(state.Command{SetProgram: &c})
	}
	d.last = d.governor.FilterChanges(ChangeRequest{
		State: d.State, Obs: d.obs, Program: d.program(), Intents: d.output.Normalize(), Partial: d.partial,
		HasData: func(app string) bool { return app == "files" }, Approved: d.approved, By: "ann",
	}, d.now)
	if d.approved = ""; d.last.Put != nil {
		d.Must(state.Command{PutIntents: d.last.Put})
		d.governor.RecordCommit(d.last, d.now)
	}
	return d.last.Put != nil
}

// wants makes apps the output for a time.
func (d *desk) wants(span time.Duration, apps ...intent.App) {
	d.output = intent.Intents{Apps: apps}
	for range span / time.Second {
		d.step()
	}
}

func (d *desk) approve() {
	d.approved = d.last.Pending
	d.step()
}

// has checks the counts of the set and the kinds of the holds, as in "db=1 web=2 | approval".
func (d *desk) has(want string) {
	d.T.Helper()
	var words []string
	for _, a := range d.State.DeclarationsInSet("infra").Apps {
		words = append(words, fmt.Sprintf("%s=%d", a.Name, a.Copies()))
	}
	for i, h := range d.last.Holds {
		if i == 0 {
			words = append(words, "|")
		}
		words = append(words, string(h.Kind))
	}
	if got := strings.Join(words, " "); got != want {
		d.T.Fatalf("got %q, want %q; holds: %+v", got, want, d.last.Holds)
	}
}

const moment = 5 * time.Second

func TestAutoscalingScalesUpAtOnceAndDownInSteps(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(time.Second, app("worker", 2))
	d.wants(time.Second, app("worker", 20))
	d.has("worker=2 | pace")
	d.wants(moment, app("worker", 20))
	d.wants(5*time.Minute, app("worker", 2))
	d.has("worker=20 | lowering")
	for _, want := range []string{"worker=10 | lowering", "worker=5 | lowering", "worker=3 | lowering", "worker=2"} {
		d.wants(150*time.Second, app("worker", 2))
		d.has(want)
	}
}

func TestScaleDownUsesTheHighestRecentCount(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(moment, app("worker", 10))
	for range 3 { // a trough does not count, and one peak restarts the wait
		d.wants(4*time.Minute, app("worker", 1))
		d.wants(time.Second, app("worker", 10))
	}
	d.wants(time.Minute, app("worker", 6))
	d.wants(time.Minute, app("worker", 8))
	d.wants(3*time.Minute+moment, app("worker", 1))
	d.has("worker=8 | lowering")
}

func TestDangerousChangesWaitForAnApproval(t *testing.T) {
	singleton := app("web", 1, func(a *intent.App) { a.Count, a.Singleton = nil, true })
	db, web, files := app("db", 2, withVolume), app("web", 6), app("files", 1)
	for name, c := range map[string]struct {
		output []intent.App
		after  string
	}{
		"an app with a volume":  {[]intent.App{web, files}, "files=1 web=6"},
		"an app with files":     {[]intent.App{db, web}, "db=2 web=6"},
		"a copy with a volume":  {[]intent.App{app("db", 1, withVolume), web, files}, "db=1 files=1 web=6"},
		"more than half":        {[]intent.App{db, files}, "db=2 files=1"},
		"a count of 0 for most": {[]intent.App{db, files, app("web", 0)}, "db=2 files=1 web=0"},
		"another kind":          {[]intent.App{db, files, singleton}, "db=2 files=1 web=1"},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(t, intent.LiveLimits{})
			d.wants(moment, db, web, files)
			d.wants(20*time.Minute, c.output...)
			d.has("db=2 files=1 web=6 | approval")
			d.approve()
			d.has(c.after)
		})
	}
}

func TestApprovalCoversOnlyTheReviewedChange(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	a, b, web := app("a", 1, withVolume), app("b", 1, withVolume), app("web", 3)
	d.wants(moment, a, b, web)
	d.wants(moment, b, app("web", 5)) // the rest of the output does not wait
	d.has("a=1 b=1 web=5 | approval")
	d.output.Apps = d.output.Apps[1:]
	d.approve()
	d.has("a=1 b=1 web=5 | approval approval")
}

func TestScaleDownApprovalCoversOnlyTheReviewedCopyCount(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(moment, app("web", 20))
	d.wants(moment, app("web", 18))
	d.output = intentsOf(app("web", 1))
	d.approve()
	d.has("web=20 | lowering")
	d.approve()
	d.has("web=1")
}

func TestLiveProgramRemovesASmallAppAfterADelayAndNeedsNoApproval(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(moment, app("a", 1), app("b", 1))
	d.wants(5*time.Minute, app("a", 1))
	d.has("a=1 b=1 | lowering")
	d.wants(moment, app("a", 1))
	d.has("a=1")

	d.apply(intent.LiveLimits{MaxRemoved: 100, LowerAfter: intent.Second})
	d.wants(3*time.Minute, app("a", 0))
	d.has("a=0")
}

func TestPartialOutputOfALiveProgramDeletesNoDeclaration(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.output = intent.Intents{Apps: []intent.App{app("a", 1), app("b", 4)}, Senses: []intent.Sense{{Name: "s", Files: []string{"/f"}}}}
	d.step()
	d.partial = true
	d.wants(time.Hour, app("a", 2))
	if d.has("a=2 b=4"); len(d.State.Senses()) != 1 {
		t.Error("the sense is gone")
	}
	d.partial = false
	if d.wants(moment, app("a", 2), app("b", 4)); len(d.State.Senses()) != 0 {
		t.Error("the sense is still there")
	}
}

func TestLiveProgramIsBlockedAfterTooManyChanges(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	for n := range 11 {
		d.wants(moment, app("worker", n+1))
	}
	d.has("worker=10 | limit")
	put := buildPutIntents(ChangeRequest{State: d.State, Program: d.program()}, d.output, intent.Diff(d.State.DeclarationsInSet("infra"), d.output), "")
	if why := d.Refuse(topology.RejectConflict, state.Command{PutIntents: put}); !strings.Contains(why, "10 changes") {
		t.Errorf("a voter says: %s", why)
	}
	d.wants(9*time.Minute, app("worker", 11))
	d.has("worker=10 | limit")
	d.wants(2*moment, app("worker", 11))
	d.has("worker=11")
}

func TestLiveProgramWhoseOutputOscillatesIsBlocked(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	for _, v := range strings.Split("ababa", "") {
		d.wants(moment, app("web", 1, withEnv(v)))
	}
	if d.has("web=1 | flips"); d.App("web").Spec.Run.Env["V"] != "b" {
		t.Error("the last good output is not kept")
	}
	d.wants(moment, app("web", 1, withEnv("c")))
	d.has("web=1")
}

// finish records the end of the rollout of web.
func (d *desk) finish(outcome topology.Outcome) {
	r := d.App("web").Rollout
	c := state.SetRollout{App: "web", Rollout: r, Revert: outcome == topology.OutcomeRolledBack}
	if c.Rollout.Reason = "it exits"; !c.Revert {
		c.Rollout.Outcome = outcome
	}
	d.Must(state.Command{SetRollout: &c})
}

func TestRolledBackVersionIsNotTriedAgain(t *testing.T) {
	for name, back := range map[string]func(*desk){
		"by the mesh": func(d *desk) { d.finish(topology.OutcomeRolledBack) },
		"by a user": func(d *desk) {
			d.finish(topology.OutcomeDone)
			d.Must(state.Command{Rollback: &state.Rollback{App: "web"}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(t, intent.LiveLimits{})
			d.wants(moment, app("web", 1, withEnv("good")))
			d.finish(topology.OutcomeDone)
			d.wants(moment, app("web", 1, withEnv("bad")))
			back(d)
			d.wants(time.Hour, app("web", 3, withEnv("bad")))
			if d.has("web=3 | rolled_back"); d.App("web").Spec.Run.Env["V"] != "good" {
				t.Fatal("the version was tried again")
			}
			d.apply(intent.LiveLimits{})
			if d.step(); d.App("web").Spec.Run.Env["V"] != "bad" {
				t.Error("a new apply does not try it again")
			}
		})
	}
}

func TestHaltedRolloutIsNotRetried(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(moment, app("web", 1))
	d.finish(topology.OutcomeHeld)
	d.wants(moment, app("web", 1), app("other", 1))
	d.wants(moment, app("web", 2), app("other", 1))
	if d.has("other=1 web=1 | rolled_back"); d.App("web").Rollout.Outcome != topology.OutcomeHeld {
		t.Error("the rollout has begun again")
	}
}

func TestFreezeAndMassFailureBlockChanges(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(moment, app("a", 1), app("b", 1))
	d.obs.Freeze.All = true
	d.wants(moment, app("a", 2), app("b", 2))
	d.has("a=1 b=1 | frozen")
	d.obs.Freeze = state.Freeze{Apps: []string{"a"}}
	d.wants(moment, app("a", 2), app("b", 2))
	d.has("a=1 b=2 | frozen")
	d.obs.Freeze, d.obs.Hosts["h2"], d.obs.Hosts["h3"] = state.Freeze{}, state.HostObs{}, state.HostObs{}
	d.wants(moment, app("a", 2), app("b", 2))
	d.has("a=1 b=2 | gate")
}

func TestLiveProgramCannotTakeOverAppsThatItDoesNotOwn(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.Put(app("free", 1))
	d.Must(state.Command{PutIntents: &state.PutIntents{Intents: intentsOf(app("taken", 1)), Set: "other"}})
	d.wants(moment, app("free", 2))
	d.has("| failed")
	d.apply(intent.LiveLimits{}, "free", "taken")
	d.wants(moment, app("free", 2))
	d.wants(moment, app("free", 3), app("taken", 2))
	d.has("free=2 | failed")
}

func TestLiveProgramOutputBasedOnAnOutdatedStateIsRefused(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	in := ChangeRequest{State: d.State, Obs: d.obs, Program: d.program(), Intents: intentsOf(app("old", 1))}
	stale := state.Command{PutIntents: new(ChangeLimiter).FilterChanges(in, d.now).Put}
	d.wants(moment, app("new", 1))
	d.Refuse(topology.RejectConflict, stale)
}

func TestLiveProgramChangeKeepsTheSecretVersionsThatAnAppUses(t *testing.T) {
	spec := app("web", 1, func(a *intent.App) { a.Secrets = map[string]intent.Secret{"old": {Version: 5}, "new": {Version: 3}} })
	stored := app("web", 1, func(a *intent.App) { a.Secrets = map[string]intent.Secret{"old": {Version: 4}} })
	if got := withStoredSecretVersions(spec, stored).Secrets; got["old"].Version != 4 || got["new"].Version != 3 || spec.Secrets["old"].Version != 5 {
		t.Errorf("got %v", got)
	}
}

func TestDecisionHistoryOfALiveProgramIsBounded(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{Changes: 150})
	for n := range 30 {
		d.wants(moment, app("worker", n+1))
	}
	list := d.program().Decisions
	if len(list) != state.MaxDecisions || list[len(list)-1].Changes[0].String() != "raised the count to 30" {
		t.Errorf("got %+v", list)
	}
	var many []intent.App
	for n := range state.MaxLiveChanges + 7 {
		many = append(many, app(fmt.Sprint("a", n), 1))
	}
	d.wants(moment, slices.Concat(d.output.Apps, many)...)
	if last := d.program().Decisions[state.MaxDecisions-1]; last.More != 7 {
		t.Errorf("%d changes and %d more", len(last.Changes), last.More)
	}
}

func TestSnapshotRestoreReplacesTheLivePrograms(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{Changes: 3})
	d.wants(moment, app("worker", 1))
	saved := d.State.ToRestoreCommand()
	d.Must(state.Command{SetProgram: &state.SetProgram{Set: "infra", Op: state.ProgramDelete}})
	without := d.State.ToRestoreCommand()
	if changes := state.RestoreChanges(d.State, saved); len(changes) != 1 || changes[0].Kind != intent.ChangeLive || changes[0].Op != intent.OpAdd {
		t.Errorf("the restore would change %+v", changes)
	}
	d.Refuse(topology.RejectInvalid, state.Command{Restore: &state.Restore{
		MeshID: saved.MeshID, Programs: []state.Program{{ProgramSpec: state.ProgramSpec{Set: "infra", Binaries: saved.Programs[0].Binaries}}},
	}})
	d.Must(state.Command{Restore: &saved})
	if d.wants(moment, app("worker", 2)); d.program().Limits.Changes != 3 || len(d.State.AlwaysRetainedPackages()) != 1 {
		t.Errorf("got %+v", d.program())
	}
	if d.Must(state.Command{Restore: &without}); len(d.State.Programs()) != 0 {
		t.Error("a program outlives the restore of a snapshot without it")
	}
}

func TestLiveProgramMustBeSignedIfSignaturesAreRequired(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.Must(state.Command{SetSigning: &state.SetSigning{Trust: &state.SigningKey{Name: "ci", Key: "key"}}})
	d.Must(state.Command{SetSigning: &state.SetSigning{Require: new(true)}})
	d.Refuse(topology.RejectConflict, state.Command{PutProgram: &state.PutProgram{Spec: d.program().ProgramSpec}})
	d.Must(state.Command{PutSignature: &state.PutSignature{Digest: someDigest, Key: "key", Text: "signature"}})
	d.apply(intent.LiveLimits{})
}

func TestScaleFromZeroSkipsTheRateLimit(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(time.Second, app("web", 0))
	d.wants(time.Second, app("web", 1))
	d.has("web=1")
}

func TestBlockedLiveProgramChangeNamesTheLimitToRaise(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(moment, app("wiki", 1, withVolume))
	for limits, want := range map[intent.LiveLimits]string{
		{}:                       "with LowerWithVolumes: true, MaxRemoved: 100",
		{MaxRemoved: 100}:        "with LowerWithVolumes: true",
		{LowerWithVolumes: true}: "with MaxRemoved: 100",
	} {
		d.apply(limits)
		d.wants(6*time.Minute, app("wiki", 0, withVolume))
		if d.has("wiki=1 | approval"); !strings.HasSuffix(d.last.Holds[0].Why, want) {
			t.Errorf("%+v: %s", limits, d.last.Holds[0].Why)
		}
	}
	d.apply(intent.LiveLimits{MaxRemoved: 100, LowerWithVolumes: true})
	d.wants(moment, app("wiki", 0, withVolume))
	d.has("wiki=0")
	d.wants(6 * time.Minute) // no limit allows a removal
	d.has("wiki=0 | approval")
}

func TestRemovingDataOnALostHostCannotBeApproved(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.wants(moment, app("old", 1, withVolume), app("till", 1, withVolume))
	d.Must(state.Command{Place: &state.UpdatePlacements{Put: []state.Placement{{App: "till", Host: "h2", Version: d.App("till").Version}}}})
	d.obs.Hosts["h2"] = state.HostObs{}
	d.wants(moment)
	d.has("old=1 till=1 | approval lost_host")
	d.approve()
	if d.has("till=1 | lost_host"); d.last.Pending != "" {
		t.Error("an approval is offered")
	}
	h2, _ := d.State.Host("h2")
	d.Must(state.Command{RemoveHost: &state.RemoveHost{Name: "h2", ID: h2.ID}})
	d.wants(moment)
	d.has("till=1 | approval")
}

func TestLiveProgramCannotDeclareARuleWithLocalRepairSet(t *testing.T) {
	d := newDesk(t, intent.LiveLimits{})
	d.output = intent.Intents{Reflexes: []intent.Reflex{{
		Name: "fix", When: "host.name == 'h1'", Act: []intent.Action{{Op: "run", Target: "/bin/true"}}, LocalRepair: true,
	}}}
	if d.step() || len(d.last.Holds) != 1 || !strings.Contains(d.last.Holds[0].Why, "local_repair") {
		t.Errorf("the program has %+v", d.last)
	}
}
