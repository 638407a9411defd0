package senses

import (
	"slices"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// ruleTargetNames lists the links or disks that rules mention by exact name, as in "link:eth0". A sense reports these
// even when they are missing, because a rule may be meant to detect that. It is safe for concurrent use.
type ruleTargetNames struct {
	changed chan struct{} // signals a change of names

	mu    sync.Mutex
	names []string // the targets' names, sorted
}

func newRuleTargetNames() *ruleTargetNames { return &ruleTargetNames{changed: make(chan struct{}, 1)} }

// setDependentRules implements dependentRulesSetter.
func (n *ruleTargetNames) setDependentRules(rules []*reflexes.Rule, _ bool) {
	var names []string
	for _, r := range rules {
		if t, ok := r.SingleTarget(); ok {
			names = append(names, t.Name)
		}
	}

	slices.Sort(names)
	names = slices.Compact(names)
	n.mu.Lock()
	defer n.mu.Unlock()
	if slices.Equal(n.names, names) {
		return
	}
	n.names = names
	wakeup.Send(n.changed)
}

// currentNames returns the sorted names of the targets that rules refer to explicitly. The caller must not modify them.
func (n *ruleTargetNames) currentNames() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.names
}
