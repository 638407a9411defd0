package expr

import (
	"fmt"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/interpreter"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Truth is the three-valued result of a condition.
type Truth uint8

// The values of Truth. Unknown means that the result depends on a variable that has no value.
const (
	Unknown Truth = iota
	False
	True
)

// String returns "true", "false" or "unknown".
func (t Truth) String() string {
	switch t {
	case True:
		return "true"
	case False:
		return "false"
	}
	return "unknown"
}

// VariableValues returns the value of a variable by its index, or the zero Value if it is unknown.
type VariableValues interface {
	Value(i int) Value
}

// Result is the result of an evaluation.
type Result struct {
	Truth Truth
	// Missing is the index of the variable that makes Truth Unknown, or -1.
	Missing int
	// Err is an evaluation error, such as a division by zero. Truth is Unknown then.
	Err error
}

// Eval evaluates the condition. Unknown variables do not matter if the known ones decide
// the result. A condition made of comparisons, && and || does not allocate.
func (c *Condition) Eval(values VariableValues) Result {
	if c.direct != nil {
		missing := -1
		t := c.direct.evalTruth(values, &missing)
		if t != Unknown {
			missing = -1
		}
		return Result{Truth: t, Missing: missing}
	}
	return c.evalWithCEL(values)
}

// evalWithCEL evaluates the condition with cel. A variable without a value resolves to cel's Unknown, which && and ||
// ignore if their other operand decides the result.
func (c *Condition) evalWithCEL(values VariableValues) Result {
	out, _, err := c.program.Eval(&activation{vars: c.vars, values: values})
	if u, ok := out.(*types.Unknown); ok {
		return Result{Missing: int(u.IDs()[0])}
	}
	if err != nil {
		return Result{Missing: -1, Err: fmt.Errorf("evaluate %s: %w", clip.To(c.src, 60), err)}
	}
	switch out {
	case types.True:
		return Result{Truth: True, Missing: -1}
	case types.False:
		return Result{Truth: False, Missing: -1}
	}
	return Result{Missing: -1, Err: fmt.Errorf("evaluate %s: yields a %s", clip.To(c.src, 60), out.Type())}
}

// activation lets cel read variables.
type activation struct {
	vars   *Vars
	values VariableValues
}

// ResolveName implements interpreter.Activation.
func (a *activation) ResolveName(name string) (any, bool) {
	i, ok := a.vars.index[name]
	if !ok {
		return nil, false
	}
	v, ok := a.values.Value(i).Convert(a.vars.list[i].Type)
	if !ok || !v.Known() || len(v.text) > MaxText {
		return types.NewUnknown(int64(i), types.NewAttributeTrail(name)), true
	}
	return celValue(v), true
}

// Parent implements interpreter.Activation.
func (a *activation) Parent() interpreter.Activation { return nil }

func celValue(v Value) ref.Val {
	switch v.kind {
	case BoolType:
		return types.Bool(v.AsBool())
	case IntType:
		return types.Int(v.AsInt())
	case FloatType:
		return types.Double(v.AsFloat())
	}
	return types.String(v.text)
}
