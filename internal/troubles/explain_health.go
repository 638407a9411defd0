package troubles

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// ExplainHealth explains the health of an app, a host, or a copy such as "web/2". The first lines give the state, the cause and the
// remedy. Further lines list other troubles, mirrors and backups. The result is empty for an unknown name.
func ExplainHealth(input Input, target string, now time.Time) (lines []string) {
	name, _, _ := strings.Cut(target, "/")
	app := slices.IndexFunc(input.Apps, func(st topology.AppStatus) bool { return st.App == name })
	if app >= 0 {
		input.Apps = slices.Clone(input.Apps)
		input.Apps[app] = withCopyFirst(input.Apps[app], target)
	}

	var t Trouble
	var all []Trouble
	switch v := Diagnose(input, now); {
	case input.Fault != nil:
		t = v.All[0]
		for _, lost := range v.All {
			if lost.Kind == HostLost {
				t.Text = phrase.JoinSentences(t.Text, lost.Text)
			}
		}
	case app >= 0:
		t, all = withLiveProgramStatus(v.mainTroubleOrStatusOfApp(input.Apps[app]), input.Apps[app].Live), v.TroublesOfApp(input.Apps[app])
	default:
		t, all = v.mainTroubleOrStatusOfHost(target), v.TroublesOfHost(target)
	}

	// Drop the advice to run "ganglion why" on this target: that is the command being answered.
	if t.Command == phrase.FormatCommand("why", cmp.Or(t.App, target)) {
		t.Advice, t.Command = "", ""
	}

	texts := []string{t.Text, t.Why, phrase.JoinSentences(t.Advice, t.Command)}
	if app >= 0 {
		if held := input.Apps[app].Needed(); !strings.Contains(t.Why, held) {
			texts = append(texts, "Also: "+held+".")
		}
	}
	for _, other := range all {
		if other.Level.AtLeast(Warning) && other.Key != t.Key {
			texts = append(texts, "Also: "+phrase.JoinSentences(other.Text, other.Why))
		}
	}

	for _, line := range append(texts, mirrorAndBackupLines(input.Apps, target, now)...) {
		if line = strings.TrimSpace(phrase.Printable(line)); line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

func (v Verdict) mainTroubleOrStatusOfHost(name string) Trouble {
	i := slices.IndexFunc(v.input.Hosts, func(h api.Host) bool { return h.Name == name })
	if i < 0 {
		return Trouble{}
	}
	if list := v.TroublesOfHost(name); len(list) > 0 && list[0].Kind != PowerCut {
		return list[0]
	}

	h := v.input.Hosts[i]
	t := Trouble{Text: "Host " + name + " is " + h.Status + "."}
	if isDrainingOrDrained(h) {
		t = Trouble{Text: "Host " + name + " is " + string(h.Drain) + ".", Advice: "Let it take copies again:", Command: phrase.FormatCommand("undrain", name)}
	}
	if b, ok := v.input.Past.Boots[name]; ok {
		t.Why = b.describeTimeSinceBoot("It booted", v.now)
	}
	return t
}

// withCopyFirst returns st with the copy of that id moved to the front, so that the app's troubles are explained by that
// copy in preference to others.
func withCopyFirst(st topology.AppStatus, id string) topology.AppStatus {
	if i := slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == id }); i > 0 {
		st.Copies = slices.Concat(st.Copies[i:i+1], st.Copies[:i], st.Copies[i+1:])
	}
	if i := slices.IndexFunc(st.Data, func(d topology.CopyData) bool { return d.Copy == id }); i > 0 {
		st.Data = slices.Concat(st.Data[i:i+1], st.Data[:i], st.Data[i+1:])
	}
	return st
}

// mainTroubleOrStatusOfApp returns the main message about an app's health. For an unhealthy app, that is its worst trouble. For a
// healthy app, the result only carries text: the app's state and its most notable detail, such as a recent restart.
func (v Verdict) mainTroubleOrStatusOfApp(st topology.AppStatus) Trouble {
	troubles := v.TroublesOfApp(st)
	t := Trouble{Text: "App " + st.App + " is " + string(st.State) + ": " + readyCountText(st) + ".", Why: phrase.FormatAsSentence(st.Why)}
	if IsJob(st) {
		t.Text = "Job " + st.App + " is " + string(st.State) + "."
	}

	stopped := slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.State == topology.CopyStopped && c.Role == "" })
	r := &remedy{}
	switch {
	case troubleLevelFromCopies(st) != Well:
		return troubles[0]
	case st.State == topology.AppStopped || !IsJob(st) && st.Kind != intent.KindPerHost && st.Want+len(st.Copies) == 0:
		t, r = Trouble{Text: "App " + st.App + " is stopped.", Why: t.Why}, remedyForStoppedApp(st)
	case Worst(troubles) == Critical:
		return troubles[0]
	case v.DescribeDownDependencies(st) != "":
		needed := v.withDependencyCause(st, finding{})
		t.Why, r = needed.why, needed.remedy
	case st.Frozen && st.State == topology.AppRolling:
		r = newRemedy(endFreezeAdvice, "thaw")
	case stopped >= 0 && st.State == topology.AppSteady && !IsJob(st):
		id := st.Copies[stopped].ID
		t.Why, r = id+" is stopped.", newRemedy("Start it:", "start", id)
		if rule := st.Copies[stopped].StoppedBy; rule != "" {
			t.Why = id + " was stopped by reflex " + rule + "."
		}
	case len(troubles) > 0:
		first := troubles[0]
		first.Text = phrase.JoinSentences(t.Text, first.Text)
		return first
	case len(st.Notes) > 0: // read the warning from the status: if apps share one, TroublesOfApp lists it only for the first
		t.Why = st.Notes[0] + "."
	case t.Why == "":
		t.Why = v.lastInterruption(st)
	}

	t.Advice, t.Command, t.Harm, t.LosesSince = r.advice, r.command, r.harm, r.since
	return t
}

// lastInterruption describes the latest exit or host boot that made a copy of the app start, or returns "".
func (v Verdict) lastInterruption(st topology.AppStatus) (text string) {
	var latest time.Time
	for _, c := range st.Copies {
		if b, ok := v.input.Past.Boots[c.Host]; ok && b.At.After(latest) && c.Since.After(b.At) && c.Since.Sub(b.At) < recentWindow {
			latest, text = b.At, b.describeTimeSinceBoot(c.ID+" started after host "+c.Host+" booted", v.now)
		}
		for _, r := range v.input.Past.restartsOfCopySince(c.ID, latest) {
			latest, text = r.At, phrase.JoinSentences(c.ID+" was restarted "+state.Ago(v.now.Sub(r.At))+".", r.Exit)
		}
	}
	return text
}

// describeTimeSinceBoot appends the time since the boot to a prefix, as in "It booted 5 minutes ago." It adds a warning if the host had
// not shut down cleanly.
func (b HostBootRecord) describeTimeSinceBoot(prefix string, now time.Time) string {
	text := prefix + " " + state.Ago(now.Sub(b.At)) + "."
	if !b.Clean {
		text += " " + uncleanBootText
	}
	return text
}

// mirrorAndBackupLines describes the state of a copy's mirror and backup. If the target is an app, it does so for up to
// phrase.MaxListed copies.
func mirrorAndBackupLines(apps []topology.AppStatus, target string, now time.Time) (lines []string) {
	app, _, _ := strings.Cut(target, "/")
	for _, st := range apps {
		if st.App == app && st.Group != nil {
			lines = append(lines, statustext.Group(st.Group))
		}
		for i, d := range st.Data {
			if d.Copy != target && (st.App != target || i >= phrase.MaxListed) {
				continue
			}
			if d.Mirror != nil {
				lines = append(lines, d.Copy+": mirror: "+statustext.Mirror(*d.Mirror, now))
			}
			if d.Backup != nil {
				lines = append(lines, d.Copy+": backup: "+statustext.Backup(*d.Backup, now))
			}
		}
	}
	return lines
}
