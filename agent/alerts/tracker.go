// Package alerts decides when to notify a webhook of problems in the mesh, and formats the messages.
//
// The sending host, usually the leader, checks the mesh periodically. Each problem that a check finds is an alarm; one that
// lasts long enough becomes an alert. The host stores the alerts from Tracker.Step, posts those that are due, and then
// stores the result of Delivered. Because alerts are stored first, none is lost when another host takes over; only the
// debounce timers restart. A message is duplicated only if the old host stopped between posting it and storing the result.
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
	// plannedHold is how long a problem must last to raise an alert, if a planned reboot or upgrade may have caused it.
	plannedHold = 10 * time.Minute
	// maxGap bounds the pause after a message, during which further alerts are collected for the next one.
	maxGap = 30 * time.Second
	// Bounds of the doubling delay after a failed post.
	firstRetry = 2 * time.Second
	maxRetry   = time.Minute

	// moreKey names the one alert that stands for all problems beyond topology.MaxAlerts.
	moreKey = "more"
)

// Every returns how often to check the mesh's health, given how long a problem must last to raise an alert.
func Every(after time.Duration) time.Duration {
	return min(max(after/6, time.Second), 10*time.Second).Truncate(time.Second)
}

// Tracker turns lasting problems into alerts for one webhook, and limits the rate of its messages. The zero value is ready
// to use.
type Tracker struct {
	lastCheck time.Time
	histories map[string]*troubleHistory // recent history of each problem, by key
	pending   map[string]time.Time       // since when each problem has been neither confirmed nor ruled out, by key

	nextPost      time.Time     // nothing is posted before this time
	retry         time.Duration // the last pause after a failure; 0 after a success
	lastHeartbeat time.Time     // when the heartbeat URL was last called
}

// troubleCondition is the outcome of one health check for one problem: present, absent, or not yet known.
type troubleCondition int

const (
	pending troubleCondition = iota // the problem is neither confirmed nor ruled out
	critical
	well
)

// troubleHistory is the recent history of one problem.
type troubleHistory struct {
	last  troubleCondition
	since time.Time
	// activeTime decides when to raise the alert. It counts up while the problem is present, and down to zero while it is
	// absent. So a crash loop reaches the threshold despite brief recoveries, but a single short fault does not.
	held  time.Duration
	quiet time.Duration // for how long the problem has been absent without a break
	// notBefore is the earliest time to raise an alert. It gives a secondary problem time to clear once its root cause is
	// fixed. For example, apps need a moment to become ready after their host returns.
	notBefore time.Time

	proved            bool     // the last check confirmed that the problem is gone
	witnesses         []string // hosts whose reports showed the last alarm
	endsWithWitnesses bool     // treat the problem as resolved if the hosts that reported it are lost
	// The alert was loaded from stored state, as after a change of leader. That state does not say which hosts reported the
	// problem.
	inherited bool
}

// Step returns the updated alerts after one check of the mesh. A problem raises an alert once it has lasted for alertDelay.
// The alert is resolved once the problem has been gone for half that time. The given slice is not modified.
func (t *Tracker) Step(now time.Time, after time.Duration, seen health.Alarms, list []topology.Alert) []topology.Alert {
	list = slices.Clone(list)
	alarms := withOverflowAlarm(seen.List, list)
	t.updateTroubleHistories(now, alarms, seen, list)

	// Resolve the alerts whose problems have been gone for long enough.
	for i, a := range list {
		if tr := t.histories[a.Key]; a.Until == 0 && tr.last == well && tr.quiet >= after/2 {
			list[i].Until = max(now.Add(-tr.quiet).Unix(), a.Since, 1)
			delete(t.histories, a.Key)
		}
	}

	ripe := map[string]bool{} // keys of the problems that have lasted long enough to raise an alert
	for _, alarm := range alarms {
		tr, hold := t.histories[alarm.Key], after
		if alarm.Planned {
			hold = max(after, plannedHold)
		}
		if first, ok := t.pending[alarm.Key]; ok && !alarm.Since.IsZero() { // the problem is now confirmed, so also count the time that it was unconfirmed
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

// alarmsToRaise selects the problems that should have an alert now. A root cause and its effects begin seconds apart, but
// belong in one message. So a root cause is raised early if one of its effects is due. A root cause that is only a warning
// waits for that moment, even if it is due itself.
func alarmsToRaise(alarms []health.Alarm, ripe map[string]bool) []health.Alarm {
	ripeEffect := map[string]bool{} // maps each root cause to whether a problem that it caused is due for an alert
	for _, a := range alarms {
		ripeEffect[a.Under] = ripeEffect[a.Under] || ripe[a.Key]
	}
	return slices.DeleteFunc(slices.Clone(alarms), func(a health.Alarm) bool {
		pulled, explains := ripeEffect[a.Key]
		return !pulled && (!ripe[a.Key] || explains && a.Level == health.Warning)
	})
}

// updateTroubleHistories advances the timers of each problem, assuming that its state has not changed since the previous
// check. It then records what the current check found.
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
		if a.Until == 0 && tracks[a.Key] == nil { // an open alert from before a restart or a change of leader
			tracks[a.Key] = &troubleHistory{since: now, inherited: true}
		}
	}

	for key, tr := range tracks {
		// An open alert stays open until there is evidence that the problem is gone. A problem without an alert needs no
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

// hasUnavailableReporter reports whether a host that reported the problem is now silent or restarting. If so, the lack of
// new reports does not prove that the problem is gone.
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

// withOverflowAlarm appends a summary entry, saying that there are more problems, if one alert for each problem would exceed
// topology.MaxAlerts.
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

// raiseAlert opens an alert for a detected problem, unless one is already open or the list is full. If the problem recurs
// while its resolved alert is still queued, a new alert replaces that one and is sent afresh. The webhook may have received
// the "resolved" message even though the post appeared to fail.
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

// Delivered updates the alerts after a successful post to the webhook. It marks the posted alerts as sent, removes those
// that were posted as resolved, and returns the new list.
func Delivered(list, sent []topology.Alert) (rest []topology.Alert) {
	for _, a := range list {
		taken := slices.Contains(sent, a)
		if a.Sent = a.Sent || taken; !taken || a.Until == 0 {
			rest = append(rest, a)
		}
	}
	return rest
}
