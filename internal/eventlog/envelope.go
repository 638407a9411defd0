package eventlog

import (
	"bytes"

	"github.com/ganglion-mesh/ganglion/events"
)

// envelope holds the attributes by which events are selected. Reading it costs a hundredth of parsing the event.
type envelope struct {
	id, host, kind, subject []byte // host and kind are without their prefixes
}

// envelopeOf reads the envelope from an event's JSON, and may return parts of that. Recorders and the API write these
// attributes first and without escapes; JSON of another form is parsed. The envelope is empty if that fails.
func envelopeOf(json []byte) envelope {
	rest, usual := json, true
	valueAfter := func(key string) []byte {
		if usual = usual && len(rest) > len(key) && string(rest[:len(key)]) == key; !usual {
			return nil
		}
		rest = rest[len(key):]
		value := rest[:max(0, bytes.IndexByte(rest, '"'))]
		rest = rest[len(value):]
		return value
	}
	found := envelope{
		id:      valueAfter(`{"specversion":"` + events.SpecVersion + `","id":"`),
		host:    valueAfter(`","source":"` + events.SourcePrefix),
		kind:    valueAfter(`","type":"` + events.TypePrefix),
		subject: valueAfter(`","subject":"`),
	}
	if usual && bytes.IndexByte(json[:len(json)-len(rest)], '\\') < 0 {
		return found
	}

	e, _ := events.Parse(json) // the zero event on an error
	return envelope{id: []byte(e.ID), host: []byte(e.Host()), kind: []byte(e.Kind()), subject: []byte(e.Subject)}
}
