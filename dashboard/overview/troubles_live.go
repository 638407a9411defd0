package overview

import (
	"cmp"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// liveTroubles reports the live programs whose output the mesh does not have, each once.
func liveTroubles(programs []api.LiveStatus) (out []Trouble) {
	for _, p := range programs {
		if t, ok := liveTrouble(p.Set, p.Paused, p.Holds); ok {
			out = append(out, t)
		}
	}
	return out
}

func liveTrouble(set string, paused bool, holds []topology.Hold) (Trouble, bool) {
	if paused {
		return Trouble{Level: Notice, Text: "Live program " + set + " is paused.", Advice: "Its apps no longer follow the mesh. Give them back to it:", Command: command("live", "resume", set)}, true
	}
	i := slices.IndexFunc(holds, topology.Hold.Trouble)
	if i < 0 {
		return Trouble{}, false
	}
	t := Trouble{
		Level: Warning, Text: "Live program " + set + " is held.", Why: sentence(holds[i].Why), App: holds[i].App,
		Advice: "The mesh keeps its last good output. See its decisions:", Command: command("live", "show", set),
	}
	if holds[i].Kind == topology.HoldApproval || holds[i].Kind == topology.HoldLimit {
		t.Advice, t.Command = "If that is right, approve it:", command("live", "approve", set)
	}
	return t, true
}

// withLive adds what a live program has done with an app, and what it waits for, to the answer
// about the app.
func withLive(t Trouble, live *topology.AppLive) Trouble {
	if live == nil {
		return t
	}
	if t.Level == Critical || t.Level == Warning {
		t.Why = sentences(t.Why, LiveLine(live))
	} else {
		t.Why = sentences(LiveLine(live), t.Why)
	}
	if own, ok := liveTrouble(live.Set, live.Paused, live.Holds); ok && t.Command == "" {
		t.Why, t.Advice, t.Command = sentences(t.Why, sentences(own.Text, own.Why)), own.Advice, own.Command
	} else if len(live.Holds) > 0 {
		t.Why = sentences(t.Why, sentence(live.Holds[0].Why))
	}
	return t
}

// LiveLine says what a live program last did with an app: "infra raised the count to 9: jobs_waiting was 912."
func LiveLine(live *topology.AppLive) string {
	if live.Last == "" {
		return "The live program " + live.Set + " declares it."
	}
	return live.Set + " " + live.Last + "."
}

// liveReason returns the reason that lists show for a steady app of a live program.
func liveReason(live *topology.AppLive) string {
	switch {
	case live == nil:
		return ""
	case live.Paused:
		return "live program " + live.Set + " is paused"
	}
	if i := slices.IndexFunc(live.Holds, topology.Hold.Trouble); i >= 0 {
		return "live program " + live.Set + " is held: " + live.Holds[i].Why
	}
	return live.Set + " " + cmp.Or(live.Last, "declares it")
}
