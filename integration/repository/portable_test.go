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

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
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

func TestClientCompilesForMacOS(t *testing.T) { checkTypes(t, "darwin") }

func TestAgentCompilesForARM(t *testing.T) {
	checkTypes(t, "linux")
	if err := tiertest.Run(".", "env", "GOOS=linux", "GOARCH=arm64", "go", "build", "./internal/lib/spawn"); err != nil {
		t.Errorf("assemble: %v", err)
	}
}

// checkTypes checks our own code for a system on arm64, against the declarations of all that it
// imports. It finds the same errors as a build, which takes minutes and is left to make release.
func checkTypes(t *testing.T, system string) {
	t.Helper()
	tiertest.Slow(t, "reads the sources of all dependencies")
	list := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,Module", "./cmd/ganglion")
	list.Env, list.Stderr = append(os.Environ(), "GOOS="+system, "GOARCH=arm64", "CGO_ENABLED=0"), os.Stderr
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
