package intent

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// isStringTypeError reports whether err is a JSON type error at a place that takes a string.
func isStringTypeError(err error) bool {
	wrong, ok := errors.AsType[*json.UnmarshalTypeError](err)
	return ok && wrong.Type == reflect.TypeFor[string]()
}

// withQuotedScalars puts quotes around the numbers and booleans in the lists and maps of strings, so
// that "env": {"PORT": 8080} reads as it does in HCL. t is the type of the value in data.
func withQuotedScalars(data []byte, t reflect.Type) []byte {
	if !json.Valid(data) {
		return data
	}
	q := scalarQuoter{data: data, dec: json.NewDecoder(bytes.NewReader(data))}
	q.dec.UseNumber()
	q.copyValue(t, false)
	return append(q.out, data[q.copied:]...)
}

// scalarQuoter copies valid JSON, and puts quotes around numbers and booleans where the Go type expects a string.
type scalarQuoter struct {
	data, out []byte
	copied    int // how many bytes of data have been copied to out
	dec       *json.Decoder
}

// copyValue processes the next JSON value. t is its Go type, or nil if that is unknown. isElement is true inside a list
// or a map.
func (q *scalarQuoter) copyValue(t reflect.Type, isElement bool) {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	token, _ := q.dec.Token() // the JSON is valid
	switch token.(type) {
	case json.Delim:
		for q.dec.More() {
			var key json.Token
			if token == json.Delim('{') {
				key, _ = q.dec.Token()
			}
			q.copyValue(memberType(t, fmt.Sprint(key)), t != nil && t.Kind() != reflect.Struct)
		}
		_, _ = q.dec.Token()
	case json.Number, bool:
		if text, end := fmt.Sprint(token), int(q.dec.InputOffset()); isElement && t == reflect.TypeFor[string]() {
			q.out, q.copied = append(append(q.out, q.data[q.copied:end-len(text)]...), `"`+text+`"`...), end
		}
	}
}

// memberType returns the element type of a map or slice t, or the type of the struct field with this JSON name, or nil.
func memberType(t reflect.Type, name string) reflect.Type {
	switch {
	case t == nil:
	case t.Kind() == reflect.Map, t.Kind() == reflect.Slice:
		return t.Elem()
	case t.Kind() == reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			if key, _, _ := strings.Cut(f.Tag.Get("json"), ","); key == name {
				return f.Type
			}
		}
	}
	return nil
}
