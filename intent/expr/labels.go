package expr

import (
	"errors"
	"slices"
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
)

// byName begins the name of the variable that stands for labels['NAME']. No bare name can.
const byName = "label:"

// indexesToNames replaces each labels['NAME'] by a variable. A map would take the bare name
// from a label that is called labels, and would fail on a host that lacks NAME.
func indexesToNames(parsed *cel.Ast) {
	ast.PostOrderVisit(parsed.NativeRep().Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		if e.Kind() != ast.CallKind || e.AsCall().FunctionName() != operators.Index {
			return
		}
		args := e.AsCall().Args()
		if args[0].AsIdent() != "labels" || args[1].Kind() != ast.LiteralKind {
			return
		}
		if name, ok := args[1].AsLiteral().Value().(string); ok {
			e.SetKindCase(ast.NewExprFactory().NewIdent(e.ID(), byName+name))
		}
	}))
}

// IndexesLabels reports whether a valid placement expression has the form labels['NAME'].
func IndexesLabels(src string) bool {
	if !strings.Contains(src, "labels") {
		return false // without the cost of compiling
	}
	p, err := CompilePlacement(src)
	return err == nil && slices.ContainsFunc(p.labels, func(l string) bool { return strings.HasPrefix(l, byName) })
}

// withLabelHint adds the remedy to the errors that a label causes whose name is no identifier.
func withLabelHint(err error) error {
	var e *Error
	if !errors.As(err, &e) {
		return err
	}
	if name, ok := strings.CutPrefix(e.Why, "reserved identifier: "); ok {
		e.Why += "; write labels['" + name + "']"
	} else if strings.HasPrefix(e.Why, "- cannot") || strings.HasPrefix(e.Why, "/ cannot") || strings.Contains(e.Why, "field selection") {
		e.Why += "; write a label with -, . or / in its name as labels['disk-type']"
	}
	return err
}
