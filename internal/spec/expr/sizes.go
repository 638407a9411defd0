package expr

import (
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/types"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// sizeOrText matches a size such as 2GiB or 1.5 GB as its first group. It also matches strings and
// names, so that no size is found within them.
var sizeOrText = lazyregexp.New(`(?i)"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[a-z_]\w*|((?:\b\d+(?:\.\d+)?|\.\d+) ?[kmgt]i?b)\b`)

// parseWithSizeLiterals parses a condition that may contain size literals such as 2GiB, which CEL lacks. For parsing, each
// size is masked by an identifier of the same length, which keeps the columns of errors correct.
func parseWithSizeLiterals(env *cel.Env, src string) (*cel.Ast, error) {
	if len(src) > maxSource {
		return parse(env, src) // parse refuses a source that is too long
	}

	masked, sizes := []byte(src), map[int]intent.Bytes{} // sizes maps the character offset of each size literal to its value
	for _, match := range sizeOrText().FindAllStringSubmatchIndex(src, -1) {
		from, to := match[2], match[3]
		var size intent.Bytes
		if from < 0 || size.UnmarshalText([]byte(src[from:to])) != nil {
			continue
		}
		sizes[len([]rune(src[:from]))] = size
		copy(masked[from:], strings.Repeat("_", to-from))
	}

	parsed, err := parse(env, string(masked))
	if err != nil {
		return nil, err
	}

	// Each size literal was parsed as a dummy identifier. Replace those with the number of bytes.
	tree := parsed.NativeRep()
	ast.PostOrderVisit(tree.Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		at, _ := tree.SourceInfo().GetOffsetRange(e.ID())
		if size, ok := sizes[int(at.Start)]; ok && e.Kind() == ast.IdentKind {
			e.SetKindCase(ast.NewExprFactory().NewLiteral(e.ID(), types.Int(size)))
		}
	}))
	return parsed, nil
}
