package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// findHeldLivePrograms finds the programs deployed with "apply --live" whose output is not being applied. Either a user has
// paused the program, or something blocks its output, such as a pending approval.
func (f finder) findHeldLivePrograms() (out []finding) {
	for _, p := range f.in.Mesh.Live {
		out = append(out, findLiveProgramTrouble(p.Set, p.Paused, p.Holds)...)
	}
	return out
}

func findLiveProgramTrouble(set string, paused bool, holds []topology.Hold) []finding {
	if paused {
		return []finding{{kind: LivePaused, names: []string{set}}}
	}
	i := slices.IndexFunc(holds, topology.Hold.Trouble)
	if i < 0 {
		return nil
	}
	t := finding{kind: LiveHeld, names: []string{set}, app: holds[i].App, why: phrase.Sentence(holds[i].Why)}
	if holds[i].Kind == topology.HoldApproval || holds[i].Kind == topology.HoldLimit {
		t.remedy = newRemedy("If that is right, approve it:", "live", "approve", set)
	}
	return []finding{t}
}

// withLiveProgramDetails extends the health explanation of an app that is managed by a program such as an autoscaler ("apply
// --live"). It adds the program's last change to the app, and anything that the program is waiting for.
func withLiveProgramDetails(t Trouble, live *topology.AppLive) Trouble {
	if live == nil {
		return t
	}
	if t.Level == Critical || t.Level == Warning {
		t.Why = phrase.Sentences(t.Why, LiveLine(live))
	} else {
		t.Why = phrase.Sentences(LiveLine(live), t.Why)
	}
	if found := findLiveProgramTrouble(live.Set, live.Paused, live.Holds); len(found) > 0 && t.Command == "" {
		own := found[0].toTrouble(time.Time{})
		t.Why, t.Advice, t.Command = phrase.Sentences(t.Why, phrase.Sentences(own.Text, own.Why)), own.Advice, own.Command
	} else if len(live.Holds) > 0 && t.Kind != LiveHeld {
		t.Why = phrase.Sentences(t.Why, phrase.Sentence(live.Holds[0].Why))
	}
	return t
}

// LiveLine describes the last change that a managing program, such as an autoscaler, made to an app: "infra raised the count
// to 9: jobs_waiting was 912."
func LiveLine(live *topology.AppLive) string {
	if live.Last == "" {
		return "The live program " + live.Set + " declares it."
	}
	return live.Set + " " + live.Last + "."
}

// liveProgramStatusText returns the status text for a healthy app that is managed by a program such as an autoscaler. The
// text says that the program is paused or blocked, or else gives its last change.
func liveProgramStatusText(live *topology.AppLive) string {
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
