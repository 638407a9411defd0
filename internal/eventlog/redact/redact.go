// Package redact removes from events the text that may hold a secret, for subscribers without credentials and for workers.
//
// Each field of an event that can hold text has a tag "show", with a value of [Show]. A field without the tag is left out.
package redact

import (
	"encoding/json"
	"reflect"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/eventtext"
)

// Show says what a subscriber without credentials gets of a field.
type Show string

// The values of the tag "show".
const (
	// ShowAll keeps the field. It is only for names, versions and wording of ganglion's own that quotes no error.
	ShowAll Show = "all"
	// ShowLogin replaces the text with Placeholder.
	ShowLogin Show = "login"
	// ShowSentence replaces a reason or an error with a sentence that is built from the other fields.
	ShowSentence Show = "sentence"
	// ShowVerb keeps the name of an action, without its arguments.
	ShowVerb Show = "verb"
	// ShowOutcome keeps "ok", and replaces an error with "failed".
	ShowOutcome Show = "outcome"
	// ShowNumbers keeps the numbers and booleans of a map, and replaces its other values with Placeholder.
	ShowNumbers Show = "numbers"
)

// Placeholder stands for a text that was removed.
const Placeholder = "(needs a login)"

// kinds returns the catalogue by type.
var kinds = sync.OnceValue(func() map[string]events.Kind {
	byType := map[string]events.Kind{}
	for _, k := range events.Catalogue() {
		byType[k.Type] = k
	}
	return byType
})

// Data returns the data of an event without the text that may hold a secret. It leaves out the fields that this release does
// not know, and all data of an unknown type.
func Data(e events.Event) json.RawMessage {
	var omitted events.Omitted
	if json.Unmarshal(e.Data, &omitted) == nil && omitted.OmittedBytes > 0 {
		return encode(omitted)
	}
	kind, known := kinds()[e.Kind()]
	if !known {
		return encode(struct{}{})
	}
	payload := kind.New()
	if json.Unmarshal(e.Data, payload) != nil {
		return encode(struct{}{})
	}

	if reasons := removeText(reflect.ValueOf(payload).Elem()); len(reasons) > 0 {
		e.Data = encode(payload)
		sentence := eventtext.Of(e).Sentence + "; the details need a login"
		for _, reason := range reasons {
			reason.SetString(sentence)
		}
	}
	return encode(payload)
}

func encode(data any) json.RawMessage {
	encoded, _ := json.Marshal(data) // cannot fail: the data was decoded from JSON
	return encoded
}

// removeText applies the tags of a struct to its fields. It returns the emptied fields that are to get a sentence.
func removeText(data reflect.Value) (reasons []reflect.Value) {
	for i := range data.NumField() {
		field := data.Field(i)
		if field.IsZero() || !CanHoldText(field.Type()) {
			continue
		}
		switch Show(data.Type().Field(i).Tag.Get("show")) {
		case ShowAll:
		case ShowLogin:
			if field.Kind() == reflect.String {
				field.SetString(Placeholder)
			} else {
				field.Set(reflect.ValueOf([]string{Placeholder}))
			}
		case ShowSentence:
			field.SetZero()
			reasons = append(reasons, field)
		case ShowVerb:
			field.SetString(verbOf(field.String()))
		case ShowOutcome:
			if field.String() != "ok" {
				field.SetString("failed")
			}
		case ShowNumbers:
			keepNumbers(field.Interface().(map[string]json.RawMessage))
		default:
			field.SetZero()
		}
	}
	return reasons
}

// CanHoldText reports whether a field of the type needs the tag "show": whether it is anything but a number or a boolean.
func CanHoldText(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.Kind() > reflect.Float64
}

// verbOf returns an action, such as webhook("https://…"), without its arguments.
func verbOf(action string) string {
	verb, rest, isCall := strings.Cut(action, "(")
	switch {
	case !isCall || strings.Trim(verb, "abcdefghijklmnopqrstuvwxyz_") != "":
		return Placeholder
	case rest == ")":
		return action
	}
	return verb + "(…)"
}

func keepNumbers(values map[string]json.RawMessage) {
	for name, value := range values {
		if strings.ContainsRune(`"[{`, rune(value[0])) {
			values[name] = encode(Placeholder)
		}
	}
}
