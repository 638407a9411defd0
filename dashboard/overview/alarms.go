package overview

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Alarm is a critical trouble with its identity.
type Alarm struct {
	Trouble
	Key     string // stays the same while the words of the trouble change
	Planned bool   // a reboot or an upgrade of a host may be its cause
}

// Alarms are the critical troubles of a mesh at one moment.
type Alarms struct {
	List []Alarm // causes before effects, each key once
	// Pending holds the keys of subjects that are on their way, and do not work yet. The page shows
	// no trouble for them, but an earlier one has not ended.
	Pending map[string]bool
}

const (
	ingressKey = "ingress"
	leaderKey  = "leader"
)

func appKey(app string) string { return "app/" + app }

// AlarmsOf returns the troubles that the page calls critical.
func AlarmsOf(in Input, now time.Time) Alarms {
	v, out, listed := Judge(in), Alarms{Pending: map[string]bool{}}, map[string]bool{}
	planned := v.plannedTroubles()
	for _, t := range v.troubles(now) {
		key := cmp.Or(t.key, t.App+":"+strings.Join(strings.FieldsFunc(t.Text, unicode.IsDigit), ""))
		if t.Level == Critical && !listed[key] {
			listed[key] = true
			out.List = append(out.List, Alarm{t, key, planned[t.App]})
		}
	}
	for _, st := range in.Apps {
		if st.Ready == 0 && st.Want > 0 && !isJob(st) && st.State != topology.AppStopped && st.State != topology.AppSteady {
			out.Pending[appKey(st.App)] = true
		}
	}
	starts := slices.ContainsFunc(in.Hosts, func(h api.Host) bool { return h.Ingress != nil && h.Ingress.Why == api.IngressStarts })
	if starts && !slices.ContainsFunc(in.Hosts, func(h api.Host) bool { return h.Ingress != nil && h.Ingress.Ready }) {
		out.Pending[ingressKey] = true
	}
	return out
}

// plannedTroubles returns the apps that a reboot or an upgrade may take down, and "" for the mesh.
func (v Verdicts) plannedTroubles() map[string]bool {
	away := hostsWith(v.in.Hosts, func(h api.Host) bool { return h.Maintenance != nil && h.Maintenance.Active() })
	if len(away) == 0 {
		return nil
	}
	apps := map[string]bool{"": true}
	for _, st := range v.in.Apps {
		_, cause := v.follow(st)
		apps[st.App] = slices.ContainsFunc(cause.Copies, func(c topology.CopyStatus) bool { return c.Host == "" || c.Host == away[0] })
	}
	return apps
}

// LeaderAlarm returns the trouble of a host that reaches no leader. The host cannot know whether the
// other voters are down or only out of its reach, so the words say both.
func LeaderAlarm(l api.Leaderless) Alarm {
	t := leaderTroubles(Input{Fault: &Fault{NoLeader: true, Leaderless: &l}})[0]
	if t.Text = "Host " + l.Host + " reaches no leader."; l.Gone() {
		t.Text = "Host " + l.Host + " reaches no leader, and finds that " + l.Cause() + "."
	}
	t.Why = "If only " + l.Host + " is cut off, the other hosts work on. Otherwise " + inSentence(t.Why)
	t.Advice = "First run ganglion status on another host. If that finds no leader either, " + inSentence(t.Advice)
	return Alarm{Trouble: t, Key: leaderKey}
}

// inSentence gives a sentence of this package a small first letter.
func inSentence(s string) string { return strings.ToLower(s[:1]) + s[1:] }
