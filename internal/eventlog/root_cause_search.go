package eventlog

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/events"
)

// Inquiry explains the state of a subject: it finds the subject's latest events and
// follows their causes. It accepts events in any order, from several hosts, and lists the
// causes that are still missing. It is not safe for concurrent use.
type Inquiry struct {
	subjects     []string                   // the subjects to explain; one that ends in "/" is a prefix
	latest       map[[2]string]events.Event // the latest event for each pair of subject and event category
	foundByID    map[string]events.Event    // events that were requested by id and have been found
	requestedIDs map[string]bool            // ids of the events to look for, added by the Ask and Lacks methods
	hostSubjects map[string]bool            // hosts included only because they run a copy of interest; just their faults are shown
}

// NewInquiry starts a root-cause search, as used by "ganglion why". The arguments are the event subjects to explain, such as
// "app/web/2". One that ends in a slash matches as a prefix.
func NewInquiry(about ...string) *Inquiry {
	return &Inquiry{
		subjects: about, latest: map[[2]string]events.Event{}, foundByID: map[string]events.Event{},
		requestedIDs: map[string]bool{}, hostSubjects: map[string]bool{},
	}
}

// Ask adds the ids of events to look for, such as the missing causes that the Lacks method returns.
func (i *Inquiry) Ask(ids ...string) {
	for _, id := range ids {
		i.requestedIDs[id] = true
	}
}

// Hear feeds one event into the root-cause search. The event is retained if its id was asked for. It is also retained if it
// concerns something that is being explained, and is the newest of its category so far.
func (i *Inquiry) Hear(e events.Event) {
	if i.requestedIDs[e.ID] {
		i.foundByID[e.ID] = e
	}
	category := eventCategory(e)
	if category == "" || !i.isAbout(e.Subject) {
		return
	}
	key := [2]string{e.Subject, category}
	if before, ok := i.latest[key]; !ok || happenedBefore(before, e) {
		i.latest[key] = e
	}
}

// isAbout reports whether a subject is one of those to explain.
func (i *Inquiry) isAbout(subject string) bool {
	return slices.ContainsFunc(i.subjects, func(s string) bool {
		return subject == s || strings.HasSuffix(s, "/") && strings.HasPrefix(subject, s)
	})
}

// happenedBefore reports whether e happened before o. Events of different hosts are ordered by
// revision first, because clocks differ.
func happenedBefore(e events.Event, o events.Event) bool {
	if e.Source == o.Source {
		return e.Seq < o.Seq
	}
	return cmp.Or(cmp.Compare(e.Revision, o.Revision), e.Time.Compare(o.Time)) < 0
}

// eventCategory sorts an event into a category: "place", "state", "operation", "boot", "maintenance", "cordon" or
// "traffic". Within a category, a newer event about the same thing supersedes an older one. Routine events that say nothing
// about a cause, such as host.vitals, get "".
func eventCategory(e events.Event) string {
	return kindCategory(e.Kind(), func() bool { return isAppOperationEvent(e) })
}

// kindCategory returns the category of an event of the given kind. It calls isOperation only if the data decides.
func kindCategory(kind string, isOperation func() bool) string {
	switch kind {
	case "host.vitals", "freeze.thawed", "rollout.progressed", "app.exec", "app.files_copied", "user.emitted":
		return ""
	case "host.booted":
		return "boot"
	case "host.maintenance", "host.maintenance_failed", "host.configured":
		return "maintenance"
	case "host.cordoned", "host.uncordoned":
		return "cordon"
	case "app.diverted", "app.undiverted", "host.diverted", "host.undiverted":
		return "traffic"
	case "intent.applied":
		if isOperation() {
			return "operation"
		}
	case "app.placed", "app.unplaced", "app.moved", "host.joined", "host.left", "host.draining", "host.drained", "host.undrained", "host.removed":
		return "place"
	}
	return "state"
}

// isAppOperationEvent reports whether an event stops, starts, restarts, moves or scales an app.
func isAppOperationEvent(e events.Event) bool {
	var d events.IntentApplied
	return json.Unmarshal(e.Data, &d) == nil &&
		(slices.Contains([]string{"stop", "start", "restart", "move"}, d.Op) || d.Op == "change" && slices.Equal(d.Fields, []string{"count"}))
}

// Heard returns the events collected so far, sorted by time. To merge the results of several hosts, pass them to the Hear
// method of one search.
func (i *Inquiry) Heard() []events.Event {
	all := map[string]events.Event{}
	for _, e := range i.foundByID {
		all[e.ID] = e
	}
	for _, e := range i.latest {
		all[e.ID] = e
	}
	return sortedByTime(all)
}

// Lacks returns the ids of the causes that still have to be fetched. These are events that a collected event points to. It
// marks them as requested, so each id is returned only once.
func (i *Inquiry) Lacks() (ids []string) {
	for _, e := range i.Heard() {
		if e.CauseID != "" && !i.requestedIDs[e.CauseID] {
			i.requestedIDs[e.CauseID] = true
			ids = append(ids, e.CauseID)
		}
	}
	return ids
}

// Hosts widens the search from copies to the hosts that they run on, because a host failure may explain a copy's state. It
// returns the newly added hosts as event subjects, such as "host/h1". Call it again after fetching more events, since those
// may reveal more hosts.
func (i *Inquiry) Hosts() (subjects []string) {
	for key, e := range i.latest {
		subject := i.hostOfPlacement(e)
		if key[1] != "place" || subject == "" || slices.Contains(i.subjects, subject) {
			continue
		}
		i.hostSubjects[subject] = true
		i.subjects = append(i.subjects, subject)
		subjects = append(subjects, subject)
	}
	slices.Sort(subjects)
	return subjects
}

// hostOfPlacement returns the host that a placement event points to, in the form "host/NAME". That is the copy's new host,
// or the lost host that it is waiting for. The result is "" if there is neither.
func (i *Inquiry) hostOfPlacement(placementEvent events.Event) string {
	data, err := placementEvent.Payload()
	if err != nil {
		return ""
	}
	switch d := data.(type) {
	case *events.AppPlaced:
		return HostSubject(d.Host)
	case *events.AppUnplaced:
		if cause, ok := i.findByID(placementEvent.CauseID); ok && d.Host == "" && isHostLoss(cause) {
			return cause.Subject
		}
	case *events.AppMoved:
		if d.As == "" {
			return HostSubject(d.To)
		}
	}
	return ""
}

// Why returns the events that led to the current state, each cause before its effect. For a whole app they are grouped by
// copy: unhealthy copies come first, starting with the one whose last event is the newest.
func (i *Inquiry) Why() []events.Event {
	present := map[string]events.Event{}
	for key, e := range i.latest {
		if i.explainsCurrentState(key, e) {
			present[e.ID] = e
		}
	}
	// Every event was filtered out, as happens when a healthy app's deployment has aged out of the event log. Show the
	// latest events rather than nothing.
	if len(present) == 0 {
		for key, e := range i.latest {
			if !i.hostSubjects[key[0]] && !isCopyGone(e) && !i.lostHostCameBackAfter(e) {
				present[e.ID] = e
			}
		}
	}

	// Emit each event once, after its chain of causes.
	var out []events.Event
	added := map[string]bool{"": true}
	var add func(e events.Event)
	add = func(e events.Event) {
		if added[e.ID] {
			return
		}
		added[e.ID] = true
		if cause, ok := i.findByID(e.CauseID); ok {
			add(cause)
		}
		out = append(out, e)
	}

	for _, e := range i.groupByCopy(sortedByTime(present)) {
		add(e)
	}
	return out
}

// groupByCopy reorders chronological events for an inquiry about a whole app: by subject, unhealthy subjects first, and
// among those the most recent first. For other inquiries it returns the list unchanged.
func (i *Inquiry) groupByCopy(list []events.Event) []events.Event {
	if !slices.ContainsFunc(i.subjects, func(s string) bool { return strings.HasSuffix(s, "/") }) {
		return list
	}

	last := map[string]events.Event{} // by subject
	for _, e := range list {
		last[e.Subject] = e
	}

	slices.SortStableFunc(list, func(a, b events.Event) int {
		x, y := last[a.Subject], last[b.Subject]
		if x.ID == y.ID {
			return 0
		}
		if indicatesHealthy(x) != indicatesHealthy(y) {
			return map[bool]int{true: 1, false: -1}[indicatesHealthy(x)]
		}
		return cmp.Or(y.Time.Compare(x.Time), cmp.Compare(x.ID, y.ID))
	})
	return list
}

// indicatesHealthy reports whether a subject is healthy when e is its latest event.
func indicatesHealthy(e events.Event) bool {
	switch e.Kind() {
	case "app.ready", "intent.applied", "intent.removed", "rollout.started", "rollout.done", "host.joined", "host.recovered", "host.disk_recovered",
		"host.uncordoned", "app.undiverted", "host.undiverted":
		return true
	}
	return false
}

func (i *Inquiry) findByID(id string) (events.Event, bool) {
	if e, ok := i.foundByID[id]; ok {
		return e, true
	}
	for _, e := range i.latest {
		if e.ID == id {
			return e, true
		}
	}
	return events.Event{}, false
}

// explainsCurrentState reports whether an event is still relevant enough to show. It must be the latest event of its subject
// and category. A copy's state from before its last placement is outdated. When a whole app is explained, noise is hidden
// too: removed copies, healthy copies that never moved, and rollouts and moves that predate the app's last change.
func (i *Inquiry) explainsCurrentState(subjectAndCategory [2]string, e events.Event) bool {
	subject, category := subjectAndCategory[0], subjectAndCategory[1]
	if i.hostSubjects[subject] {
		return (e.Kind() == "host.failed" || category == "cordon" || category == "traffic") && i.metPlacedCopy(e)
	}

	placementEvent, placed := i.latest[[2]string{subject, "place"}]
	if category == "state" && placed && i.isStateOutdated(e, placementEvent) || i.lostHostCameBackAfter(e) {
		return false
	}
	if category == "operation" {
		return !i.hasLaterAppChangeIn(e, "state")
	}
	if strings.HasPrefix(subject, "rollout/") {
		return !i.appChangedAfter(e)
	}
	if !strings.HasPrefix(subject, "app/") || slices.Contains(i.subjects, subject) {
		return true
	}

	// The user asked about a whole app, and this event concerns one of its copies. Show it only if the copy is unhealthy, or
	// has moved or lost its traffic since the app's last change.
	if category == "traffic" || e.Kind() == "app.moved" && isCopyGone(e) {
		return !i.appChangedAfter(e) && (e.ID == placementEvent.ID || !isCopyGone(placementEvent))
	}
	state, hasState := i.latest[[2]string{subject, "state"}]
	healthy := hasState && state.Kind() == "app.ready" && !i.isStateOutdated(state, placementEvent)
	return !isCopyGone(placementEvent) && (!healthy || placementEvent.Kind() == "app.moved" && !i.appChangedAfter(placementEvent))
}

// isStateOutdated reports whether an event about a copy's state, such as "ready", is older than the copy's latest placement
// event. Events from different hosts are normally ordered by revision. A "waiting for host" event is an exception, because
// the copy's host is not told of that revision. There, the state counts as current if its timestamp is later or the host has
// come back.
func (i *Inquiry) isStateOutdated(stateEvent, placementEvent events.Event) bool {
	if isCopyAwaitingHostEvent(placementEvent) && (i.lostHostCameBackAfter(placementEvent) || stateEvent.Time.After(placementEvent.Time)) {
		return false
	}
	return happenedBefore(stateEvent, placementEvent)
}

// isCopyAwaitingHostEvent reports whether an event says that a copy waits for a host.
func isCopyAwaitingHostEvent(e events.Event) bool {
	return e.Kind() == "app.unplaced" && !isCopyGone(e)
}

// lostHostCameBackAfter detects an obsolete "copy is waiting for its lost host" event. It returns true if a later event
// shows that the host is back. For any other kind of event it returns false.
func (i *Inquiry) lostHostCameBackAfter(e events.Event) bool {
	if !isCopyAwaitingHostEvent(e) {
		return false
	}
	host, ok := i.latest[[2]string{i.hostOfPlacement(e), "state"}]
	return ok && !isHostLoss(host) && happenedBefore(e, host)
}

func isHostLoss(e events.Event) bool { return e.Kind() == "host.failed" || e.Kind() == "host.suspect" }

// metPlacedCopy reports whether e is about a host on which a copy was placed then, and still is.
func (i *Inquiry) metPlacedCopy(e events.Event) bool {
	for key, place := range i.latest {
		if key[1] == "place" && i.hostOfPlacement(place) == e.Subject && happenedBefore(place, e) {
			return true
		}
	}
	return false
}

// appChangedAfter reports whether an event is outdated because its app has been changed since. A new spec outdates every event.
// Operations such as stop or restart outdate all but rollbacks, since the user still needs to see why an old version is
// running.
func (i *Inquiry) appChangedAfter(e events.Event) bool {
	return i.hasLaterAppChangeIn(e, "state") || e.Kind() != "rollout.rolledback" && i.hasLaterAppChangeIn(e, "operation")
}

// hasLaterAppChangeIn reports whether the app that e is about has a later intent.* event in the given category; see
// eventCategory.
func (i *Inquiry) hasLaterAppChangeIn(e events.Event, category string) bool {
	_, name, _ := strings.Cut(e.Subject, "/")
	app, _, _ := strings.Cut(name, "/")
	change, ok := i.latest[[2]string{IntentSubject(app), category}]
	return ok && happenedBefore(e, change)
}

// isCopyGone reports whether an event removed a copy or renamed it.
func isCopyGone(placementEvent events.Event) bool {
	data, err := placementEvent.Payload()
	if err != nil {
		return false
	}
	switch d := data.(type) {
	case *events.AppUnplaced:
		return d.Host != ""
	case *events.AppMoved:
		return d.As != ""
	}
	return false
}

func sortedByTime(set map[string]events.Event) []events.Event {
	list := make([]events.Event, 0, len(set))
	for _, e := range set {
		list = append(list, e)
	}
	slices.SortFunc(list, func(a, b events.Event) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
	return list
}
