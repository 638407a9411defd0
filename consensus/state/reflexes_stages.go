package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// Reach is how far the staged rollout of a self-healing rule (a reflex) has got: to one host, to some, or to all.
type Reach string

// The steps in the staged rollout of a rule. The rule is enabled on no host, then on one, then on some, then on all. It is
// watched after each step, including the last. If it causes problems, it is reverted on all hosts.
const (
	ReachNone  Reach = ""
	ReachHost  Reach = "host"
	ReachPart  Reach = "part"
	ReachAll   Reach = "all"
	ReachTaken Reach = "reverted"
	ReachDone  Reach = "done" // ends the staged rollout; used only in a SetStage command
)

// maxStageActions limits how many of a rule's actions are remembered during its rollout. Only recent actions are used to
// judge the rule, and the mesh's rate limit keeps their number below this.
const maxStageActions = 512

// Stage tracks the canary-style rollout of a new or changed self-healing rule (a reflex). Only rules whose actions affect
// other hosts are rolled out this way. Hosts that the rollout has not reached keep using the previous version, and run the
// new one as a dry run.
type Stage struct {
	Rule  string   `json:"rule"`  // the reflex's name, in the format of RuleKey
	Begun uint64   `json:"begun"` // log index at which this version of the rule was applied; serves as its id
	Step  uint64   `json:"step"`  // log index at which the rollout entered its current step
	Reach Reach    `json:"reach,omitempty"`
	Hosts []string `json:"hosts,omitempty"` // sorted hosts that use the new version, while it is not yet enabled on all
	First string   `json:"first,omitempty"` // the canary: the first host on which the new version was enabled
	Zone  string   `json:"zone,omitempty"`  // the zone that Hosts are in; empty if they are a sample of all hosts
	Why   string   `json:"why,omitempty"`   // why the new version was reverted, if it was
	// Former is the last version that was in force everywhere, or nil.
	Former *intent.Reflex `json:"former,omitempty"`
	Acts   []StageAct     `json:"acts,omitempty"` // mesh-wide actions that the new rule has triggered so far, oldest first
}

// StageAct records that a rule triggered a mesh-wide action, such as a drain, while the rule was still being rolled out.
type StageAct struct {
	Host  string `json:"host"`
	Index uint64 `json:"index"`
}

// RuleRef identifies the reflex rule that asks for an action. If the request comes from a version that is still being rolled
// out, the Stage field holds that rollout's id. Otherwise it is 0.
type RuleRef struct {
	Rule  string `json:"rule"`
	Stage uint64 `json:"stage,omitempty"`
}

// AdvanceRuleRollout is the command that advances, reverts or finishes the staged rollout of a reflex rule. It is rejected if the
// rollout has moved on since the proposer read it.
type AdvanceRuleRollout struct {
	Rule   string   `json:"rule"`
	Expect uint64   `json:"expect"` // the Stage.Step index that the proposer saw
	Reach  Reach    `json:"reach,omitempty"`
	Hosts  []string `json:"hosts,omitempty"`
	First  string   `json:"first,omitempty"`
	Zone   string   `json:"zone,omitempty"`
	Why    string   `json:"why,omitempty"`
}

// RuleStage tells one host which version of a self-healing rule to use while a new version is rolled out gradually.
type RuleStage struct {
	Rule    string         `json:"rule"`
	Begun   uint64         `json:"begun"`
	InForce bool           `json:"in_force,omitempty"` // whether the new version is in force on this host
	Why     string         `json:"why,omitempty"`      // the progress, as text
	Former  *intent.Reflex `json:"former,omitempty"`   // the earlier version, if it is in force on this host instead
	// TakenBack is set if the new version has failed its trial, and comes into force on no host.
	TakenBack bool `json:"taken_back,omitempty"`
}

// RuleKey returns the name by which hosts know a reflex: "app/reflex", or "reflex" outside of
// apps.
func RuleKey(app, reflex string) string {
	if app == "" {
		return reflex
	}
	return app + "/" + reflex
}

// RuleRollouts returns the unfinished and the reverted rollouts of reflex rules, sorted by rule name.
func (s *State) RuleRollouts() []Stage { return listValues(s.stagedRules) }

// RuleRollout returns the progress of a reflex rule's staged rollout, given the rule's RuleKey. It returns false if the rule is
// fully rolled out or does not exist.
func (s *State) RuleRollout(rule string) (Stage, bool) { return lookupValue(s.stagedRules, rule) }

// RuleRolloutLogIndexes returns the log indexes whose age the planner needs in order to pace the rollouts of rules. For each rollout,
// these mark the start of its current step, and each mesh-wide action that the rule has triggered. The ages go into
// Observations.Staged.
func (s *State) RuleRolloutLogIndexes() (list []uint64) {
	for st := range radix.Values(s.stagedRules) {
		list = append(list, st.Step)
		for _, a := range st.Acts {
			list = append(list, a.Index)
		}
	}
	return list
}

// NewRuleEnabledOn reports whether the new version is in force on a host.
func (st Stage) NewRuleEnabledOn(host string) bool {
	switch st.Reach {
	case ReachAll:
		return true
	case ReachHost, ReachPart:
		_, found := slices.BinarySearch(st.Hosts, host)
		return found
	}
	return false
}

// String describes how far the rule's rollout has got, such as "stage 1 of 3: on host h1 alone".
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

// WhyRuleMayNotAct checks that a host acts on the right version of a rule while that rule is being rolled out. It returns why the
// action must be denied, or "" if it is allowed.
func (s *State) WhyRuleMayNotAct(ref RuleRef, host string) string {
	st, staged := s.stagedRules.Get([]byte(ref.Rule))
	switch {
	case !staged: // the rule is not being rolled out, so every host may act on it
		return ""
	case ref.Stage == st.Begun:
		if !st.NewRuleEnabledOn(host) {
			return fmt.Sprintf("reflex %s is not in force on host %s (%s)", ref.Rule, host, st)
		}
	case ref.Stage == 0 && st.Former != nil && !st.NewRuleEnabledOn(host):
	default:
		return fmt.Sprintf("host %s has a version of reflex %s that is not in force there any more", host, ref.Rule)
	}
	return ""
}

// reflexByKey looks up a self-healing rule by its full name: "app/rule", or just "rule" for a top-level one.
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
func reflexKeys(intents intent.Intents) (keys []string) {
	for _, r := range intents.Reflexes {
		keys = append(keys, RuleKey("", r.Name))
	}
	for _, a := range intents.Apps {
		for _, r := range a.Reflexes {
			keys = append(keys, RuleKey(a.Name, r.Name))
		}
	}
	return keys
}

// stageEditor starts, advances and ends the staged rollouts of self-healing rules.
type stageEditor struct {
	state *State
	tx    *txn
}

// beginStages begins a staged rollout for each reflex with mesh-wide actions that c adds or changes. oldApps and
// oldReflexes hold the declarations from before c.
func (ed *stageEditor) beginStages(oldApps radix.Tree[*AppEntry], oldReflexes radix.Tree[*Reflex], c PutIntents) {
	old := &State{apps: oldApps, reflexes: oldReflexes}
	for _, key := range reflexKeys(c.Intents) {
		spec, ok := ed.state.reflexByKey(key)
		if !ok {
			continue
		}
		former, existed := old.reflexByKey(key)
		st, staged := ed.state.stagedRules.Get([]byte(key))
		if existed && sameEncoding(former, spec) && !(staged && st.Reach == ReachTaken) {
			continue // the rule is unchanged, so leave any rollout of it as it is
		}

		next := Stage{Rule: key, Begun: ed.tx.index, Step: ed.tx.index}
		switch {
		case staged:
			next.Former = st.Former // the interrupted rollout never finished, so keep its fallback version
		case existed:
			next.Former = &former
		}

		same := next.Former != nil && sameEncoding(*next.Former, spec)
		if same || !slices.Contains(c.Far, key) || ed.state.hosts.Len() <= 1 || ed.state.stagePolicy.Off {
			if staged {
				ed.drop(key)
			}
			continue
		}
		ed.state.stagedRules = insert(ed.state.stagedRules, key, &next)
		ed.tx.markAllHostsChanged()
	}
	ed.dropStagesOfRemovedRules()
}

func (ed *stageEditor) drop(rule string) {
	ed.state.stagedRules = remove(ed.state.stagedRules, rule)
	ed.tx.markAllHostsChanged()
}

// dropStagesOfRemovedRules deletes the rollout records of rules that have been removed.
func (ed *stageEditor) dropStagesOfRemovedRules() {
	for _, st := range ed.state.RuleRollouts() {
		if _, ok := ed.state.reflexByKey(st.Rule); !ok {
			ed.drop(st.Rule)
		}
	}
}

func (ed *stageEditor) advanceRollout(c AdvanceRuleRollout) *topology.Rejected {
	old, ok := ed.state.stagedRules.Get([]byte(c.Rule))
	switch {
	case !ok:
		return reject(topology.RejectUnknown, "stage reflex %s: it is not staged", Clip(c.Rule))
	case old.Step != c.Expect:
		return reject(topology.RejectConflict, "stage reflex %s: the stage has changed; decide again", c.Rule)
	case len(c.Why) > MaxReason || len(c.Zone) > MaxReason || len(c.Hosts) > MaxHosts || !slices.IsSorted(c.Hosts):
		return reject(topology.RejectInvalid, "stage reflex %s: out of bounds", c.Rule)
	}

	next := *old
	next.Step, next.Reach, next.Hosts, next.First, next.Zone, next.Why = ed.tx.index, c.Reach, c.Hosts, c.First, c.Zone, c.Why
	switch c.Reach {
	case ReachNone, ReachHost, ReachPart, ReachAll, ReachTaken:
		if old.Reach == ReachTaken {
			return reject(topology.RejectConflict, "stage reflex %s: it was taken back; declare it anew", c.Rule)
		}
		ed.state.stagedRules = insert(ed.state.stagedRules, c.Rule, &next)
		ed.tx.markAllHostsChanged()
	case ReachDone:
		ed.drop(c.Rule)
	default:
		return reject(topology.RejectInvalid, "stage reflex %s: there is no stage %q", c.Rule, Clip(string(c.Reach)))
	}

	ed.tx.queueEvent(OutboxEvent{Staged: &RuleRolloutEvent{Rule: c.Rule, Reach: c.Reach, Hosts: c.Hosts, Zone: c.Zone, Why: c.Why, Former: old.Former != nil}})
	return nil
}

// recordAction checks that a host may act on this version of a rule. If that version is still being rolled out, the action
// is added to the rollout's history.
func (ed *stageEditor) recordAction(ref RuleRef, host string) *topology.Rejected {
	if why := ed.state.WhyRuleMayNotAct(ref, host); why != "" {
		return reject(topology.RejectConflict, "act on host %s: %s", Clip(host), why)
	}
	st, staged := ed.state.stagedRules.Get([]byte(ref.Rule))
	if !staged || ref.Stage == 0 {
		return nil
	}
	next := *st
	next.Acts = append(slices.Clone(st.Acts[max(0, len(st.Acts)+1-maxStageActions):]), StageAct{host, ed.tx.index})
	ed.state.stagedRules, ed.tx.changed = insert(ed.state.stagedRules, ref.Rule, &next), true
	return nil
}

// restore replaces the rollouts of rules with those of a snapshot. Unfinished rollouts start over, because it is unknown how
// they went after the snapshot was taken.
func (ed *stageEditor) restore(saved []Stage) {
	ed.state.stagedRules = radix.Tree[*Stage]{}
	for _, st := range saved {
		if _, ok := ed.state.reflexByKey(st.Rule); !ok {
			continue
		}
		next := Stage{Rule: st.Rule, Begun: ed.tx.index, Step: ed.tx.index, Former: st.Former}
		if st.Reach == ReachTaken {
			next.Reach, next.Why = st.Reach, st.Why
		}
		ed.state.stagedRules = insert(ed.state.stagedRules, st.Rule, &next)
	}
}
