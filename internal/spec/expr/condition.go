package expr

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// The bounds of a condition.
const (
	maxConditionCost = 1000 // limit of one evaluation in CEL cost units; about 50 µs
	// MaxText is the most bytes of a string that a condition reads. The cost estimate of a condition assumes this
	// limit, and Eval treats a longer string as unknown.
	MaxText = 256
)

// Var declares a variable that conditions may read. Its name may have dots.
type Var struct {
	Name string
	Type Type
}

// Vars is the immutable set of variables that conditions may read.
type Vars struct {
	list  []Var
	index map[string]int
	env   *cel.Env
	// ofSenses describes the last entries of list, which one condition has added by naming senses.
	ofSenses []senseVariable
}

// NewVars declares the variables that conditions may read. Condition.Reads and Source identify each variable by its index in
// list.
func NewVars(list []Var) (*Vars, error) {
	v := &Vars{list: slices.Clone(list), index: make(map[string]int, len(list))}
	options := append([]cel.EnvOption{cel.StdLib(), cel.CrossTypeNumericComparisons(true), labelFunction()}, limitOptions()...)
	for i, x := range list {
		t, ok := celTypes[x.Type]
		if _, twice := v.index[x.Name]; !ok || twice {
			return nil, fmt.Errorf("declare variable %q: it has no type, or is there twice", x.Name)
		}
		v.index[x.Name] = i
		options = append(options, cel.Variable(x.Name, t))
	}
	env, err := cel.NewCustomEnv(options...)
	if err != nil {
		return nil, fmt.Errorf("declare variables: %w", err)
	}
	v.env = env
	return v, nil
}

var celTypes = map[Type]*cel.Type{BoolType: cel.BoolType, IntType: cel.IntType, FloatType: cel.DoubleType, StringType: cel.StringType}

// allowedFunctions lists the functions that a condition may call. They are deterministic and have a known cost.
var allowedFunctions = []string{
	operators.Conditional, operators.LogicalAnd, operators.LogicalOr, operators.LogicalNot, operators.Equals, operators.NotEquals,
	operators.Less, operators.LessEquals, operators.Greater, operators.GreaterEquals, operators.Add, operators.Subtract,
	operators.Multiply, operators.Divide, operators.Modulo, operators.Negate, operators.In,
	"size", "startsWith", "endsWith", "contains", "matches", "int", "double", "string",
}

// Condition is a compiled boolean expression over variables. It is immutable
// and may be evaluated by several goroutines at once.
type Condition struct {
	src     string
	vars    *Vars
	reads   []int
	direct  *fastEvalNode // the expression as a tree for fast evaluation; nil if only cel can evaluate it
	program cel.Program
}

// Compile compiles a boolean expression over the variables. It returns an *Error if the
// expression is not boolean, could cost too much, or names an unknown variable, for
// which it suggests a known one.
func (v *Vars) Compile(src string) (*Condition, error) {
	parsed, err := parseCondition(v.env, src)
	if err != nil {
		return nil, err
	}
	if v, err = v.withSenses(NamedSenses(src)); err != nil {
		return nil, err
	}
	if err := v.checkNames(src, parsed); err != nil {
		return nil, err
	}

	labelIndexesToCalls(parsed)
	v.wholeNumbersToFloats(parsed)
	checked, issues := v.env.Check(parsed)
	if err := asError(src, issues); err != nil {
		return nil, err
	}
	if checked.OutputType() != cel.BoolType {
		return nil, &Error{Source: src, Why: fmt.Sprintf("yields a %s; want true or false, as in host.memory.available_ratio < 0.05", checked.OutputType())}
	}

	estimate, err := v.env.EstimateCost(checked, maxTextEstimator(MaxText))
	if err != nil {
		return nil, &Error{Source: src, Why: err.Error()}
	}
	if estimate.Max > maxConditionCost {
		return nil, &Error{
			Source: src, Why: fmt.Sprintf("may cost %d steps to evaluate; at most %d are allowed: "+
				"use == or startsWith instead of matches and contains, or make two reflexes", estimate.Max, maxConditionCost),
		}
	}

	program, err := v.env.Program(checked, cel.EvalOptions(cel.OptOptimize), cel.CostLimit(maxConditionCost))
	if err != nil {
		return nil, &Error{Source: src, Why: strings.ReplaceAll(err.Error(), "\n", " ")}
	}
	c := &Condition{src: src, vars: v, program: program}
	for _, name := range identifiers(checked) {
		if i, ok := v.index[name]; ok {
			c.reads = append(c.reads, i)
		}
	}
	slices.Sort(c.reads)
	c.direct = v.buildFastEvalTree(checked.NativeRep().Expr())
	return c, nil
}

// wholeNumbersToFloats lets sense.value == 44 pass as sense.value > 44 does. CEL's type checker refuses == and != between
// a float and a whole number.
func (v *Vars) wholeNumbersToFloats(parsed *cel.Ast) {
	ast.PostOrderVisit(parsed.NativeRep().Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		if f := e.AsCall().FunctionName(); f != operators.Equals && f != operators.NotEquals {
			return
		}
		name, _ := dottedName(e.AsCall().Args()[0], map[int64]bool{})
		number := e.AsCall().Args()[1]
		whole, isWhole := number.AsLiteral().(types.Int)
		if i, declared := v.index[name]; declared && isWhole && v.list[i].Type == FloatType {
			number.SetKindCase(ast.NewExprFactory().NewLiteral(number.ID(), types.Double(whole)))
		}
	}))
}

// checkNames refuses undeclared variables, and functions that conditions may not call. It runs before the type checker,
// which would only say that the first word of a dotted name is unknown.
func (v *Vars) checkNames(src string, parsed *cel.Ast) error {
	var bad *Error
	info := parsed.NativeRep().SourceInfo()
	refuse := func(e ast.Expr, format string, args ...any) {
		if bad == nil {
			at := info.GetStartLocation(e.ID())
			bad = &Error{Source: src, Line: at.Line(), Column: at.Column() + 1, Why: fmt.Sprintf(format, args...)}
		}
	}

	visitedIDs := map[int64]bool{} // the parts of dotted names that were already checked as a whole
	ast.PreOrderVisit(parsed.NativeRep().Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		switch e.Kind() {
		case ast.IdentKind, ast.SelectKind:
			if visitedIDs[e.ID()] {
				return
			}
			if name, root := dottedName(e, visitedIDs); root != nil && !v.isKnown(name) {
				refuse(root, "there is no variable %s%s", clip.To(name, 60), v.suggestName(name))
			} else if label, ok := strings.CutPrefix(name, HostLabels+"."); ok {
				refuse(root, "write %s['%s']", HostLabels, clip.To(label, 60))
			}
		case ast.CallKind:
			if f := e.AsCall().FunctionName(); !slices.Contains(allowedFunctions, f) && !indexesHostLabels(e) {
				refuse(e, "there is no function %s in conditions; there are %s",
					clip.To(strings.Trim(f, "_@"), 60), strings.Join(allowedFunctions[len(allowedFunctions)-8:], ", "))
			}
		case ast.StructKind, ast.MapKind:
			refuse(e, "conditions have no maps or messages")
		}
	}))
	if bad != nil {
		return bad
	}
	return nil
}

// dottedName returns the dotted name that an expression spells, such as host.cpu, and the node of its first identifier. That
// node is nil if the expression does not begin with an identifier. The ids of all nested nodes are added to visitedIDs.
func dottedName(e ast.Expr, visitedIDs map[int64]bool) (string, ast.Expr) {
	var words []string
	for e.Kind() == ast.SelectKind {
		words = append(words, e.AsSelect().FieldName())
		e = e.AsSelect().Operand()
		visitedIDs[e.ID()] = true
	}
	if e.Kind() != ast.IdentKind {
		return "", nil
	}
	words = append(words, e.AsIdent())
	slices.Reverse(words)
	return strings.Join(words, "."), e
}

// isKnown reports whether name is a variable, or selects a field of one. The type checker has a better message for the
// second case.
func (v *Vars) isKnown(name string) bool {
	for {
		if _, ok := v.index[name]; ok {
			return true
		}
		i := strings.LastIndexByte(name, '.')
		if i < 0 {
			return false
		}
		name = name[:i]
	}
}

// suggestName returns a hint for an unknown variable name. It suggests a similar variable if there is one. Otherwise it
// lists the valid prefixes, such as "host".
func (v *Vars) suggestName(name string) string {
	if len(name) > MaxText {
		return ""
	}
	if m := mistypedLabel().FindStringSubmatch(name); m != nil && v.isKnown(HostLabels) {
		return "; write " + HostLabels + "['" + m[1] + "']"
	}

	best, least := "", 3+len(name)/8
	sameGroup, nearest := "", math.MaxInt // the nearest variable that begins with the same word
	word, _, _ := strings.Cut(name, ".")
	var words []string
	for _, x := range v.list {
		d := syntax.Distance(name, x.Name)
		if strings.HasSuffix(x.Name, "."+name) || strings.HasPrefix(x.Name, name+".") || strings.HasPrefix(x.Name, name+"_") {
			d = min(d, 1) // an omitted prefix or suffix counts as a single typo, however long it is
		}
		if d < least {
			best, least = x.Name, d
		}
		first, _, _ := strings.Cut(x.Name, ".")
		if first == word && d < nearest {
			sameGroup, nearest = x.Name, d
		}
		if !slices.Contains(words, first) {
			words = append(words, first)
		}
	}

	switch {
	case best != "":
		return "; did you mean " + best + "?"
	case sameGroup != "":
		return "; the nearest that begins with " + word + " is " + sameGroup
	case len(words) > 0:
		return "; names begin with " + strings.Join(words, ", ")
	}
	return ""
}

// Reads returns the sorted, distinct indexes of the variables that the condition reads.
// The caller must not modify the slice.
func (c *Condition) Reads() []int { return c.reads }

// String returns the source of the condition.
func (c *Condition) String() string { return c.src }
