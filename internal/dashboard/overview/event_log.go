package overview

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/eventtext"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// EventSummary is one event, described in a sentence.
type EventSummary struct {
	ID    string         `json:"id"`
	Time  time.Time      `json:"time"`
	Kind  string         `json:"kind"` // the event's type, such as app.exited
	Level troubles.Level `json:"level"`
	Text  string         `json:"text"`
	App   string         `json:"app,omitempty"`
	Hosts []string       `json:"hosts,omitempty"` // the hosts that it is about
}

// EventLog is a list of event descriptions, the oldest first. Neither the list nor its lines may be changed. It is nil
// until the first event has been read, which each host's vitals ensure.
type EventLog []*EventSummary

// Last returns the last n lines about an app and a host, the newest first. An empty name
// matches every line.
func (e EventLog) Last(n int, app, host string) []EventSummary {
	out := []EventSummary{}
	for _, l := range slices.Backward(e) {
		if len(out) == n {
			break
		}
		if (app == "" || l.App == app) && (host == "" || slices.Contains(l.Hosts, host)) {
			out = append(out, *l)
		}
	}
	return out
}

// NewEventSummary puts an event into words.
func NewEventSummary(e events.Event) EventSummary {
	t := eventtext.Of(e)
	return EventSummary{ID: e.ID, Time: e.Time, Kind: e.Kind(), Level: severityOfEventKind(e.Kind()), Text: t.Sentence + ".", App: t.App, Hosts: t.Hosts}
}

func severityOfEventKind(kind string) troubles.Level {
	switch kind {
	case "host.failed", "host.disk_blocked", "app.needs_human", "rollout.failed", "rollout.held":
		return troubles.Critical
	case "host.suspect", "host.cordoned", "host.diverted", "host.booted", "host.paused",
		"app.diverted", "app.unhealthy", "app.exited", "app.fenced", "app.after_timeout", "app.files_kept",
		"rollout.rolledback", "reflex.suppressed", "reflex.reverted", "freeze.frozen", "mesh.missed", "mesh.certificate_failed":
		return troubles.Warning
	case "host.joined", "host.recovered", "host.vitals", "host.disk_recovered", "host.uncordoned", "host.certificate_renewed", "app.placed", "app.started",
		"host.undiverted", "app.undiverted", "app.ready", "rollout.started", "rollout.progressed", "rollout.done", "reflex.cleared", "reflex.staged",
		"intent.applied", "freeze.thawed", "mesh.certificate_issued":
		return troubles.Well
	}
	return troubles.Notice
}
