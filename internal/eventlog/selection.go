package eventlog

import (
	"bytes"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// Selection chooses events by a pattern and by their app. The zero Selection chooses all.
type Selection struct {
	Filter subjects.Filter
	Apps   subjects.Apps
}

// Match reports whether the event is selected.
func (s Selection) Match(e events.Event) bool { return s.Filter.Match(e) && s.Apps.Match(e) }

// MayMatch tests an event's JSON without parsing it. It is true for each selected event, and for few others.
func (s Selection) MayMatch(json []byte) bool {
	e := envelopeOf(json)
	if !s.Filter.MatchKind(string(e.subject), string(e.kind)) {
		return false
	}
	if len(s.Apps) == 0 {
		return true
	}

	app, inData := subjects.AppInSubject(string(e.subject))
	if !inData {
		return s.Apps[app]
	}
	for {
		var found bool
		if _, json, found = bytes.Cut(json, []byte(`"app":"`)); !found {
			return false
		}
		if name, _, _ := bytes.Cut(json, []byte(`"`)); s.Apps[string(name)] {
			return true
		}
	}
}
