package repository_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/tiertest"
)

// checked holds type-checked packages by their import paths.
type checked map[string]*types.Package

func (c checked) Import(path string) (*types.Package, error) {
	for _, name := range []string{path, "vendor/" + path} { // the standard library has a vendor directory
		if pkg := c[name]; pkg != nil {
			return pkg, nil
		}
	}
	return nil, fmt.Errorf("package %s was not listed", path)
}

// A build for macOS takes minutes, and only make check does it. This finds the same errors in our
// own code: it checks its types for that system, against the declarations of all that it imports.
func TestClientCompilesForMacOS(t *testing.T) {
	tiertest.Slow(t, "reads the sources of all dependencies")
	list := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,Module", "./cmd/ganglion")
	list.Env, list.Stderr = append(os.Environ(), "GOOS=darwin", "GOARCH=arm64", "CGO_ENABLED=0"), os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	done, fset := checked{"unsafe": types.Unsafe}, token.NewFileSet()
	for listed := json.NewDecoder(bytes.NewReader(out)); listed.More(); {
		var pkg struct {
			ImportPath, Dir string
			GoFiles         []string
			Module          struct{ Main bool }
		}
		if err := listed.Decode(&pkg); err != nil {
			t.Fatal(err)
		}
		files := make([]*ast.File, len(pkg.GoFiles))
		for i, name := range pkg.GoFiles {
			if files[i], err = parser.ParseFile(fset, filepath.Join(pkg.Dir, name), nil, parser.SkipObjectResolution); err != nil {
				t.Fatal(err)
			}
		}
		checker := types.Config{Importer: done, IgnoreFuncBodies: !pkg.Module.Main, Error: func(err error) {
			if pkg.Module.Main {
				t.Error(err)
			}
		}}
		if done[pkg.ImportPath] == nil {
			done[pkg.ImportPath], _ = checker.Check(pkg.ImportPath, fset, files, nil) // Error gets every error
		}
	}
}
