package repository_test

import (
	"go/ast"
	gobuild "go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The client builds on macOS, but that build takes minutes. This checks the part that breaks
// unnoticed: the files for other systems declare every name that their package uses.
func TestFilesForOtherSystemsAreComplete(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "other.go") {
			return err
		}
		imported := undefinedNames(t, filepath.Dir(path), "linux")
		for _, name := range undefinedNames(t, filepath.Dir(path), "darwin") {
			if !slices.Contains(imported, name) {
				t.Error(name)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// undefinedNames type-checks a package without its imports.
func undefinedNames(t *testing.T, dir, goos string) (found []string) {
	t.Helper()
	target := gobuild.Default
	target.GOOS = goos
	pkg, err := target.ImportDir(dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	files := make([]*ast.File, len(pkg.GoFiles))
	for i, name := range pkg.GoFiles {
		if files[i], err = parser.ParseFile(fset, filepath.Join(dir, name), nil, 0); err != nil {
			t.Fatal(err)
		}
	}
	checker := types.Config{Error: func(err error) {
		if strings.Contains(err.Error(), "undefined") {
			found = append(found, err.Error())
		}
	}}
	_, _ = checker.Check(dir, fset, files, nil) // Error gets every error
	return found
}
