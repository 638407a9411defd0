// Package alerts decides when to notify a webhook of troubles in the mesh, and formats the messages.
//
// The sending host, usually the leader, checks the mesh periodically. Each trouble that a check finds is an alarm; one that
// lasts long enough becomes an alert. The host stores the alerts from Tracker.Step, posts those that are due, and then
// stores the result of MarkDelivered. Because alerts are stored first, none is lost when another host takes over; only the
// debounce timers restart. A message is duplicated only if the old host stopped between posting it and storing the result.
package alerts

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

const (
	// maintenanceAlertDelay is how long a trouble must last to raise an alert, if a planned reboot or upgrade may have caused it.
	maintenanceAlertDelay = 10 * time.Minute
	// maxGap bounds the pause after a message, during which further alerts are collected for the next one.
	maxGap = 30 * time.Second
	// Bounds of the doubling delay after a failed post.
	firstRetry = 2 * time.Second
	maxRetry   = time.Minute

	// moreKey names the one alert that stands for all troubles beyond state.MaxAlerts.
	moreKey = "more"
)

// CheckInterval returns how often to check the mesh's health, given how long a trouble must last to raise an alert.
func CheckInterval(alertDelay time.Duration) time.Duration {
	return min(max(alertDelay/6, time.Second), 10*time.Second).Truncate(time.Second)
}

// Tracker turns lasting troubles into alerts for one webhook, and limits the rate of its messages. The zero value is ready
// to use.
type Tracker struct {
	lastCheck        time.Time
	histories        map[string]*troubleHistory // recent history of each trouble, by key
	unconfirmedSince map[string]time.Time       // since when each trouble has been neither confirmed nor ruled out, by key

	nextPost      time.Time     // nothing is posted before this time
	retry         time.Duration // the last pause after a failure; 0 after a success
	lastHeartbeat time.Time     // when the heartbeat URL was last called
}

// troubleCondition is the outcome of one health check for one trouble: present, absent, or not yet known.
type troubleCondition int

const (
	troubleUnconfirmed troubleCondition = iota // the trouble is neither confirmed nor ruled out
	troublePresent
	troubleAbsent
)

// troubleHistory is the recent history of one trouble.
type troubleHistory struct {
	last  troubleCondition
	since time.Time
	// activeTime decides when to raise the alert. It counts up while the trouble is present, and down to zero while it is
	// absent. So a crash loop reaches the threshold despite brief recoveries, but a single short fault does not.
	activeTime time.Duration
	absentTime time.Duration // for how long the trouble has been absent without a break
	// notBefore is the earliest time to raise an alert. It gives a secondary trouble time to clear once its root cause is
	// fixed. For example, apps need a moment to become ready after their host returns.
	notBefore time.Time

	confirmedGone   bool     // the last check confirmed that the trouble is gone
	reportingHosts  []string // hosts whose reports showed the last alarm
	endsIfHostsLost bool     // treat the trouble as resolved if the hosts that reported it are lost
	// The alert was loaded from stored state, as after a change of leader. That state does not say which hosts reported the
	// trouble.
	inherited bool
}

// Step returns the updated alerts after one check of the mesh. A trouble raises an alert once it has lasted for alertDelay.
// The alert is resolved once the trouble has been gone for half that time. The given slice is not modified.
func (t *Tracker) Step(now time.Time, alertDelay time.Duration, checkResult troubles.Alarms, alerts []state.Alert) []state.Alert {
	alerts = slices.Clone(alerts)
	alarms := addSummaryIfTooManyAlerts(checkResult.List, alerts)
	t.updateTroubleHistories(now, alarms, checkResult, alerts)

	// Resolve the alerts whose troubles have been gone for long enough.
	for i, a := range alerts {
		if history := t.histories[a.Key]; a.Until == 0 && history.last == troubleAbsent && history.absentTime >= alertDelay/2 {
			alerts[i].Until = max(now.Add(-history.absentTime).Unix(), a.Since, 1)
			delete(t.histories, a.Key)
		}
	}

	dueByKey := map[string]bool{} // keys of the troubles that have lasted long enough to raise an alert
	for _, alarm := range alarms {
		history, hold := t.histories[alarm.Key], alertDelay
		if alarm.Planned {
			hold = max(alertDelay, maintenanceAlertDelay)
		}
		if first, ok := t.unconfirmedSince[alarm.Key]; ok && !alarm.Since.IsZero() { // the trouble is now confirmed, so also count the time that it was unconfirmed
			history.activeTime += min(now.Sub(first), now.Sub(alarm.Since))
		}
		if _, wasEffect := t.unconfirmedSince[alarm.Key]; wasEffect {
			history.notBefore = now.Add(alarm.MaxResolveDelay())
		}
		if !alarm.Since.IsZero() && alarm.Since.Before(history.since) {
			history.since = alarm.Since
		}
		history.activeTime = min(history.activeTime, hold)
		dueByKey[alarm.Key] = history.activeTime == hold && !now.Before(history.notBefore)
	}
	for _, alarm := range alarmsToRaise(alarms, dueByKey, alerts) {
		alerts = raiseAlert(alerts, alarm, t.histories[alarm.Key].since)
	}

	before, listed := t.unconfirmedSince, map[string]bool{}
	for _, alarm := range alarms {
		listed[alarm.Key] = true
	}
	t.unconfirmedSince = map[string]time.Time{}
	for key, isPending := range checkResult.Pending {
		if isPending && !listed[key] {
			t.unconfirmedSince[key] = cmp.Or(before[key], now)
		}
	}
	return alerts
}

// alarmsToRaise selects the troubles that should have an alert now. A root cause and its effects begin seconds apart, but
// belong in one message. So a root cause is raised early if one of its effects is due. A root cause that is only a warning
// waits for that moment, even if it is due itself. An effect that has its alert already shares no message, and so does not count.
func alarmsToRaise(alarms []troubles.Alarm, dueByKey map[string]bool, raised []state.Alert) []troubles.Alarm {
	hasDueEffect := map[string]bool{} // maps each root cause to whether a trouble that it caused is due for an alert
	for _, a := range alarms {
		if !isOpen(raised, a.Key) {
			hasDueEffect[a.Under] = hasDueEffect[a.Under] || dueByKey[a.Key]
		}
	}
	return slices.DeleteFunc(slices.Clone(alarms), func(a troubles.Alarm) bool {
		effectDue, isCause := hasDueEffect[a.Key]
		return !effectDue && (!dueByKey[a.Key] || isCause && a.Level == troubles.Warning)
	})
}

// updateTroubleHistories advances the timers of each trouble, assuming that its state has not changed since the previous
// check. It then records what the current check found.
func (t *Tracker) updateTroubleHistories(now time.Time, activeTroubles []troubles.Alarm, checkResult troubles.Alarms, raisedAlerts []state.Alert) {
	histories, passed := map[string]*troubleHistory{}, now.Sub(t.lastCheck)
	for key, history := range t.histories {
		switch history.last {
		case troublePresent:
			history.activeTime += passed
		case troubleAbsent:
			history.activeTime, history.absentTime = max(history.activeTime-passed, 0), history.absentTime+passed
		}
		if history.activeTime > 0 || isOpen(raisedAlerts, key) {
			histories[key] = history
		}
	}

	for _, a := range raisedAlerts {
		if a.Until == 0 && histories[a.Key] == nil { // an open alert from before a restart or a change of leader
			histories[a.Key] = &troubleHistory{since: now, inherited: true}
		}
	}

	for key, history := range histories {
		// An open alert stays open until there is evidence that the trouble is gone. A trouble without an alert needs no
		// such evidence: it counts as gone when it is no longer seen.
		unknown := isOpen(raisedAlerts, key) && !history.confirmedGone && (checkResult.Unproved[key] || history.isReportingHostUnavailable(key, checkResult))
		if history.last, history.confirmedGone = troubleAbsent, true; checkResult.Pending[key] || unknown {
			history.last, history.absentTime, history.confirmedGone = troubleUnconfirmed, 0, false
		}
	}

	for _, alarm := range activeTroubles {
		if histories[alarm.Key] == nil {
			histories[alarm.Key] = &troubleHistory{since: now}
		}
		history := histories[alarm.Key]
		history.last, history.absentTime, history.confirmedGone = troublePresent, 0, false
		history.reportingHosts, history.endsIfHostsLost, history.inherited = alarm.Witnesses, alarm.ResolvesIfReportersAreLost(), false
	}
	t.histories, t.lastCheck = histories, now
}

// isReportingHostUnavailable reports whether a host that reported the trouble is now silent or restarting. If so, the lack of
// new reports does not prove that the trouble is gone.
func (tr *troubleHistory) isReportingHostUnavailable(key string, seen troubles.Alarms) bool {
	if tr.inherited {
		return len(seen.Starting) > 0 && troubles.IsHostReportedAlarm(key)
	}
	return slices.ContainsFunc(tr.reportingHosts, func(host string) bool {
		return seen.Starting[host] || seen.Silent[host] && (!tr.endsIfHostsLost || !seen.Lost[host])
	})
}

func indexOf(list []state.Alert, key string) int {
	return slices.IndexFunc(list, func(a state.Alert) bool { return a.Key == key })
}

func isOpen(list []state.Alert, key string) bool {
	i := indexOf(list, key)
	return i >= 0 && list[i].Until == 0
}

// freeSlots returns how many more alerts fit into list. One slot is reserved for moreKey.
func freeSlots(list []state.Alert) int {
	if indexOf(list, moreKey) >= 0 {
		return state.MaxAlerts - len(list)
	}
	return state.MaxAlerts - len(list) - 1
}

// addSummaryIfTooManyAlerts appends a summary entry, saying that there are more troubles, if one alert for each trouble would exceed
// state.MaxAlerts.
func addSummaryIfTooManyAlerts(activeTroubles []troubles.Alarm, raisedAlerts []state.Alert) []troubles.Alarm {
	over := -freeSlots(raisedAlerts)
	for _, alarm := range activeTroubles {
		if indexOf(raisedAlerts, alarm.Key) < 0 {
			over++
		}
	}
	if over <= 0 {
		return activeTroubles
	}
	return slices.Concat(activeTroubles, []troubles.Alarm{{Trouble: troubles.Trouble{
		Key: moreKey, Text: "There are more critical troubles than can be sent one by one.", Why: fmt.Sprintf("The messages leave out %d.", over),
		Advice: "See all apps:", Command: "ganglion status",
	}}})
}

// raiseAlert opens an alert for a detected trouble, unless one is already open or the list is full. If the trouble recurs
// while its resolved alert is still queued, a new alert replaces that one and is sent afresh. The webhook may have received
// the "resolved" message even though the post appeared to fail.
func raiseAlert(list []state.Alert, alarm troubles.Alarm, since time.Time) []state.Alert {
	i := indexOf(list, alarm.Key)
	if i >= 0 && list[i].Until == 0 || i < 0 && freeSlots(list) <= 0 && alarm.Key != moreKey {
		return list
	}
	text := func(s string) string { return state.Clip(phrase.Printable(s)) }
	a := state.Alert{
		Key: alarm.Key, Text: text(alarm.Text), Why: text(alarm.Why),
		Advice: text(alarm.Advice), Command: text(alarm.Command), Since: since.Unix(),
	}
	a.Warning, a.Cause = alarm.Level == troubles.Warning, text(alarm.Cause)
	if i < 0 {
		return append(list, a)
	}
	list[i] = a
	return list
}

// Due returns the alerts to post now, as one message.
func (t *Tracker) Due(now time.Time, list []state.Alert) []state.Alert {
	if now.Before(t.nextPost) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(list), func(a state.Alert) bool { return !a.Due() })
}

// ScheduleNextPost schedules the next post: after a short gap if this one was delivered, and otherwise with a backoff.
func (t *Tracker) ScheduleNextPost(now time.Time, alertDelay time.Duration, delivered bool) {
	if delivered {
		t.retry, t.nextPost = 0, now.Add(min(alertDelay/2, maxGap))
		return
	}
	t.retry = doubling.Next(t.retry, firstRetry, maxRetry)
	t.nextPost = now.Add(t.retry)
}

// RecordHeartbeatIfDue reports whether a heartbeat is due now: its interval has passed, and list has no open alert. If so, it records the
// heartbeat as sent.
func (t *Tracker) RecordHeartbeatIfDue(now time.Time, interval time.Duration, list []state.Alert) bool {
	if t.retry > 0 { // the last heartbeat failed, so retry sooner
		interval = min(interval, t.retry)
	}
	if now.Sub(t.lastHeartbeat) < interval-interval/10 || slices.ContainsFunc(list, func(a state.Alert) bool { return a.Until == 0 }) {
		return false
	}
	t.lastHeartbeat = now
	return true
}

// MarkDelivered updates the alerts after a successful post to the webhook. It marks the posted alerts as sent, removes those
// that were posted as resolved, and returns the new list.
func MarkDelivered(alerts, posted []state.Alert) (updated []state.Alert) {
	for _, a := range alerts {
		taken := slices.Contains(posted, a)
		if a.Sent = a.Sent || taken; !taken || a.Until == 0 {
			updated = append(updated, a)
		}
	}
	return updated
}
