package state

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var recordRelease = flag.Bool("release", false, "record the stored fields as released")

// releasedFields lists each field that a release has stored: level, name and name on the wire.
const releasedFields = "testdata/released.fields"

// storedField is a field of a log entry or snapshot.
type storedField struct {
	level uint // the lowest level, from the floor on, at which it can be stored
	wire  string
}

// StoredFields returns the fields of log entries and snapshots, by "package.Type.Field". It
// also passes each field to the functions in visit.
func StoredFields(t *testing.T, visit ...func(name string, f reflect.StructField)) map[string]storedField {
	own, fields := indexFeatures(features, func(Feature) bool { return true }).byField, map[string]storedField{}
	var walk func(typ reflect.Type, outer uint)
	walk = func(typ reflect.Type, outer uint) {
		switch typ.Kind() {
		case reflect.Map:
			walk(typ.Key(), outer)
			walk(typ.Elem(), outer)
		case reflect.Pointer, reflect.Slice, reflect.Array:
			walk(typ.Elem(), outer)
		case reflect.Interface:
			t.Errorf("%s is stored, and an interface hides its fields from this test", typ)
		case reflect.Struct:
			for f := range typ.Fields() {
				name, tag := typ.String()+"."+f.Name, f.Tag.Get("json")
				level := max(outer, own[name].Level)
				if seen, ok := fields[name]; ok && seen.level <= level || tag == "-" || !f.IsExported() && !f.Anonymous {
					continue
				}
				omitted := strings.Contains(tag, ",omitzero") || strings.Contains(tag, ",omitempty") && f.Type.Kind() != reflect.Struct
				if level > outer && !omitted {
					t.Errorf("%s is stored even when unset, which halts a voter below level %d: tag it omitzero", name, level)
				}
				fields[name] = storedField{level, cmp.Or(wireName(f), f.Name)}
				for _, v := range visit {
					v(name, f)
				}
				walk(f.Type, level)
			}
		}
	}
	for _, root := range []reflect.Type{reflect.TypeFor[envelope](), reflect.TypeFor[Command](), reflect.TypeFor[stateSnapshot]()} {
		walk(root, MinLevel)
	}
	return fields
}

func readReleasedFields(t *testing.T) map[string]storedField {
	data, err := os.ReadFile(releasedFields)
	if err != nil {
		t.Fatal(err)
	}
	fields := map[string]storedField{}
	for line := range strings.Lines(string(data)) {
		var name string
		var f storedField
		if _, err := fmt.Sscan(line, &f.level, &name, &f.wire); err != nil {
			t.Fatalf("%s: %q: %v", releasedFields, line, err)
		}
		fields[name] = f
	}
	return fields
}

// A voter halts at a field that it does not know. A new field therefore needs a level that no
// release has, also within a field that has a level already.
func TestNewRaftStateFieldsRequireAnUnreleasedFeatureLevel(t *testing.T) {
	fields := StoredFields(t)
	added, released := maps.Clone(fields), uint(0)
	for name, was := range readReleasedFields(t) {
		if now := fields[name]; now != (storedField{max(was.level, MinLevel), was.wire}) {
			t.Errorf("%s was released as %+v, and is now %+v: only its name in Go may change, also in %s", name, was, now, releasedFields)
		}
		fields[name], released = was, max(released, was.level)
		delete(added, name)
	}
	for _, name := range slices.Sorted(maps.Keys(added)) {
		if added[name].level <= released {
			t.Errorf("%s is new and would halt a voter of level %d: list it in features at level %d", name, released, released+1)
		}
	}
	if Level > released+1 {
		t.Errorf("Level is %d, and level %d was released last: use one new level a release, and record a release with -release", Level, released)
	}
	if *recordRelease && !t.Failed() {
		var lines []string
		for name, f := range fields {
			lines = append(lines, fmt.Sprintln(f.level, name, f.wire))
		}
		slices.Sort(lines)
		if err := os.WriteFile(releasedFields, []byte(strings.Join(lines, "")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// The table lists only stored fields, each once, and none above the level of this release.
func TestVersionGatedFeaturesNameOnlyFieldsStoredInRaft(t *testing.T) {
	fields := StoredFields(t)
	for _, f := range features {
		if f.Level <= MinLevel || f.Level > Level || (f.onHosts || f.form != nil) && f.Name == "" {
			t.Errorf("%+v needs a level from %d to %d, and a name if it is a form or hosts must know it", f, MinLevel+1, Level)
		}
		for _, name := range f.Fields {
			if _, ok := fields[name]; !ok {
				t.Errorf("%s is not a stored field, or is listed twice", name)
			}
			delete(fields, name)
		}
	}
}

// A voter of any release may be applying these commands, and halts at a field that it does not know.
func TestCommandsAllowedBelowTheFloorHaveOnlyFieldsOfTheFirstRelease(t *testing.T) {
	released := readReleasedFields(t)
	var check func(owner reflect.Type, f reflect.StructField)
	check = func(owner reflect.Type, f reflect.StructField) {
		if was, ok := released[owner.String()+"."+f.Name]; !ok || was.level > 0 {
			t.Errorf("%s.%s is allowed below the floor, and some voters cannot decode it", owner, f.Name)
		}
		typ := f.Type
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, typ.Kind()) {
			typ = typ.Elem()
		}
		for i := 0; typ.Kind() == reflect.Struct && i < typ.NumField(); i++ {
			check(typ, typ.Field(i))
		}
	}
	for f := range reflect.TypeFor[Command]().Fields() {
		var c Command
		if f.Type.Kind() == reflect.Pointer {
			reflect.ValueOf(&c).Elem().FieldByIndex(f.Index).Set(reflect.New(f.Type.Elem()))
		}
		if c.AllowedBelowFloor() {
			check(reflect.TypeOf(c), f)
		}
	}
}
