// Package debuginfo prepares an agent's data for a bug report. Declarations and the output of
// programs may hold passwords, and errors and reasons may quote both. So text is omitted unless a
// list in this package admits it.
package debuginfo

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
)

// omitted stands in for text that is not admitted.
const omitted = "(omitted)"

// JSON encodes v with its numbers, times and keys of maps, and with the text of admitted fields.
func JSON(v any) ([]byte, error) { return json.MarshalIndent(sift(reflect.ValueOf(v), false), "", " ") }

// Event is like JSON for an event, on one line. An event of an unknown type has no data.
func Event(e events.Event) ([]byte, error) {
	data, _ := e.Payload() // nil on an error
	var err error
	if e.Data, err = json.Marshal(sift(reflect.ValueOf(data), false)); err != nil {
		return nil, err
	}
	return json.Marshal(e)
}

// sift returns a copy of v for encoding/json. keep admits the strings of v, except those in structs.
func sift(v reflect.Value, keep bool) any {
	switch kind := v.Kind(); {
	case kind == reflect.Invalid:
		return nil
	case kind == reflect.Pointer, kind == reflect.Interface:
		return sift(v.Elem(), keep)
	case kind == reflect.Bool, v.CanInt(), v.CanUint(), v.CanFloat(), v.Type() == reflect.TypeFor[time.Time]():
		return v.Interface()
	case kind == reflect.String && keep:
		return v.String()
	case kind == reflect.Struct:
		return siftFields(v, map[string]any{})
	case kind == reflect.Map && v.Type().Key().Kind() == reflect.String:
		out := make(map[string]any, v.Len())
		for key, value := range v.Seq2() {
			out[key.String()] = sift(value, keep)
		}
		return out
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		out := make([]any, v.Len())
		for i := range out {
			out[i] = sift(v.Index(i), keep)
		}
		return out
	}
	return omitted
}

// siftFields adds the non-zero fields of a struct to out, under their names in JSON.
func siftFields(v reflect.Value, out map[string]any) map[string]any {
	names := strings.Fields(admitted[v.Type().String()])
	for i := range v.NumField() {
		field, value := v.Type().Field(i), v.Field(i)
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case !field.IsExported() || name == "-" || value.IsZero():
		case field.Anonymous && value.Kind() == reflect.Struct:
			siftFields(value, out)
		default:
			out[cmp.Or(name, field.Name)] = sift(value, slices.Contains(names, field.Name))
		}
	}
	return out
}
