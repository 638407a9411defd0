package overview

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/front/eventtext"
)

// Line is one event, described in a sentence.
type Line struct {
	ID    string    `json:"id"`
	Time  time.Time `json:"time"`
	Kind  string    `json:"kind"` // the event's type, such as app.exited
	Level Level     `json:"level"`
	Text  string    `json:"text"`
	App   string    `json:"app,omitempty"`
	Hosts []string  `json:"hosts,omitempty"` // the hosts that it is about
}

// Story is a list of event descriptions, the oldest first. Neither the list nor its lines may be changed.
type Story []*Line

// Last returns the last n lines about an app and a host, the newest first. An empty name
// matches every line.
func (s Story) Last(n int, app, host string) []Line {
	out := []Line{}
	for _, l := range slices.Backward(s) {
		if len(out) == n {
			break
		}
		if (app == "" || l.App == app) && (host == "" || slices.Contains(l.Hosts, host)) {
			out = append(out, *l)
		}
	}
	return out
}

// NewLine puts an event into words.
func NewLine(e events.Event) Line {
	t := eventtext.Of(e)
	return Line{ID: e.ID, Time: e.Time, Kind: e.Kind(), Level: severityOfEventKind(e.Kind()), Text: t.Sentence + ".", App: t.App, Hosts: t.Hosts}
}

func severityOfEventKind(kind string) Level {
	switch kind {
	case "host.failed", "host.disk_blocked", "app.needs_human", "rollout.failed", "rollout.held":
		return Critical
	case "host.suspect", "host.cordoned", "host.booted", "host.paused", "app.unhealthy", "app.exited", "app.fenced", "app.after_timeout", "app.files_kept",
		"rollout.rolledback", "reflex.suppressed", "reflex.reverted", "freeze.frozen", "mesh.missed", "mesh.certificate_failed":
		return Warning
	case "host.joined", "host.recovered", "host.vitals", "host.disk_recovered", "host.uncordoned", "host.certificate_renewed", "app.placed", "app.started",
		"app.ready", "rollout.started", "rollout.progressed", "rollout.done", "reflex.cleared", "reflex.staged",
		"intent.applied", "freeze.thawed", "mesh.certificate_issued":
		return Well
	}
	return Notice
}
