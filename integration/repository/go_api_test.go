package repository_test

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// forUsers are the packages that docs/go.md offers to users.
const forUsers = "client intent intent/hcl events agent agent/api consensus/topology"

// notPromised are methods for the mesh that share unexported code with the validation, and so cannot leave their package.
const notPromised = "(intent.App).References (intent.App).Provides"

// A user must be able to name each type that the packages for users take or return. The findings about a rule and the states
// of its trouble are in package reflexes, which other modules can import.
func TestPackagesForUsersReachOnlyTypesForUsers(t *testing.T) {
	seen := map[*types.Named]bool{}
	var check func(path string, typ types.Type)
	member := func(path string, obj types.Object) {
		if f, ok := obj.(*types.Func); ok && within(strings.Replace(f.FullName(), module, "", 1), notPromised) {
			return
		}
		if field, isField := obj.(*types.Var); obj.Exported() || isField && field.Embedded() && !isHidden(field.Type()) {
			check(path+"."+obj.Name(), obj.Type())
		}
	}
	check = func(path string, typ types.Type) {
		switch u := types.Unalias(typ).(type) {
		case *types.Named:
			for arg := range u.TypeArgs().Types() {
				check(path, arg)
			}
			if u = u.Origin(); u.Obj().Pkg() == nil || !strings.HasPrefix(u.Obj().Pkg().Path(), module) {
				return
			}
			if !u.Obj().Exported() || !within(strings.TrimPrefix(u.Obj().Pkg().Path(), module), forUsers+" reflexes") {
				t.Errorf("%s has the type %s, which is not for users", path, u)
			} else if !seen[u] {
				seen[u] = true
				check(path, u.Underlying())
				for m := range u.Methods() {
					member(path, m)
				}
			}
		case *types.Struct:
			for f := range u.Fields() {
				member(path, f)
			}
		case *types.Interface:
			for m := range u.Methods() {
				member(path, m)
			}
		case *types.Signature:
			for _, v := range slices.AppendSeq(slices.Collect(u.Params().Variables()), u.Results().Variables()) {
				check(path, v.Type())
			}
		case *types.Map:
			check(path, u.Key())
			check(path, u.Elem())
		case interface{ Elem() types.Type }:
			check(path, u.Elem())
		}
	}
	for _, obj := range exportedNames(t, forUsers) {
		member(obj.Pkg().Name(), obj)
	}
}

func isHidden(typ types.Type) bool {
	return strings.HasPrefix(types.Unalias(typ).String(), module+"internal/lib/hidden.")
}

// exportedNames loads packages of this module from the compiler's export data, and returns their exported declarations.
func exportedNames(t *testing.T, dirs string) (out []types.Object) {
	t.Helper()
	var paths []string
	for dir := range strings.FieldsSeq(dirs) {
		paths = append(paths, module+dir)
	}
	list, err := exec.Command("go", append([]string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)...).Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(list)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}

	imp := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	for _, path := range paths {
		pkg, err := imp.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range pkg.Scope().Names() {
			if token.IsExported(name) {
				out = append(out, pkg.Scope().Lookup(name))
			}
		}
	}
	return out
}
