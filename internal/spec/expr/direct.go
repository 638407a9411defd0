package expr

import (
	"math"
	"slices"
	"strings"

	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
)

// Most conditions compare variables with constants, joined by && and ||. This file evaluates them with its own tree,
// which can be analysed and does not allocate. Speed matters because conditions run between a copy's exit and its
// restart. cel evaluates all other conditions. A fuzz test checks that both agree.

// fastEvalNode is one node of the tree with which simple conditions are evaluated without cel.
type fastEvalNode struct {
	op        string // an operator of cel, or "var", "const", "startsWith", "endsWith"
	args      []*fastEvalNode
	index     int     // for "var": the index of the variable
	valueType Type    // for "var" and "const": the type of the value
	value     Value   // the constant, if op is "const"
	set       []Value // the constants in the list, if op is the "in" operator
}

// buildFastEvalTree converts e to a tree for evaluation without cel. It returns nil if the tree does not support e.
func (v *Vars) buildFastEvalTree(e ast.Expr) *fastEvalNode {
	switch e.Kind() {
	case ast.IdentKind:
		if i, ok := v.index[e.AsIdent()]; ok {
			return &fastEvalNode{op: "var", index: i, valueType: v.list[i].Type}
		}
	case ast.LiteralKind:
		if val, ok := literalValue(e); ok {
			return &fastEvalNode{op: "const", value: val, valueType: val.kind}
		}
	case ast.CallKind:
		return v.buildFastEvalCall(e.AsCall())
	}
	return nil
}

func (v *Vars) buildFastEvalCall(call ast.CallExpr) *fastEvalNode {
	args := call.Args()
	if call.IsMemberFunction() {
		args = append([]ast.Expr{call.Target()}, args...)
	}

	n := &fastEvalNode{op: call.FunctionName()}
	if n.op == operators.In {
		n.args = []*fastEvalNode{v.buildFastEvalTree(args[0])}
		n.set = literalValues(args[1])
		if n.args[0] == nil || len(n.set) == 0 || slices.ContainsFunc(n.set, func(s Value) bool { return s.kind != n.args[0].valueType }) {
			return nil
		}
		return n
	}

	for _, a := range args {
		d := v.buildFastEvalTree(a)
		if d == nil {
			return nil
		}
		n.args = append(n.args, d)
	}
	if !n.isSupported() {
		return nil
	}
	return n
}

// resultType returns the type of n's result.
func (n *fastEvalNode) resultType() Type {
	if n.op == "var" || n.op == "const" {
		return n.valueType
	}
	return BoolType
}

// isSupported reports whether the tree supports the operator of n with these argument types.
func (n *fastEvalNode) isSupported() bool {
	types := make([]Type, len(n.args))
	for i, a := range n.args {
		types[i] = a.resultType()
	}
	leaf := func(a *fastEvalNode) bool { return a.op == "var" || a.op == "const" }
	switch n.op {
	case operators.LogicalAnd, operators.LogicalOr, operators.LogicalNot:
		return true
	case operators.Equals, operators.NotEquals, operators.Less, operators.LessEquals, operators.Greater, operators.GreaterEquals:
		if !leaf(n.args[0]) || !leaf(n.args[1]) {
			return false
		}
		number := func(t Type) bool { return t == IntType || t == FloatType }
		return types[0] == types[1] || number(types[0]) && number(types[1])
	case "startsWith", "endsWith":
		return len(n.args) == 2 && leaf(n.args[0]) && leaf(n.args[1])
	}
	return false
}

func literalValue(e ast.Expr) (Value, bool) {
	switch lit := e.AsLiteral().(type) {
	case types.Bool:
		return Bool(bool(lit)), true
	case types.Int:
		return Int(int64(lit)), true
	case types.Double:
		f := Float(float64(lit))
		return f, f.Known()
	case types.String:
		return String(string(lit)), true
	}
	return Value{}, false
}

func literalValues(e ast.Expr) []Value {
	if e.Kind() != ast.ListKind {
		return nil
	}
	out := make([]Value, 0, e.AsList().Size())
	for _, x := range e.AsList().Elements() {
		if x.Kind() != ast.LiteralKind {
			return nil
		}
		v, ok := literalValue(x)
		if !ok {
			return nil
		}
		out = append(out, v)
	}
	return out
}

// evalValue returns the value of a leaf or a boolean node. It stores the index of the first unknown variable in missing.
func (n *fastEvalNode) evalValue(values VariableValues, missing *int) Value {
	switch n.op {
	case "const":
		return n.value
	case "var":
		v, ok := values.Value(n.index).Convert(n.valueType)
		if !ok || !v.Known() || len(v.text) > MaxText {
			if *missing < 0 {
				*missing = n.index
			}
			return Value{}
		}
		return v
	}
	switch n.evalTruth(values, missing) {
	case True:
		return Bool(true)
	case False:
		return Bool(false)
	}
	return Value{}
}

// evalTruth evaluates a boolean node by three-valued logic.
func (n *fastEvalNode) evalTruth(values VariableValues, missing *int) Truth {
	switch n.op {
	case operators.LogicalNot:
		return not(n.args[0].evalTruth(values, missing))
	case operators.LogicalAnd, operators.LogicalOr:
		decides := False
		if n.op == operators.LogicalOr {
			decides = True
		}
		a := n.args[0].evalTruth(values, missing)
		if a == decides {
			return a
		}
		b := n.args[1].evalTruth(values, missing)
		if b == decides || a != Unknown {
			return b
		}
		return Unknown
	case operators.In:
		return n.evalIn(values, missing)
	}

	a := n.evalFirstOperand(values, missing)
	if n.op == "var" || n.op == "const" {
		if !a.Known() {
			return Unknown
		}
		return truthOf(a.AsBool())
	}
	b := n.args[1].evalValue(values, missing)
	if !a.Known() || !b.Known() {
		return Unknown
	}
	return truthOf(applyOperator(n.op, a, b))
}

// evalFirstOperand returns the value of an operator's first argument, or of n itself if n is a leaf.
func (n *fastEvalNode) evalFirstOperand(values VariableValues, missing *int) Value {
	if len(n.args) == 0 {
		return n.evalValue(values, missing)
	}
	return n.args[0].evalValue(values, missing)
}

func (n *fastEvalNode) evalIn(values VariableValues, missing *int) Truth {
	v := n.args[0].evalValue(values, missing)
	if !v.Known() {
		return Unknown
	}
	for _, s := range n.set {
		if compare(v, s) == 0 {
			return True
		}
	}
	return False
}

func applyOperator(op string, a, b Value) bool {
	switch op {
	case "startsWith":
		return strings.HasPrefix(a.text, b.text)
	case "endsWith":
		return strings.HasSuffix(a.text, b.text)
	}
	c := compare(a, b)
	switch op {
	case operators.Equals:
		return c == 0
	case operators.NotEquals:
		return c != 0
	case operators.Less:
		return c < 0
	case operators.LessEquals:
		return c <= 0
	case operators.Greater:
		return c > 0
	}
	return c >= 0
}

// compare orders two values of one type, or two numbers, as cel does.
func compare(a, b Value) int {
	switch {
	case a.kind == StringType:
		return strings.Compare(a.text, b.text)
	case a.kind == BoolType:
		return order(a.bits, b.bits)
	case a.kind == IntType && b.kind == IntType:
		return order(a.AsInt(), b.AsInt())
	case a.kind == IntType:
		return -compareFloatWithInt(b.AsFloat(), a.AsInt())
	case b.kind == IntType:
		return compareFloatWithInt(a.AsFloat(), b.AsInt())
	}
	return order(a.AsFloat(), b.AsFloat())
}

// compareFloatWithInt orders a float and an int; the float may lie beyond all ints.
func compareFloatWithInt(f float64, i int64) int {
	switch {
	case f < math.MinInt64:
		return -1
	case f > math.MaxInt64:
		return 1
	}
	return order(f, float64(i))
}

func order[T int64 | uint64 | float64](a, b T) int {
	switch {
	case a < b:
		return -1
	case a > b:
		return 1
	}
	return 0
}

func not(t Truth) Truth {
	switch t {
	case True:
		return False
	case False:
		return True
	}
	return Unknown
}

func truthOf(b bool) Truth {
	if b {
		return True
	}
	return False
}

// ConstantsComparedWith returns the distinct constants that the condition compares a variable with, in source order. The boolean reports
// whether the variable is used only in those comparisons. If so, all values between two neighbouring constants give the same
// result.
func (c *Condition) ConstantsComparedWith(varIndex int) (consts []Value, noOtherUses bool) {
	if c.direct == nil {
		return nil, !slices.Contains(c.reads, varIndex)
	}
	noOtherUses = true
	c.direct.collectComparedConstants(varIndex, &consts, &noOtherUses)
	return consts, noOtherUses
}

func (n *fastEvalNode) collectComparedConstants(varIndex int, consts *[]Value, noOtherUses *bool) {
	add := func(v Value) {
		if !slices.Contains(*consts, v) {
			*consts = append(*consts, v)
		}
	}
	mentions := false
	for _, a := range n.args {
		mentions = mentions || a.op == "var" && a.index == varIndex
		a.collectComparedConstants(varIndex, consts, noOtherUses)
	}
	if !mentions {
		return
	}
	for _, s := range n.set {
		add(s)
	}
	for _, a := range n.args {
		switch {
		case a.op == "const":
			add(a.value)
		case len(n.args) == 2 && n.comparesValues() && !(a.op == "var" && a.index == varIndex):
			*noOtherUses = false // compared with another variable
		}
	}
	if n.op == "startsWith" || n.op == "endsWith" {
		*noOtherUses = false
	}
}

// comparesValues reports whether n is an operator other than && and ||.
func (n *fastEvalNode) comparesValues() bool {
	return n.op != operators.LogicalAnd && n.op != operators.LogicalOr
}
