package repository_test

import (
	"bytes"
	goflag "flag"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var updateSurface = goflag.Bool("update", false, "add what is new to testdata/surface.txt")

// surfaceFile lists the public interface, with one line for each command, flag, configuration
// key, route, JSON field, event field, and exported name of the public packages.
const surfaceFile = "integration/repository/testdata/surface.txt"

// publicPackages may be imported by users.
var publicPackages = []string{"intent", "intent/hcl", "events", "agent", "agent/api", "client"}

// answers are types outside of the public packages that the API answers with.
var answers = []string{"AppStatus", "Preview"}

// TestPublicAPIOnlyGrows checks that no released name is removed or renamed. With -update it
// adds new lines. Lines are only removed by hand.
func TestPublicAPIOnlyGrows(t *testing.T) {
	now := slices.Concat(commandLines(t), routeLines(t), typeLines(t))
	slices.Sort(now)
	now = slices.Compact(now)
	kept := strings.Split(strings.TrimSpace(text(t, surfaceFile)), "\n")
	if *updateSurface {
		kept = append(kept, now...)
		slices.Sort(kept)
		kept = slices.Compact(kept)
		if err := os.WriteFile(surfaceFile, []byte(strings.Join(kept, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, line := range kept {
		if _, ok := slices.BinarySearch(now, line); !ok {
			t.Errorf("removed or changed, though users may rely on it: %s", line)
		}
	}
	fresh := slices.DeleteFunc(now, func(line string) bool { return slices.Contains(kept, line) })
	if len(fresh) > 0 {
		t.Errorf("not recorded yet; run go test -tags heavy -run TestPublicAPIOnlyGrows ./integration/repository -update:\n%s", strings.Join(fresh, "\n"))
	}
}

// commandLines lists the commands with their flags; those of agent are the keys
// of agent.hcl and the environment too.
func commandLines(t *testing.T) (out []string) {
	t.Helper()
	bin := build(t)
	for _, command := range bin.commands(t) {
		out = append(out, "command "+command)
		for _, f := range bin.flags(t, strings.Fields(command)...) {
			out = append(out, "command "+command+" --"+f)
		}
	}
	return out
}

func routeLines(t *testing.T) (out []string) {
	t.Helper()
	for _, m := range route.FindAllStringSubmatch(text(t, "agent/internal/server/routes.go"), -1) {
		out = append(out, "route "+m[1])
	}
	return out
}

// typeLines lists the exported names of the public packages, and the JSON fields of their
// types.
func typeLines(t *testing.T) (out []string) {
	t.Helper()
	load, reached := loader(t), map[*types.TypeName]bool{}
	for _, name := range publicPackages {
		pkg := load(name)
		for _, id := range pkg.Scope().Names() {
			obj := pkg.Scope().Lookup(id)
			if !obj.Exported() {
				continue
			}
			out = append(out, exported(name, obj)...)
			reach(obj.Type(), reached)
			if _, isType := obj.(*types.TypeName); isType {
				out = append(out, jsonLines("json "+name+"."+id, obj.Type(), nil)...)
			}
		}
	}
	for obj := range reached {
		if name := strings.TrimPrefix(obj.Pkg().Path(), module); !slices.Contains(publicPackages, name) {
			out = append(out, slices.DeleteFunc(exported(name, obj), func(line string) bool { return strings.Contains(line, " func(") })...)
		}
	}
	for _, id := range answers {
		out = append(out, jsonLines("json "+id, load("consensus/topology").Scope().Lookup(id).Type(), nil)...)
	}
	return out
}

// reach adds the types of this module that a user can get at from typ: through fields, and through the
// signatures of the public packages. Their fields are promised too.
func reach(typ types.Type, reached map[*types.TypeName]bool) {
	switch u := types.Unalias(typ).(type) {
	case *types.Named:
		obj := u.Origin().Obj()
		if obj.Pkg() == nil || !strings.HasPrefix(obj.Pkg().Path(), module) || reached[obj] {
			return
		}
		reached[obj] = true
		reach(u.Underlying(), reached)
		for m := range u.Methods() {
			if m.Exported() && slices.Contains(publicPackages, strings.TrimPrefix(obj.Pkg().Path(), module)) {
				reach(m.Type(), reached)
			}
		}
	case *types.Struct:
		for f := range u.Fields() {
			if f.Exported() {
				reach(f.Type(), reached)
			}
		}
	case *types.Signature:
		for _, list := range []*types.Tuple{u.Params(), u.Results()} {
			for v := range list.Variables() {
				reach(v.Type(), reached)
			}
		}
	case interface{ Elem() types.Type }:
		reach(u.Elem(), reached)
	}
}

// loader loads packages of this module from the compiler's export data.
func loader(t *testing.T) func(dir string) *types.Package {
	t.Helper()
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./consensus/topology"}
	for _, p := range publicPackages {
		args = append(args, "./"+p)
	}
	list, err := exec.Command("go", args...).Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(list)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	imp := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		b, err := os.ReadFile(files[path])
		return io.NopCloser(bytes.NewReader(b)), err
	})
	return func(dir string) *types.Package {
		pkg, err := imp.Import(strings.TrimSuffix(module, "/") + "/" + dir)
		if err != nil {
			t.Fatal(err)
		}
		return pkg
	}
}

// exported lists an exported name with its type, its fields and its methods.
func exported(pkg string, obj types.Object) []string {
	short := func(p *types.Package) string { return p.Name() }
	name := "go " + pkg + "." + obj.Name()
	if _, isType := obj.(*types.TypeName); !isType {
		return []string{name + " " + types.TypeString(obj.Type(), short)}
	}
	out := []string{name}
	if st, ok := obj.Type().Underlying().(*types.Struct); ok {
		for f := range st.Fields() {
			if f.Exported() {
				out = append(out, name+"."+f.Name()+" "+types.TypeString(f.Type(), short))
			}
		}
	}
	for m := range types.NewMethodSet(types.NewPointer(obj.Type())).Methods() {
		if m.Obj().Exported() {
			out = append(out, name+"."+m.Obj().Name()+" "+types.TypeString(m.Type(), short))
		}
	}
	return out
}

// jsonLines lists the fields of the JSON of a type, each with its path and kind.
// within are the types around it: one that holds itself is listed once.
func jsonLines(path string, typ types.Type, within []types.Type) (out []string) {
	switch u := typ.Underlying().(type) {
	case *types.Pointer:
		return jsonLines(path, u.Elem(), within)
	case *types.Slice:
		return jsonLines(path+"[]", u.Elem(), within)
	case *types.Map:
		return jsonLines(path+"{}", u.Elem(), within)
	case *types.Basic:
		return []string{path + " " + u.Name()}
	case *types.Struct:
		if slices.Contains(within, typ) {
			return nil
		}
		within = append(slices.Clip(within), typ)
		for i := range u.NumFields() {
			tag, _, _ := strings.Cut(reflect.StructTag(u.Tag(i)).Get("json"), ",")
			switch f := u.Field(i); {
			case f.Embedded() && tag == "":
				out = append(out, jsonLines(path, f.Type(), within)...)
			case tag != "" && tag != "-":
				out = append(out, jsonLines(path+"."+tag, f.Type(), within)...)
			}
		}
	}
	return out
}
