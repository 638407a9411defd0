package expr

import (
	"fmt"
	"slices"
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/cost"
)

// Placement is a compiled boolean expression over the labels of a host.
type Placement struct {
	src     string
	labels  []string // CEL variables that the expression reads; labels['NAME'] appears as "label:NAME"
	program cel.Program
}

// CompilePlacement compiles a boolean expression in which bare names and labels['NAME'] are
// labels. A label is a string, and empty if the host lacks it. It returns an *Error if the
// expression is not boolean or could cost too much.
func CompilePlacement(src string) (*Placement, error) {
	base, err := cel.NewCustomEnv(append([]cel.EnvOption{cel.StdLib()}, limitOptions()...)...)
	if err != nil {
		return nil, fmt.Errorf("make environment: %w", err)
	}
	parsed, err := parse(base, src)
	if err != nil {
		return nil, withLabelHint(err)
	}

	// Each name in the expression is a label, and is declared as a string variable.
	labelIndexesToVariables(parsed)
	labels := identifiers(parsed)
	vars := make([]cel.EnvOption, len(labels))
	for i, l := range labels {
		vars[i] = cel.Variable(l, cel.StringType)
	}
	env, err := base.Extend(vars...)
	if err != nil {
		return nil, &Error{Source: src, Why: err.Error()}
	}

	checked, issues := env.Check(parsed)
	if err := asError(src, issues); err != nil {
		return nil, withLabelHint(err)
	}
	if checked.OutputType() != cel.BoolType {
		return nil, &Error{Source: src, Why: fmt.Sprintf("yields a %s; want true or false, as in zone != 'c'", checked.OutputType())}
	}

	program, err := newBoundedProgram(env, checked)
	if err != nil {
		return nil, &Error{Source: src, Why: err.Error()}
	}
	return &Placement{src: src, labels: labels, program: program}, nil
}

// newBoundedProgram returns the program for a checked expression, or an error if its worst-case cost is too high.
func newBoundedProgram(env *cel.Env, checked *cel.Ast) (cel.Program, error) {
	estimate, err := env.EstimateCost(checked, maxTextEstimator(maxLabel))
	if err != nil {
		return nil, err
	}
	if estimate.Max > maxCost {
		return nil, fmt.Errorf("may cost %d steps to evaluate; at most %d are allowed", estimate.Max, maxCost)
	}
	return env.Program(checked, cel.CostLimit(maxCost))
}

// maxTextEstimator is a cel cost estimator that assumes this many bytes for each variable's value. Longer values are
// never evaluated.
type maxTextEstimator uint64

func (e maxTextEstimator) EstimateSize(node cost.AstNode) *cost.SizeEstimate {
	if len(node.Path()) != 1 {
		return nil
	}
	size := cost.RangedSizeEstimate(0, uint64(e))
	return &size
}

func (e maxTextEstimator) EstimateCallCost(function, _ string, _ *cost.AstNode, _ []cost.AstNode) *cost.CallEstimate {
	if function != labelLookupFunc {
		return nil
	}
	size := cost.RangedSizeEstimate(0, uint64(e))
	return &cost.CallEstimate{CostEstimate: size.MultiplyByCostFactor(0.1), ResultSize: &size}
}

// identifiers returns the identifiers in an expression, each once, in order.
func identifiers(parsed *cel.Ast) []string {
	var out []string
	ast.PreOrderVisit(parsed.NativeRep().Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		if e.Kind() == ast.IdentKind && !slices.Contains(out, e.AsIdent()) {
			out = append(out, e.AsIdent())
		}
	}))
	return out
}

// Labels returns the labels that the expression mentions.
func (p *Placement) Labels() (out []string) {
	for _, l := range p.labels {
		if l = strings.TrimPrefix(l, indexedLabelPrefix); !slices.Contains(out, l) {
			out = append(out, l)
		}
	}
	return out
}

// String returns the source of the expression.
func (p *Placement) String() string { return p.src }

// Matches evaluates the expression over the labels of a host. It fails where
// the value of a label makes the expression meaningless, such as int(rack) of a
// host without a rack; such a host does not match.
func (p *Placement) Matches(labels map[string]string) (bool, error) {
	vars := make(map[string]any, len(p.labels))
	for _, name := range p.labels {
		l := strings.TrimPrefix(name, indexedLabelPrefix)
		if len(labels[l]) > maxLabel {
			return false, fmt.Errorf("evaluate %s: label %s is longer than %d bytes", p.src, l, maxLabel)
		}
		vars[name] = labels[l]
	}

	out, _, err := p.program.Eval(vars)
	if err != nil {
		return false, fmt.Errorf("evaluate %s: %w", p.src, err)
	}
	match, ok := out.Value().(bool)
	if !ok {
		return false, fmt.Errorf("evaluate %s: yields a %T", p.src, out.Value())
	}
	return match, nil
}
