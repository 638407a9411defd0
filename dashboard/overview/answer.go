package overview

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Answer says in at most three lines how an app, a copy such as "web/2", or a host is: its state,
// the cause, and the remedy. Lines about mirrors and backups follow. It returns nothing for an
// unknown name.
func Answer(in Input, target string, now time.Time) (lines []string) {
	t := Judge(in).answer(target, now)
	if t.Command == command("why", cmp.Or(t.App, target)) {
		t.Advice, t.Command = "", ""
	}
	for _, line := range append([]string{t.Text, t.Why, sentences(t.Advice, t.Command)}, dataLines(in.Apps, target, now)...) {
		if line = strings.TrimSpace(Printable(line)); line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

func (v Verdicts) answer(target string, now time.Time) Trouble {
	in := v.in
	if in.Fault != nil {
		t := leaderTroubles(in)[0]
		for _, lost := range lostHosts(in) {
			t.Text = sentences(t.Text, lost.Text)
		}
		return t
	}
	name, _, _ := strings.Cut(target, "/")
	if i := slices.IndexFunc(in.Apps, func(st topology.AppStatus) bool { return st.App == name }); i >= 0 {
		return withLive(v.appAnswer(copyFirst(in.Apps[i], target), now), in.Apps[i].Live)
	}
	if in.Hosts = slices.DeleteFunc(slices.Clone(in.Hosts), func(h api.Host) bool { return h.Name != target }); len(in.Hosts) == 0 {
		return Trouble{}
	}
	own := Trouble{Text: "Host " + target + " is " + in.Hosts[0].Status + "."}
	if h := in.Hosts[0]; drained(h) {
		own = Trouble{Text: "Host " + target + " is " + string(h.Drain) + ".", Advice: "Let it take copies again:", Command: command("undrain", target)}
	}
	if b, ok := in.History.boots[target]; ok {
		own.Why = b.sentence("It booted", now)
	}
	return append(slices.Concat(maintenanceTroubles(in.Hosts), lostHosts(in), hostNotes(in.Hosts), fullDisks(in.Hosts)), own)[0]
}

// copyFirst moves one copy to the front, so that its cause is preferred to that of another.
func copyFirst(st topology.AppStatus, id string) topology.AppStatus {
	if i := slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.ID == id }); i > 0 {
		st.Copies = slices.Concat(st.Copies[i:i+1], st.Copies[:i], st.Copies[i+1:])
	}
	if i := slices.IndexFunc(st.Data, func(d topology.CopyData) bool { return d.Copy == id }); i > 0 {
		st.Data = slices.Concat(st.Data[i:i+1], st.Data[:i], st.Data[i+1:])
	}
	return st
}

// appAnswer returns the worst trouble of an app that is not well. For any other app it returns the
// state, with the most urgent thing that a person may be asking about.
func (v Verdicts) appAnswer(st topology.AppStatus, now time.Time) Trouble {
	own := append(v.troublesOf(st, now), appNotes([]topology.AppStatus{st})...)
	t := Trouble{Text: "App " + st.App + " is " + string(st.State) + ": " + readyOf(st) + ".", Why: sentence(st.Why)}
	if isJob(st) {
		t.Text = "Job " + st.App + " is " + string(st.State) + "."
	}
	stopped := slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.State == topology.CopyStopped && c.Role == "" })
	switch {
	case AppLevel(st) != Well:
		return worst(own)
	case st.State == topology.AppStopped || !isJob(st) && st.Kind != intent.KindPerHost && st.Want+len(st.Copies) == 0:
		return idleApp(st)
	case v.Needs(st) != "":
		return v.explain(st, t)
	case len(st.Routes) > 0 && len(noIngress(v.in)) > 0:
		ingress := noIngress(v.in)[0]
		ingress.Text = sentences(t.Text, ingress.Text)
		return ingress
	case st.Frozen && st.State == topology.AppRolling:
		t.Advice, t.Command = endFreeze, command("thaw")
	case stopped >= 0 && st.State == topology.AppSteady && !isJob(st):
		id := st.Copies[stopped].ID
		t.Why, t.Advice, t.Command = id+" is stopped.", "Start it:", command("start", id)
	case len(own) > 0:
		own[0].Text = sentences(t.Text, own[0].Text)
		return own[0]
	case t.Why == "":
		t.Why = v.lastInterruption(st, now)
	}
	return t
}

// lastInterruption describes the latest exit or boot after which a copy of an app has started.
func (v Verdicts) lastInterruption(st topology.AppStatus, now time.Time) (text string) {
	var latest time.Time
	for _, c := range st.Copies {
		if b, ok := v.in.History.boots[c.Host]; ok && b.at.After(latest) && c.Since.After(b.at) && c.Since.Sub(b.at) < recently {
			latest, text = b.at, b.sentence(c.ID+" started after host "+c.Host+" booted", now)
		}
		for _, r := range v.in.History.ownRestarts(c.ID, latest) {
			latest, text = r.at, sentences(c.ID+" was restarted "+topology.Ago(now.Sub(r.at))+".", r.exit)
		}
	}
	return text
}

// sentence completes a clause about the boot with its time and its kind.
func (b boot) sentence(clause string, now time.Time) string {
	text := clause + " " + topology.Ago(now.Sub(b.at)) + "."
	if !b.clean {
		text += " " + noShutdown
	}
	return text
}
