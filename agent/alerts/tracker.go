// Package alerts decides which troubles a webhook gets and when, and writes the messages.
//
// A sender checks the mesh periodically. It stores the alerts that Tracker.Step returns, then posts those that are due, then
// stores the result of Delivered. Everything is stored except how long each trouble has lasted, so no message is lost when
// another host takes over as sender. A message is sent twice only if the old sender stopped between posting it and storing
// the result.
package alerts

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// plannedHold is the minimum time that a trouble must last before it is sent, if a reboot or an upgrade may have caused
	// it.
	plannedHold = 10 * time.Minute
	// maxGap bounds the pause after a message, during which further troubles are collected for the next one.
	maxGap = 30 * time.Second
	// Bounds of the doubling delay after a failed post.
	firstRetry = 2 * time.Second
	maxRetry   = time.Minute

	// moreKey names the one alert that stands for all troubles beyond topology.MaxAlerts.
	moreKey = "more"
)

// Every returns the interval between checks of the mesh. The argument is how long a trouble must last before it is sent.
func Every(after time.Duration) time.Duration {
	return min(max(after/6, time.Second), 10*time.Second).Truncate(time.Second)
}

// Tracker debounces the troubles for one webhook, and paces its messages. The zero value is ready.
type Tracker struct {
	lastCheck time.Time
	histories map[string]*troubleHistory // recent history of each trouble, by the trouble's key
	pending   map[string]time.Time       // when each trouble in Alarms.Pending became pending, by key

	nextPost      time.Time     // nothing is posted before this time
	retry         time.Duration // the last pause after a failure; 0 after a success
	lastHeartbeat time.Time     // when the heartbeat URL was last called
}

// troubleCondition is what one check of the mesh found about a trouble: present, absent or undecided.
type troubleCondition int

const (
	pending troubleCondition = iota // undecided: the trouble is neither present nor known to be gone
	critical
	well
)

// troubleHistory is the recent history of one trouble.
type troubleHistory struct {
	last  troubleCondition
	since time.Time
	// held is the time for which the trouble was present, minus the time for which it was absent. It keeps growing in a
	// crash loop despite moments of readiness, but falls back to zero after a short fault.
	held  time.Duration
	quiet time.Duration // for how long the trouble has been absent without a break
	// notBefore is the earliest time to raise an alert. It delays the alert for a trouble that remains after its cause has
	// gone.
	notBefore time.Time

	proved            bool     // the last check found the trouble gone, and not merely undecided
	witnesses         []string // hosts whose reports showed the last alarm
	endsWithWitnesses bool     // losing the reporting hosts ends the trouble; see health.Alarm.EndsWithWitnesses
	inherited         bool     // a previous sender raised the alert, so the hosts that reported the trouble are unknown
}

// Step returns the updated alerts after one check of the mesh. The parameter after is how long a trouble must last to become
// an alert. The alert is resolved once the trouble has been gone for half that time. Step does not change list.
func (t *Tracker) Step(now time.Time, after time.Duration, seen health.Alarms, list []topology.Alert) []topology.Alert {
	list = slices.Clone(list)
	alarms := withOverflowAlarm(seen.List, list)
	t.updateTroubleHistories(now, alarms, seen, list)

	// Resolve the alerts whose troubles have been gone for long enough.
	for i, a := range list {
		if tr := t.histories[a.Key]; a.Until == 0 && tr.last == well && tr.quiet >= after/2 {
			list[i].Until = max(now.Add(-tr.quiet).Unix(), a.Since, 1)
			delete(t.histories, a.Key)
		}
	}

	ripe := map[string]bool{} // by key: the trouble has lasted long enough to be sent
	for _, alarm := range alarms {
		tr, hold := t.histories[alarm.Key], after
		if alarm.Planned {
			hold = max(after, plannedHold)
		}
		if first, ok := t.pending[alarm.Key]; ok && !alarm.Since.IsZero() { // also count the time for which this sender saw the trouble as pending
			tr.held += min(now.Sub(first), now.Sub(alarm.Since))
		}
		if _, wasEffect := t.pending[alarm.Key]; wasEffect {
			tr.notBefore = now.Add(alarm.Lingers())
		}
		if !alarm.Since.IsZero() && alarm.Since.Before(tr.since) {
			tr.since = alarm.Since
		}
		tr.held = min(tr.held, hold)
		ripe[alarm.Key] = tr.held == hold && !now.Before(tr.notBefore)
	}
	for _, alarm := range alarmsToRaise(alarms, ripe) {
		list = raiseAlert(list, alarm, t.histories[alarm.Key].since)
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

// alarmsToRaise returns the alarms that should have an alert now. A cause and its effects begin some seconds apart, but
// belong in one message. A cause is therefore raised as soon as one of its effects is due. A cause that is only a warning is
// not raised any earlier.
func alarmsToRaise(alarms []health.Alarm, ripe map[string]bool) []health.Alarm {
	ripeEffect := map[string]bool{} // by the key of a cause, whether any of its effects is due to be sent
	for _, a := range alarms {
		ripeEffect[a.Under] = ripeEffect[a.Under] || ripe[a.Key]
	}
	return slices.DeleteFunc(slices.Clone(alarms), func(a health.Alarm) bool {
		pulled, explains := ripeEffect[a.Key]
		return !pulled && (!ripe[a.Key] || explains && a.Level == health.Warning)
	})
}

// updateTroubleHistories updates the history of each trouble. It counts the time since the last check as present or absent, according to
// what that check found, and then records the new conditions.
func (t *Tracker) updateTroubleHistories(now time.Time, alarms []health.Alarm, seen health.Alarms, list []topology.Alert) {
	tracks, passed := map[string]*troubleHistory{}, now.Sub(t.lastCheck)
	for key, tr := range t.histories {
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
		if a.Until == 0 && tracks[a.Key] == nil { // raised by an earlier sender
			tracks[a.Key] = &troubleHistory{since: now, inherited: true}
		}
	}

	for key, tr := range tracks {
		// An open alert stays open until there is evidence that the trouble is gone. A trouble without an alert needs no
		// such evidence: it counts as gone when it is no longer seen.
		unknown := isOpen(list, key) && !tr.proved && (seen.Unproved[key] || tr.hasUnavailableReporter(key, seen))
		if tr.last, tr.proved = well, true; seen.Pending[key] || unknown {
			tr.last, tr.quiet, tr.proved = pending, 0, false
		}
	}

	for _, alarm := range alarms {
		if tracks[alarm.Key] == nil {
			tracks[alarm.Key] = &troubleHistory{since: now}
		}
		tr := tracks[alarm.Key]
		tr.last, tr.quiet, tr.proved = critical, 0, false
		tr.witnesses, tr.endsWithWitnesses, tr.inherited = alarm.Witnesses, alarm.EndsWithWitnesses(), false
	}
	t.histories, t.lastCheck = tracks, now
}

// hasUnavailableReporter reports whether a host whose reports would show the trouble is currently silent or starting.
func (tr *troubleHistory) hasUnavailableReporter(key string, seen health.Alarms) bool {
	if tr.inherited {
		return len(seen.Starting) > 0 && health.HasWitnesses(key)
	}
	return slices.ContainsFunc(tr.witnesses, func(host string) bool {
		return seen.Starting[host] || seen.Silent[host] && (!tr.endsWithWitnesses || !seen.Lost[host])
	})
}

func indexOf(list []topology.Alert, key string) int {
	return slices.IndexFunc(list, func(a topology.Alert) bool { return a.Key == key })
}

func isOpen(list []topology.Alert, key string) bool {
	i := indexOf(list, key)
	return i >= 0 && list[i].Until == 0
}

// freeSlots returns how many more alerts fit into list. One slot is reserved for moreKey.
func freeSlots(list []topology.Alert) int {
	if indexOf(list, moreKey) >= 0 {
		return topology.MaxAlerts - len(list)
	}
	return topology.MaxAlerts - len(list) - 1
}

// withOverflowAlarm adds one summary alarm if some troubles do not fit into list.
func withOverflowAlarm(alarms []health.Alarm, list []topology.Alert) []health.Alarm {
	over := -freeSlots(list)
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

// raiseAlert adds an open alert for an alarm to list, unless it has one. A resolved alert that is still waiting to be
// delivered is replaced, because the webhook may already have received its resolution.
func raiseAlert(list []topology.Alert, alarm health.Alarm, since time.Time) []topology.Alert {
	i := indexOf(list, alarm.Key)
	if i >= 0 && list[i].Until == 0 || i < 0 && freeSlots(list) <= 0 && alarm.Key != moreKey {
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
	if now.Before(t.nextPost) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(list), func(a topology.Alert) bool { return !a.Due() })
}

// Posted schedules the next post: after a short gap if this one was delivered, and otherwise with a backoff.
func (t *Tracker) Posted(now time.Time, after time.Duration, delivered bool) {
	if delivered {
		t.retry, t.nextPost = 0, now.Add(min(after/2, maxGap))
		return
	}
	t.retry = sleep.Doubled(t.retry, firstRetry, maxRetry)
	t.nextPost = now.Add(t.retry)
}

// Beats reports whether a heartbeat is due now: its interval has passed, and list has no open alert. If so, it records the
// heartbeat as sent.
func (t *Tracker) Beats(now time.Time, every time.Duration, list []topology.Alert) bool {
	if t.retry > 0 { // the last heartbeat failed, so retry sooner
		every = min(every, t.retry)
	}
	if now.Sub(t.lastHeartbeat) < every-every/10 || slices.ContainsFunc(list, func(a topology.Alert) bool { return a.Until == 0 }) {
		return false
	}
	t.lastHeartbeat = now
	return true
}

// Delivered returns list after the webhook has accepted a message with the alerts in sent. These are marked as sent, and the
// resolved ones among them are dropped.
func Delivered(list, sent []topology.Alert) (rest []topology.Alert) {
	for _, a := range list {
		taken := slices.Contains(sent, a)
		if a.Sent = a.Sent || taken; !taken || a.Until == 0 {
			rest = append(rest, a)
		}
	}
	return rest
}
