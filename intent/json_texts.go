package intent

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// wantsText reports whether err is about a value in a place that takes a string.
func wantsText(err error) bool {
	wrong, ok := errors.AsType[*json.UnmarshalTypeError](err)
	return ok && wrong.Type == reflect.TypeFor[string]()
}

// withQuotedTexts puts quotes around the numbers and booleans in the lists and maps of strings, so
// that "env": {"PORT": 8080} reads as it does in HCL. t is the type of the value in data.
func withQuotedTexts(data []byte, t reflect.Type) []byte {
	if !json.Valid(data) {
		return data
	}
	q := quoter{data: data, dec: json.NewDecoder(bytes.NewReader(data))}
	q.dec.UseNumber()
	q.value(t, false)
	return append(q.out, data[q.done:]...)
}

// quoter copies valid JSON.
type quoter struct {
	data, out []byte
	done      int // the bytes of data that out has
	dec       *json.Decoder
}

// value reads the next value. t is nil if its type is not known.
func (q *quoter) value(t reflect.Type, element bool) {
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
			q.value(typeIn(t, fmt.Sprint(key)), t != nil && t.Kind() != reflect.Struct)
		}
		_, _ = q.dec.Token()
	case json.Number, bool:
		if text, end := fmt.Sprint(token), int(q.dec.InputOffset()); element && t == reflect.TypeFor[string]() {
			q.out, q.done = append(append(q.out, q.data[q.done:end-len(text)]...), `"`+text+`"`...), end
		}
	}
}

// typeIn returns the type of an element or of the field with a JSON name, or nil.
func typeIn(t reflect.Type, name string) reflect.Type {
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
