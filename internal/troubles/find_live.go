package troubles

import (
	"cmp"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// findPausedOrBlockedPrograms finds the programs deployed with "apply --live" whose output is not being applied. Either a user has
// paused the program, or something blocks its output, such as a pending approval.
func (f troubleFinder) findPausedOrBlockedPrograms() (out []finding) {
	for _, p := range f.input.Mesh.Live {
		out = append(out, describePausedOrBlockedProgram(p.Set, p.Paused, p.Holds)...)
	}
	return out
}

func describePausedOrBlockedProgram(programName string, paused bool, blockers []topology.Hold) []finding {
	if paused {
		return []finding{{kind: LivePaused, names: []string{programName}}}
	}
	i := slices.IndexFunc(blockers, topology.Hold.NeedsAttention)
	if i < 0 {
		return nil
	}
	t := finding{kind: LiveHeld, names: []string{programName}, app: blockers[i].App, why: phrase.FormatAsSentence(blockers[i].Why)}
	if blockers[i].Kind == topology.HoldApproval || blockers[i].Kind == topology.HoldLimit {
		t.remedy = newRemedy("If that is right, approve it:", "live", "approve", programName)
	}
	return []finding{t}
}

// withLiveProgramStatus extends the health explanation of an app that is managed by a live program ("apply
// --live"). It adds the program's last change to the app, and anything that the program is waiting for.
func withLiveProgramStatus(t Trouble, program *topology.AppLive) Trouble {
	if program == nil {
		return t
	}
	if t.Level == Critical || t.Level == Warning {
		t.Why = phrase.JoinSentences(t.Why, DescribeLastProgramChange(program))
	} else {
		t.Why = phrase.JoinSentences(DescribeLastProgramChange(program), t.Why)
	}
	if found := describePausedOrBlockedProgram(program.Set, program.Paused, program.Holds); len(found) > 0 && t.Command == "" {
		programTrouble := found[0].renderForUser(time.Time{})
		t.Why, t.Advice, t.Command = phrase.JoinSentences(t.Why,
			phrase.JoinSentences(programTrouble.Text, programTrouble.Why)), programTrouble.Advice, programTrouble.Command
	} else if len(program.Holds) > 0 && t.Kind != LiveHeld {
		t.Why = phrase.JoinSentences(t.Why, phrase.FormatAsSentence(program.Holds[0].Why))
	}
	return t
}

// DescribeLastProgramChange describes the last change that a live program, such as an autoscaler, made to an app: "infra raised the count
// to 9: jobs_waiting was 912."
func DescribeLastProgramChange(program *topology.AppLive) string {
	if program.Last == "" {
		return "The live program " + program.Set + " declares it."
	}
	return program.Set + " " + program.Last + "."
}

// liveProgramStatusText returns the status text for a healthy app that is managed by a live program. The
// text says that the program is paused or blocked, or else gives its last change.
func liveProgramStatusText(program *topology.AppLive) string {
	switch {
	case program == nil:
		return ""
	case program.Paused:
		return "live program " + program.Set + " is paused"
	}
	if i := slices.IndexFunc(program.Holds, topology.Hold.NeedsAttention); i >= 0 {
		return "live program " + program.Set + " is held: " + program.Holds[i].Why
	}
	return program.Set + " " + cmp.Or(program.Last, "declares it")
}
