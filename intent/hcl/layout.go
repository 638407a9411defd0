package hcl

import (
	"reflect"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
)

// keyOrders lists, for a struct type, the keys that come first in messages and in printed files. All others follow in
// the order of the struct. The structs cannot be reordered, because their order affects the version hash of an app.
var keyOrders = map[reflect.Type]struct{ listed, printed string }{
	reflect.TypeFor[intent.Intents](): {printed: "app reflex sense backup_target notify"},
	reflect.TypeFor[intent.App]():     {printed: "run port network route file mount"},
	reflect.TypeFor[intent.Run]():     {printed: "image command args timeout"},
	reflect.TypeFor[intent.Port]():    {"static service publish", "static service publish"},
	reflect.TypeFor[intent.Restart](): {"on", "on"},
	reflect.TypeFor[intent.Check]():   {"path port scheme headers status", "path port command every timeout grace failures live scheme status"},
}

// splitFields returns the fields of a struct that are HCL attributes, and those that are blocks. The second argument lists,
// separated by spaces, the keys to put at the front.
func splitFields(t reflect.Type, leadingKeys string) (attrs, blocks []fields.Field) {
	keys := strings.Fields(leadingKeys)
	place := func(f fields.Field) int {
		if i := slices.Index(keys, f.Key); i >= 0 {
			return i
		}
		return len(keys)
	}

	for _, f := range slices.SortedStableFunc(slices.Values(fields.Of(t)), func(a, b fields.Field) int { return place(a) - place(b) }) {
		switch {
		case f.Label || f.Derived:
		case f.Block == nil || hooks[hookKey{t, f.Key}].read != nil:
			attrs = append(attrs, f)
		default:
			blocks = append(blocks, f)
		}
	}
	return attrs, blocks
}

// labelOf returns the field of the struct v that holds its block's label, or the zero Value if there is none.
func labelOf(v reflect.Value) reflect.Value {
	for _, f := range fields.Of(v.Type()) {
		if f.Label {
			return v.Field(f.Index)
		}
	}
	return reflect.Value{}
}

// isLabelled reports whether a field holds any number of blocks, each with a label.
func isLabelled(v reflect.Value) bool { return v.Kind() == reflect.Map || v.Kind() == reflect.Slice }
