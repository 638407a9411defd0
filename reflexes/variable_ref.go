package reflexes

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// variableRef is a variable as a condition names it.
type variableRef struct {
	id    VarID
	sense string // "page" in sense.page.ok; empty for a variable of the rule's target, its app or the host
}

// varIDAtIndex returns the variable with the given index in the compiler's list.
func varIDAtIndex(index int) VarID { return VarID(index + 1) }

// variableAt returns the variable that has the given index in a condition.
func variableAt(c *expr.Condition, index int) variableRef {
	declared, sense := c.Variable(index)
	return variableRef{varIDAtIndex(declared), sense}
}

// targetFor returns the target that has the variable, when the rule is evaluated for ruleTarget.
func (v variableRef) targetFor(ruleTarget Target) Target {
	if v.sense != "" {
		return Target{ScopeSense, v.sense}
	}
	return ruleTarget
}

// isStoredIn reports whether a state holds the variable, when the rule is evaluated for ruleTarget. One rule can have
// the same variable of several senses or units.
func (v variableRef) isStoredIn(state *variableState, ruleTarget Target) bool {
	scope := state.target.Scope
	return state.id == v.id && (scope != ScopeSense && scope != ScopeUnit || state.target == v.targetFor(ruleTarget))
}

// String returns the name as users write it.
func (v variableRef) String() string {
	if v.sense == "" {
		return v.id.String()
	}
	return strings.Replace(v.id.String(), ".", "."+v.sense+".", 1)
}

// VariableName returns the name under which a rule for ruleTarget reads a variable of the target owner, such as
// sense.page.ok.
func VariableName(id VarID, owner, ruleTarget Target) string {
	if owner.Scope == ScopeSense && owner != ruleTarget {
		return variableRef{id, owner.Name}.String()
	}
	return id.String()
}
