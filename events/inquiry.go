package events

import (
	"cmp"
	"slices"
	"strings"
)

// Inquiry explains the state of a subject: it finds the subject's latest events and
// follows their causes. It accepts events in any order, from several hosts, and lists the
// causes that are still missing. It is not safe for concurrent use.
type Inquiry struct {
	about []string            // subjects; one that ends in "/" is a prefix
	last  map[[2]string]Event // by subject and aspect
	known map[string]Event    // by id
	asked map[string]bool     // ids that Lacks has named
	hosts map[string]bool     // subjects of the copies' hosts; only their loss is shown
}

// NewInquiry asks about subjects such as app/web/2. One that ends in a slash stands for
// all that begin with it.
func NewInquiry(about ...string) *Inquiry {
	return &Inquiry{about: about, last: map[[2]string]Event{}, known: map[string]Event{}, asked: map[string]bool{}, hosts: map[string]bool{}}
}

// Ask adds the ids of events to look for, as Lacks returns them.
func (q *Inquiry) Ask(ids ...string) {
	for _, id := range ids {
		q.asked[id] = true
	}
}

// Of reads the relevant events from a recorder.
func (q *Inquiry) Of(r *Recorder) error {
	var texts []string
	for _, subject := range q.about {
		text := `"subject":"` + subject
		if !strings.HasSuffix(subject, "/") {
			text += `"`
		}
		texts = append(texts, text)
	}
	for id := range q.asked {
		texts = append(texts, `"id":"`+id+`"`)
	}
	return r.Find(texts, q.Hear)
}

// Hear keeps an event if it is relevant.
func (q *Inquiry) Hear(e Event) {
	if q.asked[e.ID] {
		q.known[e.ID] = e
	}
	aspect := aspectOf(e)
	if aspect == "" || !slices.ContainsFunc(q.about, func(s string) bool {
		return e.Subject == s || strings.HasSuffix(s, "/") && strings.HasPrefix(e.Subject, s)
	}) {
		return
	}
	key := [2]string{e.Subject, aspect}
	if before, ok := q.last[key]; !ok || before.before(e) {
		q.last[key] = e
	}
}

// before reports whether e happened before o. Events of different hosts are ordered by
// revision first, because clocks differ.
func (e Event) before(o Event) bool {
	if e.Source == o.Source {
		return e.Seq < o.Seq
	}
	return cmp.Or(cmp.Compare(e.Revision, o.Revision), e.Time.Compare(o.Time)) < 0
}

// aspectOf returns whether an event is about its subject's "place" or "state", or is an
// "operation" on an app, a "boot" or a "maintenance". The latest event of each aspect counts. It
// returns "" for events that explain nothing.
func aspectOf(e Event) string {
	switch e.Kind() {
	case "host.vitals", "freeze.thawed", "rollout.progressed", "app.exec", "app.files_copied":
		return ""
	case "host.booted":
		return "boot"
	case "host.maintenance", "host.maintenance_failed", "host.configured":
		return "maintenance"
	case "intent.applied":
		if isOperation(e) {
			return "operation"
		}
	case "app.placed", "app.unplaced", "app.moved", "host.joined", "host.left", "host.draining", "host.drained", "host.removed":
		return "place"
	}
	return "state"
}

// isOperation reports whether an event stops, starts, restarts, moves or scales an app.
func isOperation(e Event) bool {
	data, _ := e.Payload() // nil if invalid
	d, ok := data.(*IntentApplied)
	return ok && (slices.Contains([]string{"stop", "start", "restart", "move"}, d.Op) || d.Op == "change" && slices.Equal(d.Fields, []string{"count"}))
}

// Heard returns the kept events, to pass to another inquiry.
func (q *Inquiry) Heard() []Event {
	all := map[string]Event{}
	for _, e := range q.known {
		all[e.ID] = e
	}
	for _, e := range q.last {
		all[e.ID] = e
	}
	return sorted(all)
}

// Lacks returns the ids of missing causes. It returns each id only once.
func (q *Inquiry) Lacks() (ids []string) {
	for _, e := range q.Heard() {
		if e.CauseID != "" && !q.asked[e.CauseID] {
			q.asked[e.CauseID] = true
			ids = append(ids, e.CauseID)
		}
	}
	return ids
}

// Hosts returns the subjects of the copies' hosts, each only once. The loss of a host may
// explain a copy's state. Causes that are heard later may add hosts.
func (q *Inquiry) Hosts() (subjects []string) {
	for key, e := range q.last {
		subject := q.hostOf(e)
		if key[1] != "place" || subject == "" || slices.Contains(q.about, subject) {
			continue
		}
		q.hosts[subject] = true
		q.about = append(q.about, subject)
		subjects = append(subjects, subject)
	}
	slices.Sort(subjects)
	return subjects
}

// hostOf returns the subject of the host that an event placed a copy on, or of the lost host
// for which the copy waits, or "".
func (q *Inquiry) hostOf(place Event) string {
	data, err := place.Payload()
	if err != nil {
		return ""
	}
	switch d := data.(type) {
	case *AppPlaced:
		return HostSubject(d.Host)
	case *AppUnplaced:
		if cause, ok := q.find(place.CauseID); ok && d.Host == "" && cause.hostLoss() {
			return cause.Subject
		}
	case *AppMoved:
		if d.As == "" {
			return HostSubject(d.To)
		}
	}
	return ""
}

// Why returns the events that led to the current state, each cause before its effect. For
// a whole app they are grouped by copy: unhealthy copies first, and the latest of them
// first.
func (q *Inquiry) Why() []Event {
	present := map[string]Event{}
	for key, e := range q.last {
		if q.matters(key, e) {
			present[e.ID] = e
		}
	}
	if len(present) == 0 { // nothing is wrong, and the causes are no longer recorded
		for key, e := range q.last {
			if !q.hosts[key[0]] && !gone(e) && !q.waitEnded(e) {
				present[e.ID] = e
			}
		}
	}
	var out []Event
	added := map[string]bool{"": true}
	var add func(e Event)
	add = func(e Event) {
		if added[e.ID] {
			return
		}
		added[e.ID] = true
		if cause, ok := q.find(e.CauseID); ok {
			add(cause)
		}
		out = append(out, e)
	}
	for _, e := range q.inOrder(sorted(present)) {
		add(e)
	}
	return out
}

// inOrder reorders chronological events as Why presents them.
func (q *Inquiry) inOrder(list []Event) []Event {
	if !slices.ContainsFunc(q.about, func(s string) bool { return strings.HasSuffix(s, "/") }) {
		return list
	}
	last := map[string]Event{} // by subject
	for _, e := range list {
		last[e.Subject] = e
	}
	slices.SortStableFunc(list, func(a, b Event) int {
		x, y := last[a.Subject], last[b.Subject]
		if x.ID == y.ID {
			return 0
		}
		if x.calm() != y.calm() {
			return map[bool]int{true: 1, false: -1}[x.calm()]
		}
		return cmp.Or(y.Time.Compare(x.Time), cmp.Compare(x.ID, y.ID))
	})
	return list
}

// calm reports whether a subject is healthy when e is its latest event.
func (e Event) calm() bool {
	switch e.Kind() {
	case "app.ready", "intent.applied", "intent.removed", "rollout.started", "rollout.done", "host.joined", "host.recovered", "host.disk_recovered", "host.uncordoned":
		return true
	}
	return false
}

func (q *Inquiry) find(id string) (Event, bool) {
	if e, ok := q.known[id]; ok {
		return e, true
	}
	for _, e := range q.last {
		if e.ID == id {
			return e, true
		}
	}
	return Event{}, false
}

// matters reports whether the latest event of an aspect explains the current state. A
// copy's state from before its last placement does not. For a whole app, neither do
// healthy copies that never moved, removed copies, or rollouts and moves from before the
// app's last change.
func (q *Inquiry) matters(key [2]string, e Event) bool {
	subject, aspect := key[0], key[1]
	if q.hosts[subject] {
		return q.strands(e)
	}
	place, placed := q.last[[2]string{subject, "place"}]
	if aspect == "state" && placed && q.outdated(e, place) || q.waitEnded(e) {
		return false
	}
	if aspect == "operation" {
		return !q.followedBy(e, "state")
	}
	if strings.HasPrefix(subject, "rollout/") {
		return !q.answered(e)
	}
	if !strings.HasPrefix(subject, "app/") || slices.Contains(q.about, subject) {
		return true
	}
	state, any := q.last[[2]string{subject, "state"}]
	well := any && state.Kind() == "app.ready" && !q.outdated(state, place)
	return !gone(place) && (!well || place.Kind() == "app.moved" && !q.answered(place))
}

// outdated reports whether a copy's state is from before the last event about its place. A
// wait changes no assignment, so the revision of the copy's host may stay behind it for
// good: only the clocks order the two.
func (q *Inquiry) outdated(state, place Event) bool {
	if waits(place) && (q.waitEnded(place) || state.Time.After(place.Time)) {
		return false
	}
	return state.before(place)
}

// waits reports whether an event says that a copy waits for a host.
func waits(e Event) bool { return e.Kind() == "app.unplaced" && !gone(e) }

// waitEnded reports whether an event is a copy's wait for a lost host that has returned.
func (q *Inquiry) waitEnded(e Event) bool {
	if !waits(e) {
		return false
	}
	host, ok := q.last[[2]string{q.hostOf(e), "state"}]
	return ok && !host.hostLoss() && e.before(host)
}

func (e Event) hostLoss() bool { return e.Kind() == "host.failed" || e.Kind() == "host.suspect" }

// strands reports whether an event is the loss of a host that a copy is still on.
func (q *Inquiry) strands(e Event) bool {
	if e.Kind() != "host.failed" {
		return false
	}
	for key, place := range q.last {
		if key[1] == "place" && q.hostOf(place) == e.Subject && place.before(e) {
			return true
		}
	}
	return false
}

// answered reports whether the app of an event has been changed since. A rollback explains
// the running version until the next declaration, so no operation answers it.
func (q *Inquiry) answered(e Event) bool {
	return q.followedBy(e, "state") || e.Kind() != "rollout.rolledback" && q.followedBy(e, "operation")
}

// followedBy reports whether the intent of an event's app has a later event of an aspect.
func (q *Inquiry) followedBy(e Event, aspect string) bool {
	_, name, _ := strings.Cut(e.Subject, "/")
	app, _, _ := strings.Cut(name, "/")
	change, ok := q.last[[2]string{IntentSubject(app), aspect}]
	return ok && e.before(change)
}

// gone reports whether an event removed a copy or renamed it.
func gone(place Event) bool {
	data, err := place.Payload()
	if err != nil {
		return false
	}
	switch d := data.(type) {
	case *AppUnplaced:
		return d.Host != ""
	case *AppMoved:
		return d.As != ""
	}
	return false
}

func sorted(set map[string]Event) []Event {
	list := make([]Event, 0, len(set))
	for _, e := range set {
		list = append(list, e)
	}
	slices.SortFunc(list, func(a, b Event) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
	return list
}
