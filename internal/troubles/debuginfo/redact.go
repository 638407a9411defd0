// Package debuginfo prepares an agent's data for a bug report. Declarations and the output of programs may hold passwords,
// and errors and reasons may quote both. So all text is omitted unless an allow-list in this package permits it.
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

// omitted is the placeholder for redacted text in a bug report.
const omitted = "(omitted)"

// RedactedJSON encodes v for a bug report. It keeps numbers, times and map keys, and omits all text except that of allow-listed
// fields.
func RedactedJSON(v any) ([]byte, error) {
	return json.MarshalIndent(redact(reflect.ValueOf(v), false), "", " ")
}

// RedactedEventJSON encodes an event for a bug report as one line of RedactedJSON. Text in its payload is redacted unless the field is
// allow-listed. The payload of an unknown event type is dropped.
func RedactedEventJSON(e events.Event) ([]byte, error) {
	data, _ := e.Payload() // nil on an error
	var err error
	if e.Data, err = json.Marshal(redact(reflect.ValueOf(data), false)); err != nil {
		return nil, err
	}
	return json.Marshal(e)
}

// redact returns a copy of v for encoding/json, with its text omitted. If keep is true, strings in v are kept, except inside
// structs, where allowedFields decides for each field.
func redact(v reflect.Value, keep bool) any {
	switch kind := v.Kind(); {
	case kind == reflect.Invalid:
		return nil
	case kind == reflect.Pointer, kind == reflect.Interface:
		return redact(v.Elem(), keep)
	case kind == reflect.Bool, v.CanInt(), v.CanUint(), v.CanFloat(), v.Type() == reflect.TypeFor[time.Time]():
		return v.Interface()
	case kind == reflect.String && keep:
		return v.String()
	case kind == reflect.Struct:
		return redactFields(v, map[string]any{})
	case kind == reflect.Map && v.Type().Key().Kind() == reflect.String:
		out := make(map[string]any, v.Len())
		for key, value := range v.Seq2() {
			out[key.String()] = redact(value, keep)
		}
		return out
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		out := make([]any, v.Len())
		for i := range out {
			out[i] = redact(v.Index(i), keep)
		}
		return out
	}
	return omitted
}

// redactFields adds the non-zero fields of a struct to out, redacted, under their RedactedJSON names.
func redactFields(v reflect.Value, out map[string]any) map[string]any {
	names := strings.Fields(allowedFields[v.Type().String()])
	for i := range v.NumField() {
		field, value := v.Type().Field(i), v.Field(i)
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case !field.IsExported() || name == "-" || value.IsZero():
		case field.Anonymous && value.Kind() == reflect.Struct:
			redactFields(value, out)
		default:
			out[cmp.Or(name, field.Name)] = redact(value, slices.Contains(names, field.Name))
		}
	}
	return out
}
