package state

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// WhatIf is the input of a preview: intents to declare (nil: none), hosts to lose and hosts to
// drain, all at once.
type WhatIf struct {
	Put   *PutIntents
	Lose  []string
	Drain []string
	// PutLast changes the order of the simulation. First the hosts are lost or drained and the mesh settles. Only then are
	// the new declarations applied.
	PutLast bool
	// Voters lists the current Raft voters. If it is nil, the preview assumes that a quorum remains.
	Voters []string
	// Blocked is why the leader plans nothing, although it has a quorum. It is empty if the leader does plan.
	Blocked string
}

// The states of a host in a preview.
const (
	CapacityUp     = "up"
	CapacityLost   = "lost"   // gossip reports the host dead, or the preview assumes its loss
	CapacitySilent = "silent" // alive by gossip, but the leader does not hear from it
	CapacityDrain  = "drain"  // draining or drained
)

// Changes returns the changes that the given PutIntents command would make to the stored declarations.
func Changes(s *State, put PutIntents) []intent.Change {
	named := map[string]bool{}
	for _, key := range KeysOf(put.Intents) {
		named[key] = true
	}
	old := s.intentsMatching(func(d declaredResource) bool {
		if d.kind == intent.ChangeApp {
			return named[d.name] || put.MayPruneApp(d.set, d.name)
		}
		return named[KeyOf(d.kind, d.name)] || put.Prune && put.Set != "" && d.set == put.Set
	})
	return append(s.diff(old, put.Intents), secretChanges(s, put)...)
}

// Refusals returns the apps of an apply that the policies would reject, in declared
// order.
func (s *State) Refusals(put PutIntents) (list []topology.Refusal) {
	for _, spec := range put.Intents.Apps {
		if why := s.images.Forbidden(spec.Run); why != "" {
			list = append(list, topology.Refusal{App: spec.Name, Reason: why})
		} else if refused := s.keyring.refuseUnsigned(spec); refused != nil && s.needsPolicyCheck(spec) {
			list = append(list, refused...)
		}
	}
	return list
}

// WithoutAdmissionPolicies returns a clone of the state for simulations, with three safeguards turned off: required signatures, the
// ban on root in containers, and the staged rollout of rules. None of them affects placement. The result must not be
// stored.
func (s *State) WithoutAdmissionPolicies() *State {
	open := *s
	open.keyring.policy.Required, open.images.RootOff = false, false
	open.stagedRules, open.stagePolicy = New().stagedRules, RuleRolloutPolicy{Off: true}
	return &open
}

// WithFullyParallelUpdates returns the state with every app free to update all its copies at once. The result is
// for previews, and is never stored.
func (s *State) WithFullyParallelUpdates() *State {
	unpaced := *s
	for e := range radix.Values(s.apps) {
		next := *e
		next.Spec.Update.Parallel = max(e.Spec.Copies(), s.hosts.Len(), 1)
		unpaced.apps = insert(unpaced.apps, e.Spec.Name, &next)
	}
	return &unpaced
}
