package troubles

import (
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// Alarm is a trouble that is to be sent to a notify webhook.
type Alarm struct {
	Trouble
	Planned bool // a planned reboot or upgrade of a host may be its cause
	// Under is the key of the alarm that caused this one, or empty if there is none.
	Under string
	// Witnesses are the hosts whose reports are the only evidence of the trouble.
	Witnesses []string
}

// Alarms is a snapshot of the troubles to report to a webhook. It also holds what is needed to decide whether an alarm that
// was sent earlier is now resolved.
type Alarms struct {
	List []Alarm // the current alarms, at most one for each key
	// Pending holds the keys of alarms that are not in List but are not over either, for example because the app is still
	// starting. An alarm sent earlier with such a key must not be resolved.
	Pending map[string]bool
	// Unproved holds the keys of alarms whose state cannot be determined. For example, an app that gets no requests gives no
	// sign of whether requests still fail. An earlier alarm with such a key stays open.
	Unproved map[string]bool
	// Silent holds the hosts that have stopped reporting to the leader. Starting holds the hosts whose agent is still
	// starting up. Such hosts cannot confirm that a trouble is gone, so the alarms that they raised stay open.
	Silent, Starting map[string]bool
	// Lost holds the hosts that have stopped reporting and that gossip has also declared failed. Everything that ran on them
	// is presumed gone.
	Lost map[string]bool
}

// warningKeyPrefix is prepended to the alarm key of a warning. If the trouble becomes critical, its key therefore changes,
// and it is sent again.
const warningKeyPrefix = "warning/"

// Alarms returns the troubles to send to a webhook, given its minimum severity. Each critical trouble is a separate alarm,
// so that it can be resolved separately. A warning that results from another trouble gets no alarm of its own.
func (v Verdict) Alarms(level Level) Alarms {
	out, listed, planned := Alarms{Pending: v.alarmKeysAwaitingStartup(), Unproved: v.alarmKeysWithoutTraffic()}, map[string]bool{}, v.appsUnderMaintenance()
	out.Silent, out.Starting, out.Lost = v.hostsUnableToReport()

	for _, cause := range v.Troubles {
		causeKey := ""
		for i, t := range append([]Trouble{v.withoutEffects(cause)}, cause.Effects...) {
			switch key := t.Key; {
			case isTooRecentToBeCritical(t, v.now), t.Level == Warning && i > 0:
				out.Pending[warningKeyPrefix+key] = true
				out.Pending[key] = out.Pending[key] || isTooRecentToBeCritical(t, v.now)
			case t.Level == Critical && !listed[key]:
				listed[key], out.Pending[warningKeyPrefix+key] = true, true
				out.List = append(out.List, Alarm{t, planned[t.App], causeKey, v.hostsReportingTrouble(t)})
			case t.Level == Warning && level == Warning && !listed[warningKeyPrefix+key]:
				listed[warningKeyPrefix+key] = true
				t.Key, t.Why = warningKeyPrefix+key, joinReasonAndEffects(t.Why, describeFollowOnWarnings(cause))
				out.List = append(out.List, Alarm{t, planned[""], causeKey, v.hostsReportingTrouble(t)})
			}

			if i == 0 && listed[t.Key] {
				causeKey = t.Key
			}
		}
	}
	return out
}

// withoutEffects strips a trouble of the follow-on troubles that it has caused. Find raises a trouble's severity to match
// the worst of those, so the original severity is restored too.
func (v Verdict) withoutEffects(t Trouble) Trouble {
	if t.Level, t.Effects = Table[tableIndex(t.Kind)].Level, nil; isTooRecentToBeCritical(t, v.now) {
		t.Level = Warning
	}
	return t
}

// describeFollowOnWarnings joins the texts of the first few warnings that result from the given trouble.
func describeFollowOnWarnings(cause Trouble) (text string) {
	warnings := slices.DeleteFunc(slices.Clone(cause.Effects), func(t Trouble) bool { return t.Level != Warning })
	for _, t := range warnings[:min(len(warnings), phrase.MaxListed)] {
		text = phrase.JoinSentences(text, t.Text)
	}
	return text
}

// joinReasonAndEffects joins the explanation of a trouble with the text about its consequences, normally in that order. An
// explanation that does not end with "." may end with a shell command. It then goes last, so that no text runs into the
// command.
func joinReasonAndEffects(why, effects string) string {
	if strings.HasSuffix(why, ".") {
		return phrase.JoinSentences(why, effects)
	}
	return phrase.JoinSentences(effects, why)
}

// alarmKeysAwaitingStartup returns the alarm keys of the apps, backups and ingresses that are still starting. These have no trouble, but
// do not work yet either.
func (v Verdict) alarmKeysAwaitingStartup() map[string]bool {
	keys := map[string]bool{}
	for _, st := range v.input.Apps {
		key := func(kind Kind) string { return finding{kind: kind, app: st.App}.renderForUser(v.now).Key }
		if st.Ready == 0 && st.Want > 0 && !IsJob(st) && st.State != topology.AppStopped && st.State != topology.AppSteady {
			keys[key(AppDown)], keys[key(RequestsFail)] = true, true
			keys[key(NoneSelected)] = true
		}
		if slices.ContainsFunc(st.Data, func(d topology.CopyData) bool { return d.Backup != nil && d.Backup.Running }) {
			keys[key(BackupLate)] = true
		}
	}

	starts := v.hostsWith(func(h api.Host) bool { return h.Ingress != nil && h.Ingress.Starts() })
	if len(starts) > 0 && len(v.hostsWith(func(h api.Host) bool { return h.Ingress != nil && h.Ingress.Ready })) == 0 {
		keys[Table[tableIndex(NoIngress)].Key] = true
	}
	return keys
}

// alarmKeysWithoutTraffic returns the alarm keys of the routed apps that have served no request; see Alarms.Unproved.
func (v Verdict) alarmKeysWithoutTraffic() map[string]bool {
	keys := map[string]bool{}
	for _, st := range v.input.Apps {
		if isRouted(st) && st.Want > 0 && !st.Served {
			keys[finding{kind: RequestsFail, app: st.App}.renderForUser(v.now).Key] = true
		}
	}
	return keys
}

func (v Verdict) hostsUnableToReport() (silent, starting, lost map[string]bool) {
	silent, starting, lost = map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, h := range v.input.Hosts {
		if !h.Reporting {
			silent[h.Name], lost[h.Name] = true, isLost(h)
		} else if h.Starting {
			starting[h.Name] = true
		}
	}
	return silent, starting, lost
}

// knownOnlyFromHostReports reports whether the leader learns of this kind of trouble only from the reports of hosts. A lost or silent
// host, by contrast, is detected by the leader itself.
func knownOnlyFromHostReports(row TroubleDefinition) bool {
	if row.Note {
		return row.Kind != HostSilent && row.Kind != HostLeaving
	}
	return row.Key == reflexKey || slices.Contains([]Kind{HostCordoned, DataDisk, CopyFails, Crashes, AppUnreachable}, row.Kind)
}

// ResolvesIfReportersAreLost reports whether the alarm is resolved when the hosts that reported it go down. For example, a crash loop
// ends with its host, but a broken disk stays broken.
func (a Alarm) ResolvesIfReportersAreLost() bool {
	return a.Kind == CopyFails || a.Kind == Crashes || a.Kind == AppUnreachable
}

// MaxResolveDelay returns how long a trouble may still be reported after it is fixed. This is zero except for a copy that failed
// requests: the ingress notices the recovery only when it next retries that copy.
func (a Alarm) MaxResolveDelay() time.Duration {
	if a.Kind == CopyFails {
		return 6 * time.Minute
	}
	return 0
}

// IsHostReportedAlarm reports whether the leader depends on hosts to report the alarm with this key, as for a full disk. It is
// false for troubles that the leader detects itself, such as a lost host.
func IsHostReportedAlarm(alarmKey string) bool {
	group, _, _ := strings.Cut(strings.TrimPrefix(alarmKey, warningKeyPrefix), "/")
	return slices.ContainsFunc(Table, func(row TroubleDefinition) bool {
		return knownOnlyFromHostReports(row) && (group == string(row.Kind) || strings.HasPrefix(row.Key, group+"/"))
	})
}

func (v Verdict) hostsReportingTrouble(t Trouble) []string {
	if !knownOnlyFromHostReports(Table[tableIndex(t.Kind)]) {
		return nil
	}
	if len(t.Hosts) > 0 {
		return t.Hosts
	}
	return hostsReportingAppTrouble(v.input.Apps[slices.IndexFunc(v.input.Apps, func(st topology.AppStatus) bool { return st.App == t.App })], t)
}

func hostsReportingAppTrouble(st topology.AppStatus, t Trouble) []string {
	i := slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == t.Copy })
	switch t.Kind {
	case AppUnreachable:
		return st.UnreachableFrom
	case CopyFails:
		return st.Copies[i].LeftOutBy
	}
	return []string{st.Copies[i].Host}
}

// appsUnderMaintenance returns the apps that a running reboot or upgrade may take down. The key "" stands for the mesh.
func (v Verdict) appsUnderMaintenance() map[string]bool {
	away := v.hostsWith(func(h api.Host) bool { return h.Maintenance != nil && h.Maintenance.Active() })
	if len(away) == 0 {
		return nil
	}
	apps := map[string]bool{"": true}
	for _, st := range v.input.Apps {
		_, cause := v.followDependencies(st)
		apps[st.App] = slices.ContainsFunc(cause.Copies, func(c topology.CopyStatus) bool { return c.Host == "" || c.Host == away[0] })
	}
	return apps
}

// LeaderAlarm returns the alarm for a host that cannot reach a leader. The host cannot know whether the other voters are
// down or only unreachable from it, so the text covers both cases.
func LeaderAlarm(l api.Leaderless) Alarm {
	t := Diagnose(Input{Fault: &Fault{NoLeader: true, Leaderless: &l}}, time.Time{}).All[0]
	if t.Text = "Host " + l.Host + " reaches no leader."; l.Gone() {
		t.Text = "Host " + l.Host + " reaches no leader, and finds that " + l.Cause() + "."
	}
	t.Why = "If only " + l.Host + " is cut off, the other hosts work on. Otherwise " + lowerFirst(noLeaderEffects)
	t.Advice = "First run ganglion status on another host. If that finds no leader either, " + lowerFirst(t.Advice)
	return Alarm{Trouble: t}
}

// lowerFirst lowers the first letter of a sentence of this package, so that it can continue another.
func lowerFirst(s string) string { return strings.ToLower(s[:1]) + s[1:] }
