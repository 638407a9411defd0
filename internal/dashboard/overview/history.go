package overview

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// Past is how far back a History reaches.
const Past = time.Hour

const (
	historyMinutes = int(Past / time.Minute)
	// MaxStory is the maximum number of event descriptions that a History shows.
	MaxStory = 5000
	// maxRestarts bounds how many restarts are remembered for one copy.
	maxRestarts = 1000
)

// History holds the recent events of a mesh: their descriptions (the Story), the vitals of hosts and the restarts of copies.
// Each host's events must arrive in order; the hosts may be interleaved in any way.
type History struct {
	lines    []*EventSummary // sorted by time, unless unsorted is set
	unsorted bool
	seen     map[string]bool // ids of the recorded events, to skip those that a new leader repeats
	vitals   map[string]*[historyMinutes]vitalsSample
	restarts map[string][]troubles.Restart      // by copy
	exits    map[string]string                  // the last exit or stop of each copy, until its restart
	boots    map[string]troubles.HostBootRecord // the last boot of each host
	deleted  map[string]time.Time               // when each app was last deleted
}

// vitalsSample is the CPU, memory and disk usage of a host in one minute of Unix time.
type vitalsSample struct {
	minute  int64
	percent [3]int
}

// NewHistory returns an empty History.
func NewHistory() *History {
	return &History{
		seen: map[string]bool{}, vitals: map[string]*[historyMinutes]vitalsSample{},
		restarts: map[string][]troubles.Restart{}, exits: map[string]string{}, boots: map[string]troubles.HostBootRecord{},
		deleted: map[string]time.Time{},
	}
}

// Add records an event.
func (h *History) Add(e events.Event) {
	if e.Kind() == "host.vitals" {
		h.addVitals(e)
		return
	}
	if h.seen[e.ID] {
		return
	}

	line := NewEventSummary(e)
	h.seen[e.ID], h.lines, h.unsorted = true, append(h.lines, &line), true
	if len(h.lines) >= 2*MaxStory {
		h.sortAndTrim()
	}

	switch id := strings.TrimPrefix(e.Subject, "app/"); e.Kind() {
	case "app.exited", "app.stopped": // a stop that precedes a restart names the rule or the check that caused it
		h.exits[id] = line.Text
	case "app.restarted":
		if app, _, _ := strings.Cut(id, "/"); e.Time.Before(h.deleted[app]) {
			break
		}
		all := append(h.restarts[id], troubles.Restart{At: e.Time, Exit: h.exits[id]})
		h.restarts[id] = all[max(0, len(all)-maxRestarts):]
		delete(h.exits, id)
	case "app.started":
		delete(h.exits, id)
		for i, r := range h.restarts[id] {
			h.restarts[id][i].Former = r.Former || r.At.Before(e.Time)
		}
	case "app.unplaced":
		delete(h.exits, id)
	case "intent.removed":
		var removed events.IntentRemoved
		if json.Unmarshal(e.Data, &removed) == nil && removed.Kind == "app" {
			h.forgetDeletedApp(strings.TrimPrefix(e.Subject, "intent/"), e.Time)
		}
	case "host.booted":
		var b events.HostBooted
		if json.Unmarshal(e.Data, &b) == nil && e.Time.After(h.boots[e.Host()].At) {
			h.boots[e.Host()] = troubles.HostBootRecord{At: e.Time, Clean: b.Clean}
		}
	}
}

// forgetDeletedApp drops the restarts of a deleted app, so that a new app of the same name does not show them.
func (h *History) forgetDeletedApp(app string, at time.Time) {
	if at.After(h.deleted[app]) {
		h.deleted[app] = at
	}
	for id := range h.restarts {
		if strings.HasPrefix(id, app+"/") {
			h.restarts[id] = h.restartsSince(id, at)
		}
	}
}

func (h *History) addVitals(e events.Event) {
	var v events.HostVitals
	minute := minuteOf(e.Time)
	if json.Unmarshal(e.Data, &v) != nil || minute < 0 {
		return
	}
	if h.vitals[e.Host()] == nil {
		h.vitals[e.Host()] = new([historyMinutes]vitalsSample)
	}
	h.vitals[e.Host()][minute%int64(historyMinutes)] = vitalsSample{minute, [3]int{percent(v.CPU), percent(v.Memory), percent(v.Disk)}}
}

func minuteOf(t time.Time) int64 { return t.Unix() / 60 }

// sortAndTrim sorts the lines and drops the oldest beyond MaxStory. It makes a new slice, because overviews share the old
// one.
func (h *History) sortAndTrim() {
	lines := slices.Clone(h.lines)
	slices.SortStableFunc(lines, func(a, b *EventSummary) int { return a.Time.Compare(b.Time) })
	extra := max(0, len(lines)-MaxStory)
	for _, l := range lines[:extra] {
		delete(h.seen, l.ID)
	}
	h.lines, h.unsorted = lines[extra:], false
}

// Forget drops the restarts, boots, deletions and vitals that are older than Past.
func (h *History) Forget(now time.Time) {
	for id := range h.restarts {
		if h.restarts[id] = h.restartsSince(id, now.Add(-Past)); len(h.restarts[id]) == 0 {
			delete(h.restarts, id)
		}
	}
	maps.DeleteFunc(h.boots, func(_ string, b troubles.HostBootRecord) bool { return now.Sub(b.At) > Past })
	maps.DeleteFunc(h.deleted, func(_ string, at time.Time) bool { return now.Sub(at) > Past })
	for host, ring := range h.vitals {
		if !slices.ContainsFunc(ring[:], func(s vitalsSample) bool { return s.minute > minuteOf(now.Add(-Past)) }) {
			delete(h.vitals, host)
		}
	}
}

func (h *History) sortedEventLines() EventLog {
	if h.unsorted {
		h.sortAndTrim()
	}
	if h.lines == nil && len(h.vitals) > 0 { // the events were read, and only vitals were among them
		return EventLog{}
	}
	return slices.Clip(h.lines)
}

func (h *History) restartsSince(id string, since time.Time) []troubles.Restart {
	all := h.restarts[id]
	if i := slices.IndexFunc(all, func(r troubles.Restart) bool { return r.At.After(since) }); i >= 0 {
		return all[i:]
	}
	return nil
}

func (h *History) restartsByMinute(id string, now time.Time) (counts []int) {
	for _, r := range h.restartsSince(id, now.Add(-Past)) {
		if counts == nil {
			counts = make([]int, historyMinutes)
		}
		ago := int(minuteOf(now) - minuteOf(r.At)) // negative if the host's clock is ahead
		counts[historyMinutes-1-min(max(ago, 0), historyMinutes-1)]++
	}
	return counts
}

// gauges returns the history of a host's CPU, memory and disk usage, starting at its first sample within Past.
func (h *History) gauges(host string, now time.Time) (out [3]Gauge) {
	ring := h.vitals[host]
	if ring == nil {
		return out
	}
	for minute := max(minuteOf(now)-int64(historyMinutes)+1, 0); minute <= minuteOf(now); minute++ {
		s := ring[minute%int64(historyMinutes)]
		if s.minute != minute && out[0].Hour == nil {
			continue
		}
		for i := range out {
			if s.minute != minute {
				s.percent[i] = Unknown
			}
			out[i].Hour = append(out[i].Hour, s.percent[i])
		}
	}
	return out
}
