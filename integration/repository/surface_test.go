package repository_test

import (
	goflag "flag"
	"go/types"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var updateSurface = goflag.Bool("update", false, "add what is new to testdata/surface.txt")

// surfaceFile lists the interface of scripts, with one line for each command, flag, configuration key, route and JSON field.
const surfaceFile = "integration/repository/testdata/surface.txt"

// TestCommandsRoutesAndJSONOnlyGrow checks that no released name is removed or renamed. With -update it adds new lines. Lines
// are only removed by hand. The tests of integration/fromgo guard the Go names.
func TestCommandsRoutesAndJSONOnlyGrow(t *testing.T) {
	commandsAndRoutes := slices.Compact(slices.Sorted(slices.Values(slices.Concat(commandLines(t), routeLines(t)))))
	fresh := slices.Concat(commandsAndRoutes, jsonLines(t))
	kept := strings.Split(strings.TrimSpace(text(t, surfaceFile)), "\n")
	for _, line := range kept {
		if i := slices.Index(fresh, line); i >= 0 {
			fresh = slices.Delete(fresh, i, i+1)
		} else {
			t.Errorf("removed or changed, though users may rely on it: %s", line)
		}
	}

	if *updateSurface {
		all := slices.Sorted(slices.Values(slices.Concat(kept, fresh)))
		if err := os.WriteFile(surfaceFile, []byte(strings.Join(all, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if len(fresh) > 0 {
		t.Errorf("not recorded yet; run go test -tags heavy -run %s ./integration/repository -update:\n%s", t.Name(), strings.Join(fresh, "\n"))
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

// jsonLines lists the JSON fields of the types that users send and get: those of the packages for users and of the transport,
// and the types that their fields reach. A line names no package, so a type may move. If two types of one name have the same
// field, its line appears twice.
func jsonLines(t *testing.T) (out []string) {
	t.Helper()
	var queue []*types.TypeName
	name := func(obj *types.TypeName) string {
		if !slices.Contains(queue, obj) {
			queue = append(queue, obj)
		}
		return obj.Name()
	}
	for _, obj := range exportedNames(t, forUsers+" internal/wire") {
		if typ, ok := obj.(*types.TypeName); ok && !typ.IsAlias() {
			name(typ)
		}
	}
	for i := 0; i < len(queue); i++ {
		for _, field := range jsonFields(queue[i].Type(), name) {
			out = append(out, "json "+queue[i].Name()+"."+field)
		}
	}
	return out
}

// jsonFields lists the key and the kind of each JSON field of a struct. It calls name for the structs in those fields.
func jsonFields(typ types.Type, name func(*types.TypeName) string) (out []string) {
	switch u := typ.Underlying().(type) {
	case *types.Pointer:
		return jsonFields(u.Elem(), name)
	case *types.Struct:
		for i := range u.NumFields() {
			key, _, _ := strings.Cut(reflect.StructTag(u.Tag(i)).Get("json"), ",")
			switch f := u.Field(i); {
			case f.Embedded() && key == "":
				out = append(out, jsonFields(f.Type(), name)...)
			case key != "" && key != "-":
				out = append(out, key+" "+jsonKind(f.Type(), name))
			}
		}
	}
	return out
}

func jsonKind(typ types.Type, name func(*types.TypeName) string) string {
	switch u := typ.Underlying().(type) {
	case *types.Pointer:
		return jsonKind(u.Elem(), name)
	case *types.Slice:
		return "[]" + jsonKind(u.Elem(), name)
	case *types.Array:
		return "[]" + jsonKind(u.Elem(), name)
	case *types.Map:
		return "{}" + jsonKind(u.Elem(), name)
	case *types.Struct:
		if named, ok := types.Unalias(typ).(*types.Named); ok {
			return name(named.Obj())
		}
		return "{" + strings.Join(jsonFields(u, name), ", ") + "}"
	}
	return typ.Underlying().String()
}
