package api

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Limits on how many troubles of reflex rules one host may report, and on the length of each reason. Host reports are
// untrusted input.
const (
	maxReflexTroubles  = 64
	maxReflexReasonLen = 300
)

// ReflexTrouble describes a reflex on one host that needs an operator's attention.
type ReflexTrouble struct {
	Reflex string                `json:"reflex"`
	App    string                `json:"app,omitempty"`    // the app that declares the reflex; empty for a top-level reflex
	Target string                `json:"target,omitempty"` // the affected target that is most urgent, such as copy:web/2
	State  reflexes.TroubleState `json:"state"`            // kind of trouble, such as "gave-up" or "blocked"; the type explains all values
	Why    string                `json:"why"`              // explanation of the trouble; if the rule only raised an alert, its condition
	// Emit and Severity are the name and severity of the alert that the rule has raised with an "emit" action. If it has
	// raised several in this incident, they describe the most severe one.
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
		t.Why = clip.To(t.Why, maxReflexReasonLen)
	}
	return list
}
