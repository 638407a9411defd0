package expr

import (
	"maps"
	"slices"
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// HostLabels is the variable that conditions may index by the name of a label. Its value is the
// result of JoinLabels.
const HostLabels = "host.labels"

// labelLookupFunc is the internal CEL function that implements host.labels[…]. Users cannot call it directly, because "@" is
// not valid in an identifier.
const labelLookupFunc = "@label"

// mistypedLabel matches the wrong ways in which people name a label in a condition, such as labels.zone.
var mistypedLabel = lazyregexp.New(`^(?:host\.)?labels?\.(.+)`)

// JoinLabels writes labels as one text: role=db,zone=a. A comma in a value is doubled.
func JoinLabels(labels map[string]string) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, name+"="+strings.ReplaceAll(labels[name], ",", ",,"))
	}
	return strings.Join(pairs, ",")
}

// findLabelValue returns the value of a label in the result of JoinLabels, empty if there is none.
func findLabelValue(encodedLabels, name string) string {
	const comma = "\x00" // NUL can stand in for an escaped comma, because no label contains it
	for pair := range strings.SplitSeq(strings.ReplaceAll(encodedLabels, ",,", comma), ",") {
		if value, ok := strings.CutPrefix(pair, name+"="); ok {
			return strings.ReplaceAll(value, comma, ",")
		}
	}
	return ""
}

func labelFunction() cel.EnvOption {
	return cel.Function(labelLookupFunc, cel.Overload("label", []*cel.Type{cel.StringType, cel.StringType}, cel.StringType,
		cel.BinaryBinding(func(joined, name ref.Val) ref.Val {
			return types.String(findLabelValue(string(joined.(types.String)), string(name.(types.String))))
		})))
}

// indexesHostLabels reports whether a call is host.labels[…].
func indexesHostLabels(call ast.Expr) bool {
	if call.AsCall().FunctionName() != operators.Index {
		return false
	}
	name, _ := dottedName(call.AsCall().Args()[0], map[int64]bool{})
	return name == HostLabels
}

// labelIndexesToCalls replaces each host.labels[…] by a call of labelLookupFunc.
func labelIndexesToCalls(parsed *cel.Ast) {
	ast.PostOrderVisit(parsed.NativeRep().Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		if e.Kind() == ast.CallKind && indexesHostLabels(e) {
			e.SetKindCase(ast.NewExprFactory().NewCall(e.ID(), labelLookupFunc, e.AsCall().Args()...))
		}
	}))
}
