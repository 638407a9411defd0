package api

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Bounds on the ReflexTroubles of one host, since reports are untrusted.
const (
	maxReflexTroubles = 64
	maxReflexWhy      = 300
)

// ReflexTrouble describes a reflex on one host that needs an operator's attention.
type ReflexTrouble struct {
	Reflex string                `json:"reflex"`
	App    string                `json:"app,omitempty"`    // the app that declares the reflex; empty for a top-level reflex
	Target string                `json:"target,omitempty"` // the affected target that is most urgent, such as copy:web/2
	State  reflexes.TroubleState `json:"state"`            // gave-up, common-cause, blocked, emitted, blind or unable
	Why    string                `json:"why"`              // reason for the trouble; in the state "emitted", the reflex's condition
	// Emit and Severity come from the most urgent emit action that the reflex has reached in this incident.
	Emit     string          `json:"emit,omitempty"`
	Severity intent.Severity `json:"severity,omitempty"`
}

// BoundReflexTroubles returns the most urgent of a host's troubles, with texts of bounded length.
func BoundReflexTroubles(all []ReflexTrouble) []ReflexTrouble {
	list := slices.SortedStableFunc(slices.Values(all), func(a, b ReflexTrouble) int {
		return cmp.Or(a.Severity.Compare(b.Severity), a.State.Compare(b.State))
	})
	list = list[:min(len(list), maxReflexTroubles)]
	for i := range list {
		t := &list[i]
		t.Reflex, t.App, t.Target, t.Emit = clip.Text(t.Reflex), clip.Text(t.App), clip.Text(t.Target), clip.Text(t.Emit)
		t.State, t.Severity = reflexes.TroubleState(clip.Text(string(t.State))), intent.Severity(clip.Text(string(t.Severity)))
		t.Why = clip.To(t.Why, maxReflexWhy)
	}
	return list
}
