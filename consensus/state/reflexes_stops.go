package state

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// RuleStop marks a copy that a reflex has stopped. The copy stays stopped on any host while it has that version.
type RuleStop struct {
	Rule    string `json:"rule"`
	Version string `json:"version"`
}

// RecordRuleStop is the command that stores what a host has done without the leader: a reflex has stopped a copy, or a user
// has started that copy again with --local. The copy keeps its generation, because the host has acted already.
type RecordRuleStop struct {
	App        string `json:"app"`
	N          int    `json:"n"`
	Generation uint64 `json:"generation"`     // the command does nothing if the copy has another generation
	Rule       string `json:"rule,omitempty"` // empty if the copy was started again
}

// StoppedByRule returns the reflex that keeps a copy stopped, or "".
func (a App) StoppedByRule(p Placement) string {
	if stop := a.RuleStops[p.N]; stop.Version == p.Version {
		return stop.Rule
	}
	return ""
}

// ruleStopForHost returns Assignment.StoppedBy. It is empty if the copy must stay stopped for another reason too.
func (s *State) ruleStopForHost(a App, p Placement) string {
	rule := a.StoppedByRule(p)
	if rule == "" {
		return ""
	}
	a.RuleStops = nil
	if _, moves := s.Transfer(p.Key()); moves || a.WantsCopyStopped(p) {
		return ""
	}
	return rule
}

func (ed *appEditor) recordRuleStop(c RecordRuleStop) *topology.Rejected {
	key := topology.CopyKey{App: c.App, N: c.N}
	if c.N < 0 || c.N >= intent.MaxCopies || len(c.Rule) > MaxReason {
		return reject(topology.RejectInvalid, "record the stop of copy %s: its number or the name of the reflex is out of bounds", key)
	}
	p, placed := ed.state.Placement(key)
	if !placed || p.Generation != c.Generation {
		return nil
	}

	if c.Rule == "" {
		ed.tx.clearRuleStop(key)
	} else {
		next, _ := ed.state.App(c.App)
		stops := map[int]RuleStop{}
		maps.Copy(stops, next.RuleStops)
		stops[c.N], next.RuleStops = RuleStop{Rule: c.Rule, Version: p.Version}, stops
		ed.tx.setApp(next)
	}

	app, _ := ed.state.App(c.App)
	p.Stopped = app.WantsCopyStopped(p)
	ed.tx.storePlacement(p)
	return nil
}

// clearRuleStop removes a copy from App.RuleStops. It leaves the placement as it is.
func (t *txn) clearRuleStop(key topology.CopyKey) {
	e, ok := t.state.apps.Get([]byte(key.App))
	if !ok || e.RuleStops[key.N] == (RuleStop{}) {
		return
	}
	next := e.App
	next.RuleStops = maps.Clone(next.RuleStops)
	if delete(next.RuleStops, key.N); len(next.RuleStops) == 0 {
		next.RuleStops = nil
	}
	t.setApp(next)
}

// overrideRuleStops lets a user's start, stop or restart replace what reflexes have decided about copy n, or about all copies
// if n is nil. The new generation also ends the stop that the host has stored.
func (t *txn) overrideRuleStops(name string, n *int) {
	app, _ := t.state.App(name)
	for _, stopped := range slices.Sorted(maps.Keys(app.RuleStops)) {
		if n != nil && *n != stopped {
			continue
		}
		key := topology.CopyKey{App: name, N: stopped}
		t.clearRuleStop(key)
		if p, placed := t.state.Placement(key); placed {
			p.Ended = nil
			t.putPlacement(p)
		}
	}
}

// retryRuleStops starts the copies that reflexes have stopped at the app's version. Such a stop has held the rollout of that
// version, and applying it again is the way to retry a held rollout.
func (t *txn) retryRuleStops(a App) {
	for _, n := range slices.Sorted(maps.Keys(a.RuleStops)) {
		if a.RuleStops[n].Version == a.Version {
			t.overrideRuleStops(a.Spec.Name, &n)
		}
	}
}
