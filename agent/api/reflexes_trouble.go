package api

import (
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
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
