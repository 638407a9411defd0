package health

import (
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/phrase"
)

// Alarm is a trouble that a webhook is to get.
type Alarm struct {
	Trouble
	Planned bool // a reboot or an upgrade of a host may be its cause
	// Under is the key of the alarm of its cause, if it has one.
	Under string
	// Witnesses are the hosts whose reports alone show the trouble.
	Witnesses []string
}

// Alarms are the troubles for a webhook at one moment.
type Alarms struct {
	List []Alarm // each key once
	// Pending holds the keys that are not in List, although their subjects do not work yet. An
	// earlier alarm with such a key has not ended.
	Pending map[string]bool
	// Unproved holds the keys of subjects of which nothing is known, such as a site without requests. An
	// earlier alarm ends only once its key has been in none of these sets.
	Unproved map[string]bool
	// Silent and Starting hold the hosts that would not show a trouble now. The alarms that they have
	// witnessed do not end. Starting ends by itself.
	Silent, Starting map[string]bool
	// Lost holds those of Silent that gossip has lost too. Their copies and clients have gone with them.
	Lost map[string]bool
}

// warningKey precedes the key of a warning, so that it is sent again if it becomes critical.
const warningKey = "warning/"

// Alarms selects the troubles of at least a level. Each critical one is an alarm, because each ends by
// itself. A warning that has a cause is only named in the alarm of that cause.
func (v Verdict) Alarms(level Level) Alarms {
	out, listed, planned := Alarms{Pending: v.starting(), Unproved: v.unproved()}, map[string]bool{}, v.planned()
	out.Silent, out.Starting, out.Lost = v.unknownHosts()
	for _, cause := range v.Troubles {
		under := ""
		for i, t := range append([]Trouble{v.own(cause)}, cause.Effects...) {
			switch key := t.Key; {
			case young(t, v.now), t.Level == Warning && i > 0:
				out.Pending[warningKey+key] = true
				out.Pending[key] = out.Pending[key] || young(t, v.now)
			case t.Level == Critical && !listed[key]:
				listed[key], out.Pending[warningKey+key] = true, true
				out.List = append(out.List, Alarm{t, planned[t.App], under, v.witnesses(t)})
			case t.Level == Warning && level == Warning && !listed[warningKey+key]:
				listed[warningKey+key] = true
				t.Key, t.Why = warningKey+key, withEffects(t.Why, warningsOf(cause))
				out.List = append(out.List, Alarm{t, planned[""], under, v.witnesses(t)})
			}
			if i == 0 && listed[t.Key] {
				under = t.Key
			}
		}
	}
	return out
}

// own returns a cause without its effects, and so with its own level.
func (v Verdict) own(t Trouble) Trouble {
	if t.Level, t.Effects = Table[rank(t.Kind)].Level, nil; young(t, v.now) {
		t.Level = Warning
	}
	return t
}

// warningsOf names the first effects of a trouble that are warnings.
func warningsOf(cause Trouble) (text string) {
	warnings := slices.DeleteFunc(slices.Clone(cause.Effects), func(t Trouble) bool { return t.Level != Warning })
	for _, t := range warnings[:min(len(warnings), phrase.MaxListed)] {
		text = phrase.Sentences(text, t.Text)
	}
	return text
}

// withEffects joins the reason of a trouble and its effects. The note of a host comes last, because it
// has no full stop and may end with a command.
func withEffects(why, effects string) string {
	if strings.HasSuffix(why, ".") {
		return phrase.Sentences(why, effects)
	}
	return phrase.Sentences(effects, why)
}

// starting returns the keys of the subjects that are on their way without a trouble.
func (v Verdict) starting() map[string]bool {
	keys := map[string]bool{}
	for _, st := range v.in.Apps {
		key := func(kind Kind) string { return finding{kind: kind, app: st.App}.trouble(v.now).Key }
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
		keys[Table[rank(NoIngress)].Key] = true
	}
	return keys
}

// unproved returns Alarms.Unproved.
func (v Verdict) unproved() map[string]bool {
	keys := map[string]bool{}
	for _, st := range v.in.Apps {
		if isRouted(st) && st.Want > 0 && !st.Served {
			keys[finding{kind: RequestsFail, app: st.App}.trouble(v.now).Key] = true
		}
	}
	return keys
}

func (v Verdict) unknownHosts() (silent, starting, lost map[string]bool) {
	silent, starting, lost = map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, h := range v.in.Hosts {
		if !h.Reporting {
			silent[h.Name], lost[h.Name] = true, isLost(h)
		} else if h.Starting {
			starting[h.Name] = true
		}
	}
	return silent, starting, lost
}

// witnessed reports whether only the reports of hosts show a kind of trouble. The leader itself sees
// that a host is lost or silent.
func witnessed(row Row) bool {
	if row.Note {
		return row.Kind != HostSilent && row.Kind != HostLeaving
	}
	return row.Key == reflexKey || slices.Contains([]Kind{HostCordoned, DataDisk, CopyFails, Crashes, AppUnreachable}, row.Kind)
}

// EndsWithWitnesses reports whether the trouble is over once its witnesses are lost. A broken disk is not.
func (a Alarm) EndsWithWitnesses() bool {
	return a.Kind == CopyFails || a.Kind == Crashes || a.Kind == AppUnreachable
}

// HasWitnesses reports whether the alarm of a key has Witnesses.
func HasWitnesses(key string) bool {
	group, _, _ := strings.Cut(strings.TrimPrefix(key, warningKey), "/")
	return slices.ContainsFunc(Table, func(row Row) bool {
		return witnessed(row) && (group == string(row.Kind) || strings.HasPrefix(row.Key, group+"/"))
	})
}

func (v Verdict) witnesses(t Trouble) []string {
	if !witnessed(Table[rank(t.Kind)]) {
		return nil
	}
	if len(t.Hosts) > 0 {
		return t.Hosts
	}
	return witnessesOfApp(v.in.Apps[slices.IndexFunc(v.in.Apps, func(st topology.AppStatus) bool { return st.App == t.App })], t)
}

func witnessesOfApp(st topology.AppStatus, t Trouble) []string {
	i := slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == t.Copy })
	switch t.Kind {
	case AppUnreachable:
		return st.UnreachableFrom
	case CopyFails:
		return st.Copies[i].LeftOutBy
	}
	return []string{st.Copies[i].Host}
}

// planned returns the apps that a reboot or an upgrade may take down, and "" for the mesh.
func (v Verdict) planned() map[string]bool {
	away := v.hostsWith(func(h api.Host) bool { return h.Maintenance != nil && h.Maintenance.Active() })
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
	t := Find(Input{Fault: &Fault{NoLeader: true, Leaderless: &l}}, time.Time{}).All[0]
	if t.Text = "Host " + l.Host + " reaches no leader."; l.Gone() {
		t.Text = "Host " + l.Host + " reaches no leader, and finds that " + l.Cause() + "."
	}
	t.Why = "If only " + l.Host + " is cut off, the other hosts work on. Otherwise " + inSentence(withoutLeader)
	t.Advice = "First run ganglion status on another host. If that finds no leader either, " + inSentence(t.Advice)
	return Alarm{Trouble: t}
}

// inSentence gives a sentence of this package a small first letter.
func inSentence(s string) string { return strings.ToLower(s[:1]) + s[1:] }
