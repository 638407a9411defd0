package subjects

import (
	"encoding/json"
	"strings"

	"github.com/ganglion-mesh/ganglion/events"
)

// Apps selects the events about some apps: those of their copies, rollouts, declarations and reflexes. The empty set selects
// everything.
type Apps map[string]bool

// NewApps returns the set of the named apps.
func NewApps(names []string) Apps {
	apps := Apps{}
	for _, name := range names {
		apps[name] = true
	}
	return apps
}

// Match reports whether the set selects the event.
func (a Apps) Match(e events.Event) bool {
	if len(a) == 0 {
		return true
	}
	app, inData := AppInSubject(e.Subject)
	if inData {
		var data struct{ App string }
		_ = json.Unmarshal(e.Data, &data) // invalid data has no app
		app = data.App
	}
	return app != "" && a[app]
}

// AppInSubject returns the app that an event's subject names, or "". inData reports whether such an event names its app, if
// it has one, in the field "app" of its data instead.
func AppInSubject(subject string) (app string, inData bool) {
	area, rest, _ := strings.Cut(subject, "/")
	if area == "app" || area == "rollout" || area == "intent" {
		app, _, _ = strings.Cut(rest, "/")
	}
	return app, area == "reflex"
}
