package eventlog

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// Draft is an event before the recorder has given it an id, a time and a seq.
type Draft struct {
	Type     string // e.g. "app.started"; defaults to the result of the payload's EventType method
	Subject  string // e.g. "app/web/2"; see HostSubject and its siblings
	CauseID  string // ID of the event that led to this one; empty for a root
	Revision uint64 // revision of the topology the caller acted on
	Chain    string // see Event.Chain
	Data     any    // the event's Payload struct, by value or pointer
	ID       string // an ID from DecisionID or ActID; if empty, the recorder generates one
}

// New returns the draft of an event without a cause. Use With to add a cause and a revision.
func New(subject string, data events.Payload) Draft {
	return Draft{Type: data.EventType(), Subject: subject, Data: data}
}

// With returns the draft with a cause (an event's ID, may be empty) and the
// revision of the topology it belongs to.
func (d Draft) With(causeID string, revision uint64) Draft {
	d.CauseID, d.Revision = causeID, revision
	return d
}

// Along returns the draft with Chain set: the list of rules whose actions led to the event.
func (d Draft) Along(chain string) Draft {
	d.Chain = chain
	return d
}

// maxChain limits how many rules an event may list as having triggered one another. It is only a generous bound for
// validation: the rule engine cuts off such cascades at three rules.
const maxChain = 8

// CheckChain validates a chain of rules: a comma-separated list of RULE or APP/RULE.
func CheckChain(chain string) error {
	if chain == "" {
		return nil
	}
	rules := strings.Split(chain, ",")
	if len(rules) > maxChain {
		return fmt.Errorf("a chain of %d rules: want at most %d", len(rules), maxChain)
	}
	for _, rule := range rules {
		app, name, inApp := strings.Cut(rule, "/")
		if !subjects.ValidName(app) || inApp && !subjects.ValidName(name) {
			return fmt.Errorf("chain %.80q: %.80q is not the name of a rule", chain, rule)
		}
	}
	return nil
}

// CheckID validates the id of an event. The empty id is valid.
func CheckID(id string) error {
	if _, err := ulid.ParseStrict(id); err != nil && id != "" {
		return fmt.Errorf("%.80q is not the id of an event: %w", id, err)
	}
	return nil
}

// HostSubject is the subject of host.* events.
func HostSubject(host string) string { return "host/" + host }

// AppSubject is the subject of app.* events: one copy, by app and number.
func AppSubject(app, n string) string { return "app/" + app + "/" + n }

// RolloutSubject is the subject of rollout.* events.
func RolloutSubject(app string) string { return "rollout/" + app }

// ReleaseSubject is the subject of release.* events.
func ReleaseSubject(project string) string { return "release/" + project }

// ReflexSubject is the subject of reflex.* events: a rule on a host.
func ReflexSubject(rule, host string) string { return "reflex/" + rule + "/" + host }

// LeaderSubject is the subject of leader.* events.
func LeaderSubject(host string) string { return "leader/" + host }

// IntentSubject returns the subject of the intent.* events about a declaration. The name "*", which declares settings for
// every host, is written as "all", because NATS treats a star as a wildcard.
func IntentSubject(name string) string {
	if name == "*" {
		name = "all"
	}
	return "intent/" + name
}

// MeshSubject returns the subject of the mesh.* events about one mesh-wide setting.
func MeshSubject(setting string) string { return "mesh/" + setting }

// FreezeSubject is the subject of freeze.* events.
func FreezeSubject(host string) string { return "freeze/" + host }

// UserSubject is the subject of user.* events: the name that a user gave, and the host that records the event.
func UserSubject(name, host string) string { return "user/" + name + "/" + host }

// validateAndEncode validates a draft against the catalogue and encodes its data. kinds maps a type to its kind.
func (d Draft) validateAndEncode(kinds map[string]events.Kind) (Draft, json.RawMessage, error) {
	p, ok := d.Data.(events.Payload)
	if !ok {
		return d, nil, fmt.Errorf("data is %T, not an event struct of this package", d.Data)
	}
	if d.Type == "" {
		d.Type = p.EventType()
	}
	k, known := kinds[d.Type]
	switch {
	case !known:
		return d, nil, fmt.Errorf("type %q is not in the catalogue", d.Type)
	case p.EventType() != d.Type:
		return d, nil, fmt.Errorf("data %T belongs to type %q", d.Data, p.EventType())
	case !matchesSubject(k, d.Subject):
		return d, nil, fmt.Errorf("subject %q is not of the form %q", d.Subject, k.Subject)
	}

	if err := CheckID(d.CauseID); err != nil {
		return d, nil, fmt.Errorf("cause %w", err)
	}
	if err := CheckChain(d.Chain); err != nil {
		return d, nil, err
	}
	if err := CheckID(d.ID); err != nil {
		return d, nil, err
	}

	data, err := json.Marshal(d.Data)
	if err != nil {
		return d, nil, fmt.Errorf("encode data: %w", err)
	}
	if len(data) > events.MaxData {
		if data, err = json.Marshal(events.Omitted{OmittedBytes: len(data)}); err != nil {
			return d, nil, fmt.Errorf("encode data: %w", err)
		}
	}
	return d, data, nil
}

// matchesSubject reports whether a CloudEvents subject has the form of k.Subject, in which "*" stands for one name.
func matchesSubject(k events.Kind, subject string) bool {
	for {
		want, wantRest, wantMore := strings.Cut(k.Subject, "/")
		got, gotRest, gotMore := strings.Cut(subject, "/")
		if wantMore != gotMore || (want == "*" && !subjects.ValidName(got)) || (want != "*" && want != got) {
			return false
		}
		if !wantMore {
			return true
		}
		k.Subject, subject = wantRest, gotRest
	}
}

// kindsByType indexes the catalogue.
func kindsByType() map[string]events.Kind {
	m := make(map[string]events.Kind)
	for _, k := range events.Catalogue() {
		m[k.Type] = k
	}
	return m
}
