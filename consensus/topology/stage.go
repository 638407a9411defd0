package topology

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// Reach says on how many hosts a new reflex is in force during its staged rollout.
type Reach string

// The steps of a staged rollout. A new reflex is in force first on no host, then on one, then on some, and then on all
// for a final trial. A reverted reflex is in force nowhere.
const (
	ReachNone  Reach = ""
	ReachHost  Reach = "host"
	ReachPart  Reach = "part"
	ReachAll   Reach = "all"
	ReachTaken Reach = "reverted"
	ReachDone  Reach = "done" // ends the staged rollout; used only in a SetStage command
)

// maxStageActions limits how many actions a Stage records. No relevant action is dropped, because the action budget allows
// fewer than this in the time for which they matter.
const maxStageActions = 512

// Stage tracks the staged rollout of a new or changed reflex with mesh-wide actions, until it is in force everywhere.
// On the hosts that it has not reached, the new version only reports its actions, and Former is in force.
type Stage struct {
	Rule  string   `json:"rule"`  // the reflex's name, in the format of RuleKey
	Begun uint64   `json:"begun"` // the index of the declaration, which identifies the version
	Step  uint64   `json:"step"`  // the index at which the stage got its current Reach
	Reach Reach    `json:"reach,omitempty"`
	Hosts []string `json:"hosts,omitempty"` // sorted hosts on which the new version is in force, during ReachHost and ReachPart
	First string   `json:"first,omitempty"` // the host that was chosen first
	Zone  string   `json:"zone,omitempty"`  // the zone that Hosts are in; empty if they are a sample of all hosts
	Why   string   `json:"why,omitempty"`   // why the new version was reverted; set only with ReachTaken
	// Former is the last version that was in force everywhere, or nil.
	Former *intent.Reflex `json:"former,omitempty"`
	Acts   []StageAct     `json:"acts,omitempty"` // the mesh-wide actions that the new version has taken, oldest first
}

// StageAct is a mesh-wide action of a staged reflex.
type StageAct struct {
	Host  string `json:"host"`
	Index uint64 `json:"index"`
}

// RuleRef identifies the version of the reflex that requests an action. Stage is Stage.Begun from the host's
// assignments, or 0 if the reflex is not staged there.
type RuleRef struct {
	Rule  string `json:"rule"`
	Stage uint64 `json:"stage,omitempty"`
}

// SetStage moves a staged reflex to another step. It is rejected if the current step is not
// Expect.
type SetStage struct {
	Rule   string   `json:"rule"`
	Expect uint64   `json:"expect"` // the Stage.Step index that the proposer saw
	Reach  Reach    `json:"reach,omitempty"`
	Hosts  []string `json:"hosts,omitempty"`
	First  string   `json:"first,omitempty"`
	Zone   string   `json:"zone,omitempty"`
	Why    string   `json:"why,omitempty"`
}

// RuleStage is one host's view of a staged reflex.
type RuleStage struct {
	Rule    string         `json:"rule"`
	Begun   uint64         `json:"begun"`
	InForce bool           `json:"in_force,omitempty"` // whether the new version is in force on this host
	Why     string         `json:"why,omitempty"`      // the progress, as text
	Former  *intent.Reflex `json:"former,omitempty"`   // the earlier version, if it is in force on this host instead
}

// RuleKey returns the name by which hosts know a reflex: "app/reflex", or "reflex" outside of
// apps.
func RuleKey(app, reflex string) string {
	if app == "" {
		return reflex
	}
	return app + "/" + reflex
}

// Stages returns the reflexes that are staged, by name.
func (s *State) Stages() []Stage { return listValues(s.stages) }

// Stage returns the stage of a reflex by its RuleKey. It returns false if the reflex is in
// force everywhere or does not exist.
func (s *State) Stage(rule string) (Stage, bool) { return lookupValue(s.stages, rule) }

// StageSteps returns Raft log indexes for each reflex that is being rolled out in stages: the index at which its current
// stage began, and the index of each mesh-wide action that it has taken. The planner needs to know how long ago each of
// these entries was applied; see Observations.Staged.
func (s *State) StageSteps() (list []uint64) {
	for st := range radix.Values(s.stages) {
		list = append(list, st.Step)
		for _, a := range st.Acts {
			list = append(list, a.Index)
		}
	}
	return list
}

// InForce reports whether the new version is in force on a host.
func (st Stage) InForce(host string) bool {
	switch st.Reach {
	case ReachAll:
		return true
	case ReachHost, ReachPart:
		_, found := slices.BinarySearch(st.Hosts, host)
		return found
	}
	return false
}

// String describes the progress of the stage.
func (st Stage) String() string {
	switch st.Reach {
	case ReachHost:
		return "stage 1 of 3: on host " + st.First + " alone"
	case ReachPart:
		if st.Zone != "" {
			return fmt.Sprintf("stage 2 of 3: in zone %s, hosts: %d", st.Zone, len(st.Hosts))
		}
		return fmt.Sprintf("stage 2 of 3: on a tenth of the hosts: %d", len(st.Hosts))
	case ReachAll:
		return "stage 3 of 3: on all hosts, for a last look"
	case ReachTaken:
		return "taken back: " + st.Why
	}
	return "stage 1 of 3: no host was chosen yet"
}

// Refuses returns why a version of a reflex may not take a mesh-wide action on a host, or "".
func (s *State) Refuses(ref RuleRef, host string) string {
	st, staged := s.stages.Get([]byte(ref.Rule))
	switch {
	case !staged: // it is in force everywhere, or was never staged
		return ""
	case ref.Stage == st.Begun:
		if !st.InForce(host) {
			return fmt.Sprintf("reflex %s is not in force on host %s (%s)", ref.Rule, host, st)
		}
	case ref.Stage == 0 && st.Former != nil && !st.InForce(host):
	default:
		return fmt.Sprintf("host %s has a version of reflex %s that is not in force there any more", host, ref.Rule)
	}
	return ""
}

// reflexByKey returns a declared reflex by its RuleKey.
func (s *State) reflexByKey(key string) (intent.Reflex, bool) {
	app, name, inApp := strings.Cut(key, "/")
	if !inApp {
		r, ok := s.Reflex(key)
		return r.Spec, ok
	}
	if e, ok := s.apps.Get([]byte(app)); ok {
		for _, r := range e.Spec.Reflexes {
			if r.Name == name {
				return r, true
			}
		}
	}
	return intent.Reflex{}, false
}

// reflexKeys returns the RuleKeys of all reflexes in the intents, in order.
func reflexKeys(in intent.Intents) (keys []string) {
	for _, r := range in.Reflexes {
		keys = append(keys, RuleKey("", r.Name))
	}
	for _, a := range in.Apps {
		for _, r := range a.Reflexes {
			keys = append(keys, RuleKey(a.Name, r.Name))
		}
	}
	return keys
}

// reflexStageEditor begins, advances and ends the stages of reflexes.
type reflexStageEditor struct {
	state *State
	tx    *txn
}

// beginStages begins a staged rollout for each reflex with mesh-wide actions that c adds or changes. oldApps and
// oldReflexes hold the declarations from before c.
func (ed *reflexStageEditor) beginStages(oldApps radix.Tree[*AppEntry], oldReflexes radix.Tree[*Reflex], c PutIntents) {
	old := &State{apps: oldApps, reflexes: oldReflexes}
	for _, key := range reflexKeys(c.Intents) {
		spec, ok := ed.state.reflexByKey(key)
		if !ok {
			continue
		}
		former, had := old.reflexByKey(key)
		st, staged := ed.state.stages.Get([]byte(key))
		if had && sameEncoding(former, spec) && !(staged && st.Reach == ReachTaken) {
			continue // an unchanged reflex keeps its stage
		}

		next := Stage{Rule: key, Begun: ed.tx.index, Step: ed.tx.index}
		switch {
		case staged:
			next.Former = st.Former // skip the version being replaced, which was never in force everywhere
		case had:
			next.Former = &former
		}

		same := next.Former != nil && sameEncoding(*next.Former, spec)
		if same || !slices.Contains(c.Far, key) || ed.state.hosts.Len() <= 1 || ed.state.reflexStage.Off {
			if staged {
				ed.drop(key)
			}
			continue
		}
		ed.state.stages = insert(ed.state.stages, key, &next)
		ed.tx.markAllHostsChanged()
	}
	ed.dropObsoleteStages()
}

func (ed *reflexStageEditor) drop(rule string) {
	ed.state.stages = remove(ed.state.stages, rule)
	ed.tx.markAllHostsChanged()
}

// dropObsoleteStages deletes the stages of removed reflexes.
func (ed *reflexStageEditor) dropObsoleteStages() {
	for _, st := range ed.state.Stages() {
		if _, ok := ed.state.reflexByKey(st.Rule); !ok {
			ed.drop(st.Rule)
		}
	}
}

func (ed *reflexStageEditor) advanceStage(c SetStage) *Rejected {
	old, ok := ed.state.stages.Get([]byte(c.Rule))
	switch {
	case !ok:
		return reject(RejectUnknown, "stage reflex %s: it is not staged", Clip(c.Rule))
	case old.Step != c.Expect:
		return reject(RejectConflict, "stage reflex %s: the stage has changed; decide again", c.Rule)
	case len(c.Why) > MaxReason || len(c.Zone) > MaxReason || len(c.Hosts) > MaxHosts || !slices.IsSorted(c.Hosts):
		return reject(RejectInvalid, "stage reflex %s: out of bounds", c.Rule)
	}

	next := *old
	next.Step, next.Reach, next.Hosts, next.First, next.Zone, next.Why = ed.tx.index, c.Reach, c.Hosts, c.First, c.Zone, c.Why
	switch c.Reach {
	case ReachNone, ReachHost, ReachPart, ReachAll, ReachTaken:
		if old.Reach == ReachTaken {
			return reject(RejectConflict, "stage reflex %s: it was taken back; declare it anew", c.Rule)
		}
		ed.state.stages = insert(ed.state.stages, c.Rule, &next)
		ed.tx.markAllHostsChanged()
	case ReachDone:
		ed.drop(c.Rule)
	default:
		return reject(RejectInvalid, "stage reflex %s: there is no stage %q", c.Rule, Clip(string(c.Reach)))
	}

	ed.tx.addFact(Fact{Staged: &StageChange{Rule: c.Rule, Reach: c.Reach, Hosts: c.Hosts, Zone: c.Zone, Why: c.Why, Former: old.Former != nil}})
	return nil
}

// recordAction checks an action against the stage of its reflex, and records it there.
func (ed *reflexStageEditor) recordAction(ref RuleRef, host string) *Rejected {
	if why := ed.state.Refuses(ref, host); why != "" {
		return reject(RejectConflict, "act on host %s: %s", Clip(host), why)
	}
	st, staged := ed.state.stages.Get([]byte(ref.Rule))
	if !staged || ref.Stage == 0 {
		return nil
	}
	next := *st
	next.Acts = append(slices.Clone(st.Acts[max(0, len(st.Acts)+1-maxStageActions):]), StageAct{host, ed.tx.index})
	ed.state.stages, ed.tx.changed = insert(ed.state.stages, ref.Rule, &next), true
	return nil
}

// restore replaces the stages with those of a backup. Unfinished stages start over, because
// their results since the backup are unknown.
func (ed *reflexStageEditor) restore(saved []Stage) {
	ed.state.stages = radix.Tree[*Stage]{}
	for _, st := range saved {
		if _, ok := ed.state.reflexByKey(st.Rule); !ok {
			continue
		}
		next := Stage{Rule: st.Rule, Begun: ed.tx.index, Step: ed.tx.index, Former: st.Former}
		if st.Reach == ReachTaken {
			next.Reach, next.Why = st.Reach, st.Why
		}
		ed.state.stages = insert(ed.state.stages, st.Rule, &next)
	}
}
