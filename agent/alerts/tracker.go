// Package alerts decides which troubles a webhook gets, and when, and words the messages.
//
// A sender looks at the mesh again and again. It stores the alerts that Tracker.Step returns, then
// posts those that are due, then stores the result of Delivered. Only the holds are in memory, so
// a new sender loses no message. It repeats one only if the old sender ended between its post and
// the second store.
package alerts

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/internal/phrase"
)

const (
	// plannedHold is the least hold of a trouble that a reboot or an upgrade may cause.
	plannedHold = 10 * time.Minute
	// maxGap bounds the pause after a message, in which further troubles gather for the next.
	maxGap = 30 * time.Second
	// The pause after a failed post doubles from firstRetry to lastRetry.
	firstRetry = 2 * time.Second
	lastRetry  = time.Minute

	// moreKey names the one alert that stands for all troubles beyond topology.MaxAlerts.
	moreKey = "more"
)

// Every returns how often to look at the mesh for a hold of after.
func Every(after time.Duration) time.Duration {
	return min(max(after/6, time.Second), 10*time.Second).Truncate(time.Second)
}

// Tracker holds back the troubles for one webhook, and paces its messages. The zero value is ready.
type Tracker struct {
	looked  time.Time
	tracks  map[string]*track    // by key
	pending map[string]time.Time // since when each key of Alarms.Pending has been there

	next  time.Time     // before which nothing is posted
	retry time.Duration // the last pause after a failure; 0 after a success
	beat  time.Time     // the last call of a heartbeat
}

// condition is the state of a subject at one look.
type condition int

const (
	pending condition = iota // neither critical nor well
	critical
	well
)

// track is the recent past of one trouble.
type track struct {
	last  condition
	since time.Time
	// held is the time in which it was critical, less the time in which it was well. So a crash
	// loop with moments of readiness adds up, and short faults do not.
	held  time.Duration
	quiet time.Duration // for how long it has been well without a break

	proved    bool     // it has been seen well since it was last not
	witnesses []string // of the last alarm
	passing   bool     // see health.Alarm.EndsWithWitnesses
	inherited bool     // only an earlier sender has seen the alarm, so any host may be a witness
}

// Step returns the alerts after a look at the mesh. A trouble becomes an alert when it has lasted
// for after, and ends when it has been gone for half of that. Step does not change list.
func (t *Tracker) Step(now time.Time, after time.Duration, seen health.Alarms, list []topology.Alert) []topology.Alert {
	list = slices.Clone(list)
	alarms := withOverflow(seen.List, list)
	t.advance(now, alarms, seen, list)
	for i, a := range list {
		if tr := t.tracks[a.Key]; a.Until == 0 && tr.last == well && tr.quiet >= after/2 {
			list[i].Until = max(now.Add(-tr.quiet).Unix(), a.Since, 1)
			delete(t.tracks, a.Key)
		}
	}
	ripe := map[string]bool{} // by key: it has lasted for its hold
	for _, alarm := range alarms {
		tr, hold := t.tracks[alarm.Key], after
		if alarm.Planned {
			hold = max(after, plannedHold)
		}
		if first, ok := t.pending[alarm.Key]; ok && !alarm.Since.IsZero() { // this sender has watched its delay pass
			tr.held += min(now.Sub(first), now.Sub(alarm.Since))
		}
		if !alarm.Since.IsZero() && alarm.Since.Before(tr.since) {
			tr.since = alarm.Since
		}
		tr.held = min(tr.held, hold)
		ripe[alarm.Key] = tr.held == hold
	}
	for _, alarm := range toRaise(alarms, ripe) {
		list = raise(list, alarm, t.tracks[alarm.Key].since)
	}
	before, listed := t.pending, map[string]bool{}
	for _, alarm := range alarms {
		listed[alarm.Key] = true
	}
	t.pending = map[string]time.Time{}
	for key, is := range seen.Pending {
		if is && !listed[key] {
			t.pending[key] = cmp.Or(before[key], now)
		}
	}
	return list
}

// toRaise returns the alarms that are to have an alert. A cause and its effects begin some seconds apart,
// and belong in one message. So a cause goes with its first effect, and a warning waits for that.
func toRaise(alarms []health.Alarm, ripe map[string]bool) []health.Alarm {
	ripeEffect := map[string]bool{} // has the key of each alarm with effects
	for _, a := range alarms {
		ripeEffect[a.Under] = ripeEffect[a.Under] || ripe[a.Key]
	}
	return slices.DeleteFunc(slices.Clone(alarms), func(a health.Alarm) bool {
		pulled, explains := ripeEffect[a.Key]
		return !pulled && (!ripe[a.Key] || explains && a.Level == health.Warning)
	})
}

// advance credits the time since the last look to the conditions of that look, and notes the new ones.
func (t *Tracker) advance(now time.Time, alarms []health.Alarm, seen health.Alarms, list []topology.Alert) {
	tracks, passed := map[string]*track{}, now.Sub(t.looked)
	for key, tr := range t.tracks {
		switch tr.last {
		case critical:
			tr.held += passed
		case well:
			tr.held, tr.quiet = max(tr.held-passed, 0), tr.quiet+passed
		}
		if tr.held > 0 || isOpen(list, key) {
			tracks[key] = tr
		}
	}
	for _, a := range list {
		if a.Until == 0 && tracks[a.Key] == nil { // of an earlier sender
			tracks[a.Key] = &track{since: now, inherited: true}
		}
	}
	for key, tr := range tracks {
		// Without evidence an alert stays open. A trouble that has not been sent fades as usual.
		unknown := isOpen(list, key) && !tr.proved && (seen.Unproved[key] || tr.unobserved(key, seen))
		if tr.last, tr.proved = well, true; seen.Pending[key] || unknown {
			tr.last, tr.quiet, tr.proved = pending, 0, false
		}
	}
	for _, alarm := range alarms {
		if tracks[alarm.Key] == nil {
			tracks[alarm.Key] = &track{since: now}
		}
		tr := tracks[alarm.Key]
		tr.last, tr.quiet, tr.proved = critical, 0, false
		tr.witnesses, tr.passing, tr.inherited = alarm.Witnesses, alarm.EndsWithWitnesses(), false
	}
	t.tracks, t.looked = tracks, now
}

// unobserved reports whether a host that would show the trouble cannot do so now.
func (tr *track) unobserved(key string, seen health.Alarms) bool {
	if tr.inherited {
		return len(seen.Starting) > 0 && health.HasWitnesses(key)
	}
	return slices.ContainsFunc(tr.witnesses, func(host string) bool {
		return seen.Starting[host] || seen.Silent[host] && (!tr.passing || !seen.Lost[host])
	})
}

func indexOf(list []topology.Alert, key string) int {
	return slices.IndexFunc(list, func(a topology.Alert) bool { return a.Key == key })
}

func isOpen(list []topology.Alert, key string) bool {
	i := indexOf(list, key)
	return i >= 0 && list[i].Until == 0
}

// room returns for how many more troubles list has room. One place is kept for moreKey.
func room(list []topology.Alert) int {
	if indexOf(list, moreKey) >= 0 {
		return topology.MaxAlerts - len(list)
	}
	return topology.MaxAlerts - len(list) - 1
}

// withOverflow adds an alarm for the troubles for which list has no room.
func withOverflow(alarms []health.Alarm, list []topology.Alert) []health.Alarm {
	over := -room(list)
	for _, alarm := range alarms {
		if indexOf(list, alarm.Key) < 0 {
			over++
		}
	}
	if over <= 0 {
		return alarms
	}
	return slices.Concat(alarms, []health.Alarm{{Trouble: health.Trouble{
		Key: moreKey, Text: "There are more critical troubles than can be sent one by one.", Why: fmt.Sprintf("The messages leave out %d.", over),
		Advice: "See all apps:", Command: "ganglion status",
	}}})
}

// raise gives a trouble an open alert, if it has none. An alert whose end still waits is replaced,
// because the webhook may have got that end.
func raise(list []topology.Alert, alarm health.Alarm, since time.Time) []topology.Alert {
	i := indexOf(list, alarm.Key)
	if i >= 0 && list[i].Until == 0 || i < 0 && room(list) <= 0 && alarm.Key != moreKey {
		return list
	}
	text := func(s string) string { return topology.Clip(phrase.Printable(s)) }
	a := topology.Alert{Key: alarm.Key, Text: text(alarm.Text), Why: text(alarm.Why), Advice: text(alarm.Advice), Command: text(alarm.Command), Since: since.Unix()}
	a.Warning, a.Cause = alarm.Level == health.Warning, text(alarm.Cause)
	if i < 0 {
		return append(list, a)
	}
	list[i] = a
	return list
}

// Due returns the alerts to post now, as one message.
func (t *Tracker) Due(now time.Time, list []topology.Alert) []topology.Alert {
	if now.Before(t.next) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(list), func(a topology.Alert) bool { return !a.Due() })
}

// Posted sets the time of the next post by the outcome of this one.
func (t *Tracker) Posted(now time.Time, after time.Duration, delivered bool) {
	if delivered {
		t.retry, t.next = 0, now.Add(min(after/2, maxGap))
		return
	}
	t.retry = pause.Doubled(t.retry, firstRetry, lastRetry)
	t.next = now.Add(t.retry)
}

// Beats reports whether to call the address of a heartbeat now: its interval has passed, and list
// has no open alert. It then records the call.
func (t *Tracker) Beats(now time.Time, every time.Duration, list []topology.Alert) bool {
	if t.retry > 0 { // the last call has failed
		every = min(every, t.retry)
	}
	if now.Sub(t.beat) < every-every/10 || slices.ContainsFunc(list, func(a topology.Alert) bool { return a.Until == 0 }) {
		return false
	}
	t.beat = now
	return true
}

// Delivered returns list after the webhook has taken a message with the alerts in sent.
func Delivered(list, sent []topology.Alert) (rest []topology.Alert) {
	for _, a := range list {
		taken := slices.Contains(sent, a)
		if a.Sent = a.Sent || taken; !taken || a.Until == 0 {
			rest = append(rest, a)
		}
	}
	return rest
}
