package repository_test

import (
	"go/ast"
	"go/types"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// Each command and each helper process initialises all packages. A lazy expression saves that work, but an error in it
// would show only at its first use.
func TestPackageLevelRegexpsAreCompiledLazilyAndAreValid(t *testing.T) {
	checked := 0
	for dir, files := range sources(t) {
		if strings.HasSuffix(dir, "test") || within(dir, "integration/ examples/") {
			continue
		}
		for _, call := range packageLevelCalls(files) {
			switch types.ExprString(call.Fun) {
			case "regexp.MustCompile":
				t.Errorf("%s runs %s at each start; use lazyregexp.New", dir, types.ExprString(call))
			case "lazyregexp.New":
				if literal, ok := call.Args[0].(*ast.BasicLit); ok {
					checked++
					expr, _ := strconv.Unquote(literal.Value)
					if _, err := regexp.Compile(expr); err != nil {
						t.Errorf("%s: %v", dir, err)
					}
				}
			}
		}
	}
	if checked == 0 {
		t.Error("no lazy expression was found")
	}
}

// packageLevelCalls returns the calls that stand outside of all functions.
func packageLevelCalls(files []*ast.File) (calls []*ast.CallExpr) {
	for _, f := range files {
		ast.Inspect(f, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok {
				calls = append(calls, call)
			}
			_, isBody := n.(*ast.BlockStmt)
			return !isBody
		})
	}
	return calls
}
