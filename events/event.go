package events

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

const (
	// SpecVersion is the version of CloudEvents that events follow.
	SpecVersion = "1.0"
	// TypePrefix is the prefix of every event's type attribute, as in dev.ganglion.app.started.
	TypePrefix = "dev.ganglion."
	// ContentType is the media type of a structured-mode message on NATS.
	ContentType = "application/cloudevents+json"
	// MaxData is the largest data of one event in bytes of JSON. Larger data
	// is replaced by an [Omitted], so that the record itself is never lost.
	MaxData = 24 << 10

	// SourcePrefix precedes the host's name in an event's source attribute.
	SourcePrefix = "/hosts/"
)

// Event is one CloudEvents 1.0 event in structured JSON form. ID identifies it: if two
// leaders emit the same decision, both records have the same ID. Source and Seq together
// are unique and show gaps.
type Event struct {
	SpecVersion string `json:"specversion"`
	// ID is a ULID. A host's own events sort by ID as they do by Seq. Events that come from the Raft log sort in the order
	// in which they were decided.
	ID              string    `json:"id"`
	Source          string    `json:"source"`  // /hosts/<host>: the host that recorded it
	Type            string    `json:"type"`    // dev.ganglion.<area>.<what>
	Subject         string    `json:"subject"` // <area>/<name>…, e.g. app/web/2
	Time            time.Time `json:"time"`    // the recording host's wall clock, for people
	DataContentType string    `json:"datacontenttype"`

	CauseID  string `json:"causeid"`           // ID of the event that led to this one; empty for a root
	Revision uint64 `json:"revision"`          // revision of the topology the host knew
	Seq      uint64 `json:"seq"`               // counts this host's events from 1, without gaps
	Dropped  uint64 `json:"dropped,omitempty"` // events just before this one that could not be recorded
	Chain    string `json:"chain,omitempty"`   // rules whose actions led to this event, in order, as in evict-hot,web/shed; absent if none is known

	Data json.RawMessage `json:"data"`
}

// Omitted replaces the data of an event when that data is larger than MaxData.
type Omitted struct {
	OmittedBytes int `json:"omitted_bytes"` // size of the data that was left out
}

// Parse reads one event from its structured JSON form.
func Parse(b []byte) (Event, error) {
	var e Event
	if err := e.UnmarshalJSON(b); err != nil {
		return Event{}, fmt.Errorf("parse event: %w", err)
	}
	if e.SpecVersion != SpecVersion {
		return Event{}, fmt.Errorf("parse event: specversion %q is not %s", e.SpecVersion, SpecVersion)
	}
	return e, nil
}

// Host is the name of the host that recorded the event, from its source.
func (e Event) Host() string { return strings.TrimPrefix(e.Source, SourcePrefix) }

// Kind is the event's type without prefix, e.g. "app.started".
func (e Event) Kind() string { return strings.TrimPrefix(e.Type, TypePrefix) }

// Payload decodes the data into the struct registered for the event's type.
func (e Event) Payload() (Payload, error) {
	for _, k := range Catalogue() {
		if k.Type != e.Kind() {
			continue
		}
		p := k.New()
		if err := json.Unmarshal(e.Data, p); err != nil {
			return nil, fmt.Errorf("decode data of event %s: %w", e.ID, err)
		}
		return p, nil
	}
	return nil, fmt.Errorf("decode data of event %s: type %q is not known to this version", e.ID, e.Type)
}

// Payload is the data of one event: one of the structs of this package listed
// by [Catalogue]. EventType is its type without prefix, e.g. "app.started".
type Payload interface {
	EventType() string
}
