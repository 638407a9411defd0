package planner

import "github.com/ganglion-mesh/ganglion/consensus/state"

// A reflex stops a copy on its host, with a leader or without. The planner stores the stop when the host reports it. From then
// on the copy counts as stopped by a user, except that a new version starts it.

// ruleStopsToCommit returns the commands that store the stops by reflexes, and their ends, that hosts have reported. It leaves
// out jobs and surge copies: their stop is a failure of their run or their rollout.
func (v *meshView) ruleStopsToCommit() (commands []state.Command) {
	if !v.mayUseWriterLevel() {
		return nil
	}
	for _, a := range v.apps {
		for _, c := range a.copies {
			stopped := c.obs.StoppedBy != "" && !c.Stopped && c.Generation >= a.RestartAt
			resumed := c.obs.Resumed && c.stoppedByRule() != ""
			if (stopped || resumed) && c.reportCurrent && !a.IsJob() {
				record := state.RecordRuleStop{App: c.App, N: c.N, Generation: c.Generation, Rule: state.Clip(c.obs.StoppedBy)}
				commands = append(commands, state.Command{RuleStop: &record})
			}
		}
	}
	return commands
}

// stoppedByRule returns the reflex that keeps the copy stopped, or "".
func (c *copyPlan) stoppedByRule() string { return c.app.StoppedByRule(c.Placement) }

// startsWithNewVersion reports whether the copy is stopped only until the rollout gives it the app's version.
func (c *copyPlan) startsWithNewVersion() bool {
	next := c.Placement
	next.Version = c.app.Version
	return c.stoppedByRule() != "" && !c.app.WantsCopyStopped(next)
}

// isStoppedOnTrial reports whether a reflex has stopped the copy at a version that is not stable yet. That fails the rollout,
// which would otherwise pass over the copy and go on to the next.
func (c *copyPlan) isStoppedOnTrial() bool {
	return c.stoppedByRule() != "" && c.Version == c.app.Version && c.Version != c.app.Stable
}

// stoppedText says who has stopped the copy, and how to start it.
func (c *copyPlan) stoppedText() string {
	text := "stopped"
	if rule := c.stoppedByRule(); rule != "" {
		text += " by reflex " + rule
	}
	return text + "; start it with: " + c.startCommand()
}

// ruleStopReason names the first copy of the app that a reflex has stopped, and that reflex. It returns "" if there is none.
func (a *appPlan) ruleStopReason() string {
	for _, c := range a.copies {
		if rule := c.stoppedByRule(); rule != "" {
			return c.Key().String() + " was stopped by reflex " + rule
		}
	}
	return ""
}
