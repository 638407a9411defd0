package overview

import (
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Answer says in at most three lines how an app, a copy such as "web/2", or a host is: its state,
// the cause, and the remedy. It returns nothing for an unknown name.
func Answer(in Input, target string) (lines []string) {
	t := answer(in, target)
	if strings.HasPrefix(t.Command, command("why")) {
		t.Advice, t.Command = "", ""
	}
	for _, line := range []string{t.Text, t.Why, t.Advice + " " + t.Command} {
		if line = strings.TrimSpace(Printable(line)); line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

func answer(in Input, target string) Trouble {
	if in.Fault != nil {
		t := leaderTroubles(in)[0]
		for _, lost := range lostHosts(in) {
			t.Text += " " + lost.Text
		}
		return t
	}
	name, _, _ := strings.Cut(target, "/")
	if i := slices.IndexFunc(in.Apps, func(st topology.AppStatus) bool { return st.App == name }); i >= 0 {
		return appAnswer(in, in.Apps[i])
	}
	if in.Hosts = slices.DeleteFunc(slices.Clone(in.Hosts), func(h api.Host) bool { return h.Name != target }); len(in.Hosts) == 0 {
		return Trouble{}
	}
	own := Trouble{Text: "Host " + target + " is " + in.Hosts[0].Status + "."}
	if h := in.Hosts[0]; drained(h) {
		own = Trouble{Text: "Host " + target + " is " + string(h.Drain) + ".", Advice: "Let it take copies again:", Command: command("undrain", target)}
	}
	return append(slices.Concat(lostHosts(in), hostNotes(in.Hosts), fullDisks(in.Hosts)), own)[0]
}

// appAnswer returns the worst trouble of an app, or else its state.
func appAnswer(in Input, st topology.AppStatus) Trouble {
	in.History = NewHistory()
	if own := slices.DeleteFunc(appTroubles(in, time.Time{}), func(t Trouble) bool { return t.App != st.App }); len(own) > 0 {
		return slices.MinFunc(own, func(a, b Trouble) int { return a.Level.compare(b.Level) })
	}
	t := Trouble{Text: "App " + st.App + " is " + string(st.State) + ": " + readyOf(st) + ".", Why: sentence(st.Why)}
	switch {
	case st.State == topology.AppStopped:
		return idleApp(st)
	case isJob(st):
		t.Text = "Job " + st.App + " is " + string(st.State) + "."
	}
	return newCauses(in).explain(st, t)
}
