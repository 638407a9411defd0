package intent

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// The values of Change.Op and Change.Kind.
const (
	OpAdd    = "add"
	OpChange = "change"
	OpRemove = "remove"

	ChangeApp    = "app"
	ChangeReflex = "reflex"
	ChangeSense  = "sense"
	ChangeLive   = "live" // a program that generates declarations; listed when a snapshot is restored

	ChangeBackupTarget = "backup_target"
	ChangeNotify       = "notify"
	ChangeHost         = "host"
	ChangeIngress      = "ingress" // the mesh's single ingress; Change.Name is always IngressName
	ChangeSecret       = "secret"  // a secret that is sent with an apply; its Change has no fields
)

// Change describes how one declaration differs between two sets of intents.
type Change struct {
	Op     string        `json:"op"`   // add, change or remove
	Kind   string        `json:"kind"` // ChangeApp, ChangeReflex, …
	Name   string        `json:"name"`
	Fields []FieldChange `json:"fields"` // for add: the fields that differ from the defaults; for remove: none
}

// FieldChange is one field that differs. From and To are decoded JSON values; nil means absent.
type FieldChange struct {
	Path string `json:"path"` // path of the field, such as run.env.MODE or checks[0].every
	From any    `json:"from"`
	To   any    `json:"to"`
}

// onlySpellsHostNetwork reports whether the change is between the two stored forms of the host's network.
func (c FieldChange) onlySpellsHostNetwork() bool {
	return c.Path == "run.network" && (c.From == nil && c.To == NetworkHost || c.From == NetworkHost && c.To == nil)
}

// Diff lists the declarations that were added, changed or removed. Declarations are matched by kind and name. Defaults are
// filled in on both sides first, so spelling out a default is not a change.
func Diff(old, new Intents) []Change {
	changes := []Change{}
	for _, k := range kinds {
		changes = append(changes, k.diff(&old, &new)...)
	}
	return changes
}

// diffDeclarationsByName compares two lists of declarations by name. For an added declaration it lists only the settings
// that differ from the defaults, which the defaultsFor callback supplies.
func diffDeclarationsByName[T any](kind string, old, new []T, nameOf func(T) string, defaultsFor func(T) T) []Change {
	oldByName, newByName := make(map[string]T), make(map[string]T)
	for _, v := range old {
		oldByName[nameOf(v)] = v
	}
	for _, v := range new {
		newByName[nameOf(v)] = v
	}

	allNames := make(map[string]bool, len(oldByName)+len(newByName))
	for n := range oldByName {
		allNames[n] = true
	}
	for n := range newByName {
		allNames[n] = true
	}

	changes := []Change{}
	for _, n := range sortedKeys(allNames) {
		from, inOld := oldByName[n]
		to, inNew := newByName[n]
		switch {
		case !inOld:
			fields := diffFields(defaultsFor(to), to)
			for i := range fields {
				fields[i].From = nil
			}
			changes = append(changes, Change{OpAdd, kind, n, fields})
		case !inNew:
			changes = append(changes, Change{OpRemove, kind, n, []FieldChange{}})
		default:
			if fields := slices.DeleteFunc(diffFields(from, to), FieldChange.onlySpellsHostNetwork); len(fields) > 0 {
				changes = append(changes, Change{OpChange, kind, n, fields})
			}
		}
	}
	return changes
}

func diffFields(old, new any) []FieldChange {
	oldValues, newValues := make(map[string]any), make(map[string]any)
	flatten(oldValues, "", toGenericJSON(old))
	flatten(newValues, "", toGenericJSON(new))

	allPaths := make(map[string]bool, len(oldValues)+len(newValues))
	for p := range oldValues {
		allPaths[p] = true
	}
	for p := range newValues {
		allPaths[p] = true
	}

	fields := []FieldChange{}
	for _, p := range sortedKeys(allPaths) {
		if !reflect.DeepEqual(oldValues[p], newValues[p]) && !strings.HasPrefix(p, "run.layers.") { // the layers follow from run.digest
			fields = append(fields, FieldChange{Path: p, From: oldValues[p], To: newValues[p]})
		}
	}
	return fields
}

// toGenericJSON returns v as the generic values of encoding/json, so that the paths
// and values of a diff are those that users write and scripts read.
func toGenericJSON(v any) any {
	data, err := json.Marshal(v)
	if err != nil { // only for NaN, which Validate refuses
		return fmt.Sprint(v)
	}
	var out any
	_ = json.Unmarshal(data, &out) // the output of Marshal is valid
	return out
}

// flatten stores each leaf of the JSON value v in out, keyed by its path. A list of plain values is one leaf, so that a
// command line is shown whole.
func flatten(out map[string]any, path string, v any) {
	switch v := v.(type) {
	case map[string]any:
		if len(v) == 0 && path != "" {
			out[path] = v // an empty object counts as a value: it declares a dynamic port, for example
			return
		}
		for k, e := range v {
			if path == "" {
				flatten(out, k, e)
			} else {
				flatten(out, path+"."+k, e)
			}
		}
	case []any:
		if !slices.ContainsFunc(v, isObject) {
			out[path] = v
			return
		}
		for i, e := range v {
			flatten(out, path+"["+strconv.Itoa(i)+"]", e)
		}
	default:
		out[path] = v
	}
}

func isObject(v any) bool { _, ok := v.(map[string]any); return ok }
