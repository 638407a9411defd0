package repository_test

import (
	"go/ast"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

// drawnFunction matches the last word of a line in a diagram: a package's directory, maybe a type, and a function.
var drawnFunction = regexp.MustCompile(`(?m)  ([a-z/]+)\.([\w.]+)$`)

// TestFunctionsNamedInDesignDiagramsExist checks that each function in the diagrams of the design exists.
func TestFunctionsNamedInDesignDiagramsExist(t *testing.T) {
	declared := map[string]bool{}
	for dir, files := range sources(t) {
		for _, file := range files {
			for _, decl := range file.Decls {
				if f, ok := decl.(*ast.FuncDecl); ok {
					declared[dir+"."+receiverPrefix(f)+f.Name.Name] = true
				}
			}
		}
	}

	diagrams := fenced(t, "docs/internals/design.md", "text")
	if len(diagrams) < 4 {
		t.Errorf("%d diagrams", len(diagrams))
	}
	for _, diagram := range diagrams {
		names := drawnFunction.FindAllString(diagram.body, -1)
		if len(names) < 5 {
			t.Errorf("this diagram names %d functions:\n%s", len(names), diagram.body)
		}
		for _, name := range names {
			if name = strings.TrimSpace(name); !declared[name] {
				t.Errorf("there is no function %s", name)
			}
		}
	}
}

// receiverPrefix returns "Type." for a method, and "" for a function.
func receiverPrefix(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	return strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*") + "."
}
