package expr

import (
	"errors"
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
)

// indexedLabelPrefix is the prefix of the variable that replaces labels['NAME']. No identifier can begin with it.
const indexedLabelPrefix = "label:"

// labelIndexesToVariables replaces each labels['NAME'] by a variable. A real map variable would collide with a label that is
// called labels, and indexing it would fail on a host that lacks NAME.
func labelIndexesToVariables(parsed *cel.Ast) {
	ast.PostOrderVisit(parsed.NativeRep().Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		if e.Kind() != ast.CallKind || e.AsCall().FunctionName() != operators.Index {
			return
		}
		args := e.AsCall().Args()
		if args[0].AsIdent() != "labels" || args[1].Kind() != ast.LiteralKind {
			return
		}
		if name, ok := args[1].AsLiteral().Value().(string); ok {
			e.SetKindCase(ast.NewExprFactory().NewIdent(e.ID(), indexedLabelPrefix+name))
		}
	}))
}

// withLabelHint adds the advice to write labels['NAME'] to errors that come from a label whose name is not an identifier.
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
