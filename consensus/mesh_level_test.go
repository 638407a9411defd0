package consensus

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// releases returns two releases. The older one lacks a field and halts on an entry with that
// field, as its codec would.
func releases() [2]state.SupportedFeatures {
	added := []state.Feature{{Level: 1, Fields: []string{"state.PutToken.Role"}}}
	return [2]state.SupportedFeatures{{Level: 0, Features: added}, {Level: 1, Features: added}}
}

// Voters are upgraded one by one, the founder first or last. Meanwhile, entries that some
// voter cannot read are refused, and other writes succeed.
func TestVotersOfTwoReleasesInteroperate(t *testing.T) {
	for _, order := range [][]string{{"h1", "h2", "h3"}, {"h3", "h2", "h1"}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			later := map[string]int{}
			r.alter = func(host string, n *Node) { n.machine.release = releases()[later[host]] }
			r.mesh(3)
			for i, name := range order {
				if err := r.hosts[name].end(); err != nil {
					t.Fatal(err)
				}
				later[name] = 1
				r.start(name)
				for _, h := range []string{"h1", "h2", "h3"} {
					r.lead(h)
					r.tendUntil(30*time.Second, "tended", func(p VoterPlan) bool { return p.Step.Kind == StepNone && p.Voters == 3 })
					token := state.Command{PutToken: &state.PutToken{ID: name + h}}
					if _, err := r.hosts[h].node.Apply(t.Context(), token); err != nil {
						t.Fatalf("%s leads, %v are upgraded: %v", h, order[:i+1], err)
					}
					if level := r.hosts[h].node.State().FeatureLevel(); level != 0 && h == "h1" {
						t.Fatalf("%v are upgraded, and the mesh is at level %d although nobody needs that", order[:i+1], level)
					}
					err := put(t.Context(), r.hosts[h].node, "new", "field")
					if above := errors.As(err, new(*state.FeatureTooNewError)); above != (i < 2) {
						t.Fatalf("%s leads, %v are upgraded, the new field: %v", h, order[:i+1], err)
					}
				}
			}
			for _, h := range r.hosts {
				eventually(t, 5*time.Second, "everyone has it", func() bool { return get(h.node, "new") == "field" })
			}
			r.start("h4") // of the older release
			time.Sleep(time.Minute)
			if p := r.tendUntil(time.Minute, "a plan", func(VoterPlan) bool { return true }); slices.Contains(p.Start, "h4") || !slices.Contains(p.Stop, "h4") {
				t.Errorf("a server that could not read the log is wanted: %+v", p)
			}
		})
	}
}

// Voters can go back to the earlier release for one day, unless a new feature is used.
func TestRaftFeatureLevelRisesAfterAllVotersHaveSupportedItForADay(t *testing.T) {
	var l levelTracker
	if _, noted := l.levelInTerm(1); !noted.IsZero() {
		t.Error("a leader knows levels before it has looked")
	}
	now := time.Now()
	for _, c := range []struct {
		term  uint64
		all   uint
		after time.Duration
		want  bool
	}{
		{1, 0, 0, false}, {1, 1, 48 * time.Hour, false}, {1, 1, levelStableFor - time.Second, false}, {1, 1, time.Second, true},
		{1, 0, time.Hour, false}, {1, 1, time.Hour, false}, // a voter has gone back and forth
		{2, 1, levelStableFor, false}, {2, 1, levelStableFor, true},
	} {
		now = now.Add(c.after)
		if got := l.recordCommonLevel(c.term, c.all, nil, now); got != c.want {
			t.Errorf("term %d, level %d, %s later: rested %v", c.term, c.all, c.after, got)
		}
		if all, noted := l.levelInTerm(c.term); !noted.Equal(now) || all != c.all {
			t.Errorf("term %d: level %d, noted at %v", c.term, all, noted)
		}
	}
}

// lead makes the server of a host the leader.
func (r *rig) lead(name string) {
	r.t.Helper()
	to := r.hosts[name].node
	eventually(r.t, time.Minute, name+" leads", func() bool {
		from := r.leader()
		if from.name == name {
			return true
		}
		ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Second)
		defer cancel()
		return from.node.transferLeadershipTo(ctx, to.ServerID()) == nil && r.leader().name == name
	})
}

// A new mesh tends its voters before it has a roster. That says nothing about their levels.
func TestMeshLevelIsUnknownBeforeHostsAreKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.alter = func(_ string, n *Node) { n.machine.release = releases()[1] }
		r.mesh(1)
		n := r.hosts["h1"].node
		if _, err := n.ReconcileVoters(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		written := make(chan error, 1)
		go func() { written <- put(t.Context(), n, "new", "field") }()
		synctest.Wait()
		r.tendUntil(time.Second, "a plan", func(VoterPlan) bool { return true })
		if err := <-written; err != nil {
			t.Error(err)
		}
	})
}

// A request can arrive before the leader has heard of the last voter's upgrade.
func TestFeatureLevelCheckWaitsToHearOfAVotersUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.alter = func(_ string, n *Node) { n.machine.release = releases()[1] }
		r.mesh(3)
		r.lead("h1")
		n, cmd := r.hosts["h1"].node, state.Command{PutToken: &state.PutToken{ID: "new", Role: "field"}}
		hear := func(level uint) {
			r.hosts["h3"].level = level
			r.tendUntil(time.Second, "a plan", func(VoterPlan) bool { return true })
		}
		check := func(meanwhile func()) error {
			hear(0)
			checked := make(chan error)
			go func() { checked <- n.RequireFeatureLevel(t.Context(), cmd) }()
			time.Sleep(time.Second)
			hear(0)
			time.Sleep(4 * time.Second) // the leader of a large mesh tends its voters so rarely
			meanwhile()
			return <-checked
		}
		if err := check(func() { hear(0) }); !errors.As(err, new(*state.FeatureTooNewError)) {
			t.Errorf("without an upgrade: %v", err)
		}
		begun := time.Now()
		if _, err := n.Apply(t.Context(), cmd); err == nil || time.Since(begun) > 0 {
			t.Errorf("Apply holds the leader's loop for %s: %v", time.Since(begun), err)
		}
		if err := check(func() { r.lead("h2") }); !errors.As(err, new(*NotLeaderError)) {
			t.Errorf("at a former leader: %v", err)
		}
		r.lead("h1")
		if err := check(func() { hear(1) }); err != nil {
			t.Errorf("after the upgrade: %v", err)
		}
	})
}

// A command with features of two levels needs the higher one.
func TestRaftCommandIsRefusedUnlessAllVotersSupportItsNewestField(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.alter = func(_ string, n *Node) {
			n.machine.release = state.SupportedFeatures{Level: 2, Features: []state.Feature{
				{Level: 1, Fields: []string{"state.PutToken.ID"}}, {Level: 2, Fields: []string{"state.PutToken.Role"}},
			}}
		}
		r.mesh(3)
		r.hosts["h3"].level = 1
		r.tendUntil(time.Second, "a plan", func(VoterPlan) bool { return true })
		n := r.leader().node
		if err := put(t.Context(), n, "new", "field"); !errors.As(err, new(*state.FeatureTooNewError)) || n.State().FeatureLevel() != 0 {
			t.Errorf("the mesh is at level %d: %v", n.State().FeatureLevel(), err)
		}

		for role, tooNew := range map[string]bool{"field": true, "": false} {
			err := n.CheckFeatureLevel(t.Context(), state.Command{PutToken: &state.PutToken{ID: "new", Role: role}})
			if (err != nil) != tooNew || n.State().FeatureLevel() != 0 {
				t.Errorf("after the check of role %q, the mesh is at level %d: %v", role, n.State().FeatureLevel(), err)
			}
		}
	})
}
