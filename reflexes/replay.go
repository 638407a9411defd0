package reflexes

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// ReplayOptions configure how Replay runs rules against a script of timed readings.
type ReplayOptions struct {
	Config
	// Takes is how long an action takes; 10 ms if zero.
	Takes time.Duration
	// Tail is how long the replay continues after the script's last line, unless the script has an "end" line. The default
	// is a minute.
	Tail time.Duration
}

// Replay runs rules against a script of timed readings, with the same engine that hosts run. It returns one line for
// each outcome, and is deterministic.
func Replay(rules []*Rule, script []ReplayEntry, o ReplayOptions) (string, error) {
	sim := &replaySimulator{rules: rules, options: o, failing: map[string]bool{}, others: map[string]int{}}
	if sim.options.Takes == 0 {
		sim.options.Takes = 10 * time.Millisecond
	}
	if sim.options.Boot == "" {
		sim.options.Boot = "1"
	}

	end := time.Minute
	if o.Tail > 0 {
		end = o.Tail
	}
	if n := len(script); n > 0 {
		end += script[n-1].At
		if i := slices.IndexFunc(script, func(m ReplayEntry) bool { return m.Do == "end" }); i >= 0 {
			end, script = script[i].At, script[:i]
		}
	}

	sim.start()
	for i := 0; i < len(script); {
		sim.runUntil(script[i].At)
		var facts []Reading
		at := script[i].At
		for ; i < len(script) && script[i].At == at && script[i].Do == ""; i++ {
			facts = append(facts, script[i].Facts...)
		}
		if facts == nil {
			if err := sim.runScriptCommand(script[i]); err != nil {
				return sim.out.String(), err
			}
			i++
		}
		sim.step(facts)
	}

	sim.runUntil(end)
	sim.printLine("end", sim.engine.summary())
	sim.printPending()
	return sim.out.String(), nil
}

// printPending prints why each waiting rule has not fired yet.
func (sim *replaySimulator) printPending() {
	for _, x := range sim.engine.Explain(sim.now-sim.bootedAt, "") {
		inst := sim.engine.rules.instances[instanceKey{x.Rule, x.Target}]
		if inst == nil || inst.state != StatePending &&
			(inst.state != StateInactive || inst.unknownSince == unset || inst.undecidedReported || inst.incidentStart > 0) {
			continue
		}
		var why []string
		if inst.state == StatePending {
			why = append(why, fmt.Sprintf("its condition has held for %s of %s", inst.heldFor.Round(time.Millisecond), inst.rule.holdFor))
		}
		for _, f := range x.Facts {
			if age := f.Var.Info().MaxAge; !f.Value.Known() && age > 0 && f.Age > age && f.Age < sim.now {
				why = append(why, fmt.Sprintf("%s is not known any more: a value is good for %s, so say it again, as in 1s..2m every %s",
					f.Var, age, (age/3).Truncate(100*time.Millisecond)))
			} else if !f.Value.Known() {
				why = append(why, VariableName(f.Var, f.Target, x.Target)+" is not known")
			}
		}
		sim.printLine(x.Rule+" "+x.Target.String(), "waits: "+strings.Join(why, "; "))
	}
}

// replaySimulator simulates a host, so that rules can be tested against a script of readings.
type replaySimulator struct {
	rules           []*Rule
	options         ReplayOptions
	engine          *Engine
	now             Uptime
	bootedAt        Uptime // when the simulated host last booted; subtracting it from now gives the uptime
	out             strings.Builder
	safeguardInputs SafeguardInputs
	leader          simulatedLeader
	failing         map[string]bool
	others          map[string]int
	results         []scheduledResult
	snapshot        []byte
	journal         []JournalRecord
}

// scriptedPermitDuration is how long the simulated leader stays reachable after a "permit" line in a replay script.
const scriptedPermitDuration = 10 * time.Minute

// simulatedLeader simulates the leader, with its action budget, during a replay.
type simulatedLeader struct {
	reachableUntil Uptime
	grants         []actionBudgetGrant // sorted by expiry, the earliest first
}

// actionBudgetGrant is a number of mesh-wide actions that the simulated leader allows until a given time. A replay script creates
// one with its `lend` command.
type actionBudgetGrant struct {
	tokens int
	until  Uptime
}

func (l *simulatedLeader) addTokens(tokens int, until Uptime) {
	l.grants = append(l.grants, actionBudgetGrant{tokens, until})
	slices.SortStableFunc(l.grants, func(a, b actionBudgetGrant) int { return cmp.Compare(a.until, b.until) })
}

// wouldPermitAction reports whether an action would get a permit, and whether the leader answers at all.
func (l *simulatedLeader) wouldPermitAction(now Uptime) (permitted, reachable bool) {
	l.grants = slices.DeleteFunc(l.grants, func(g actionBudgetGrant) bool { return g.tokens <= 0 || now >= g.until })
	reachable = now < l.reachableUntil
	return reachable && len(l.grants) > 0, reachable
}

type scheduledResult struct {
	at  Uptime
	act PermittedAction
}

func (sim *replaySimulator) start() {
	sim.engine = NewEngine(sim.options.Config)
	if sim.snapshot != nil || sim.journal != nil {
		if err := sim.engine.Restore(sim.now-sim.bootedAt, sim.snapshot, sim.journal); err != nil {
			sim.printLine("agent", err.Error())
		}
	}
	sim.engine.SetRules(sim.now-sim.bootedAt, sim.rules)
	if readings := sim.unitsOfRepairs(); readings != nil {
		sim.step(readings)
	}
	sim.flush()
}

// unitsOfRepairs returns readings that say that the host has the units of all local repairs. A story can say otherwise.
func (sim *replaySimulator) unitsOfRepairs() (readings []Reading) {
	for _, r := range sim.rules {
		for _, unit := range r.units {
			if r.LocalRepair {
				readings = append(readings, Reading{Var: UnitInUse, Target: Target{ScopeUnit, unit}, Value: Bool(true), At: sim.now})
			}
		}
	}
	return readings
}

// matchedUnitsOfRepairs returns readings that say that the units which a story mentions are in use, if a pattern needs to
// know that and the story has not said so.
func (sim *replaySimulator) matchedUnitsOfRepairs(story []Reading) (readings []Reading) {
	for _, f := range story {
		inUse := sim.engine.variables[variableKey{UnitInUse, f.Target}]
		isMatched := slices.ContainsFunc(sim.rules, func(r *Rule) bool { return r.PatternOfUnitsInUse() != "" && r.selects(f.Target) })
		if isMatched && (inUse == nil || !inUse.value.Known()) {
			readings = append(readings, Reading{Var: UnitInUse, Target: f.Target, Value: Bool(true), At: f.At})
		}
	}
	return readings
}

// runUntil advances the simulation to the given time. On the way it wakes the engine and completes actions as they become
// due.
func (sim *replaySimulator) runUntil(endTime Uptime) {
	for range 1 << 22 {
		next := endTime
		wake := sim.engine.NextWakeTime()
		if wake != never {
			next = min(next, max(wake+sim.bootedAt, sim.now))
		}
		if len(sim.results) > 0 {
			next = min(next, sim.results[0].at)
		}
		if next >= endTime && (wake == never || wake+sim.bootedAt >= endTime) && (len(sim.results) == 0 || sim.results[0].at >= endTime) {
			break
		}

		sim.now = next
		if len(sim.results) > 0 && sim.results[0].at <= next {
			e := sim.results[0]
			sim.results = sim.results[1:]
			ok, why := !sim.failing[e.act.Rule], ""
			if !ok {
				why = "it failed, as the story says"
			}
			sim.engine.Done(next-sim.bootedAt, e.act.ID, ok, why)
			sim.flush()
			continue
		}
		sim.step(nil)
	}
	sim.now = endTime
}

// step steps the engine and starts the permitted actions.
func (sim *replaySimulator) step(readings []Reading) {
	now := sim.now - sim.bootedAt
	shifted := slices.Clone(readings)
	// A scripted number of matching log lines does not say which pattern matched. Apply it to every rule that has a log
	// pattern.
	for _, f := range readings {
		for _, r := range sim.rules {
			if f.Var == OutputMatches && r.source.Output != "" {
				shifted = append(shifted, Reading{Var: f.Var, Target: r.LogMatchKey(f.Target), Value: f.Value, At: f.At, Cause: f.Cause})
			}
		}
	}
	shifted = append(sim.matchedUnitsOfRepairs(readings), shifted...)
	for i := range shifted {
		shifted[i].At -= sim.bootedAt
	}

	firings, _ := sim.engine.Step(now, shifted)
	for _, f := range firings {
		a := sim.safeguardInputs
		if a.SameRule = sim.others[f.Rule]; a.SameRule >= MinHostsForTurns {
			a.Others = []PeerActionProgress{{Host: "h2", Phase: PhaseFailed}}
		}
		a.Permitted, a.NoToken = sim.leader.wouldPermitAction(sim.now)
		a.Leased, a.Repair, a.FewHosts = true, f.LocalRepair, a.SameRule < MinHostsForTurns
		if act, ok := sim.engine.Permit(now, f, a); ok {
			sim.results = append(sim.results, scheduledResult{sim.now + sim.options.Takes, act})
			if f.Class == ClassB && !f.Rung.Leased() && !a.Repair {
				sim.leader.grants[0].tokens--
			}
		}
	}
	sim.flush()
}

func (sim *replaySimulator) flush() {
	sim.journal = append(sim.journal, sim.engine.TakeRecords()...)
	for _, o := range sim.engine.TakeOutcomes() {
		sim.printLine(o.Rule+" "+o.Target.String(), o.text())
	}
}

func (sim *replaySimulator) printLine(subject, message string) {
	fmt.Fprintf(&sim.out, "%10s  %s: %s\n", formatSeconds(sim.now), subject, message)
}

// formatSeconds prints a time so that a column of them lines up.
func formatSeconds(elapsed Uptime) string {
	return strconv.FormatFloat(elapsed.Seconds(), 'f', 3, 64) + "s"
}

// runScriptCommand runs one command of a replay script, such as "freeze" or "reboot".
func (sim *replaySimulator) runScriptCommand(entry ReplayEntry) error {
	now := sim.now - sim.bootedAt
	switch entry.Do {
	case "freeze":
		sim.safeguardInputs.Hard = slices.Contains(entry.Args, "hard")
		apps := slices.DeleteFunc(slices.Clone(entry.Args), func(s string) bool { return s == "hard" })
		sim.safeguardInputs.Frozen, sim.safeguardInputs.FrozenApps = len(apps) == 0, apps
	case "thaw":
		sim.safeguardInputs.Frozen, sim.safeguardInputs.Hard, sim.safeguardInputs.FrozenApps = false, false, nil
	case "gate":
		sim.safeguardInputs.GateShut = entry.Args[0] == "shut"
	case "permit":
		sim.leader.reachableUntil = sim.now + scriptedPermitDuration
	case "failing", "working":
		sim.failing[entry.Args[0]] = entry.Do == "failing"
	case "restart-agent", "crash-agent", "reboot":
		return sim.restart(entry.Do)
	default:
		return sim.runCommandWithNumericArg(now, entry)
	}
	sim.printLine("story", strings.Join(append([]string{entry.Do}, entry.Args...), " "))
	return nil
}

// runCommandWithNumericArg runs a replay script's command that takes a number or a duration as its argument.
func (sim *replaySimulator) runCommandWithNumericArg(now Uptime, entry ReplayEntry) error {
	n := len(entry.Args)
	d, err := intent.ParseDuration(entry.Args[n-1])
	switch entry.Do {
	case "others":
		sim.others[entry.Args[0]], err = strconv.Atoi(entry.Args[1])
	case "lend":
		var tokens int
		if tokens, err = strconv.Atoi(entry.Args[0]); err == nil && d == 0 {
			d, err = intent.ParseDuration(entry.Args[2])
		}
		sim.leader.addTokens(tokens, sim.now+d)
	default:
		var t Target
		if n == 3 {
			if t, err = ParseTarget(entry.Args[0]); err == nil {
				d, err = intent.ParseDuration(entry.Args[2])
			}
		}
		sim.engine.Mute(now, "", t, now+d, entry.Do == "deploying")
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", entry.Do, strings.Join(entry.Args, " "), err)
	}
	sim.printLine("story", strings.Join(append([]string{entry.Do}, entry.Args...), " "))
	sim.flush()
	return nil
}

// restart simulates a restart of the agent, a crash without a final snapshot, or a reboot.
func (sim *replaySimulator) restart(command string) error {
	sim.printLine("story", command)
	if command != "crash-agent" {
		if err := sim.saveSnapshot(); err != nil {
			return err
		}
	}
	sim.results = nil
	if command != "reboot" {
		sim.start()
		return nil
	}

	sim.bootedAt = sim.now
	sim.options.Boot += "+"
	sim.start()
	return sim.saveSnapshot() // as an agent does after its start
}

func (sim *replaySimulator) saveSnapshot() (err error) {
	sim.snapshot, err = sim.engine.SnapshotAt(sim.now - sim.bootedAt)
	return err
}

// text prints an outcome.
func (o *Outcome) text() string {
	var b strings.Builder
	b.WriteString(o.Kind.String())
	if o.Action != "" {
		b.WriteString(" " + o.Action)
	}
	if o.Act != 0 {
		fmt.Fprintf(&b, " (act %d)", o.Act)
	}

	switch {
	case o.Kind == Finished && o.OK:
		b.WriteString(", ok")
	case o.Kind == Cleared:
		fmt.Fprintf(&b, " after %s", o.Held)
	case o.Kind == Undecided && o.Var != 0:
		fmt.Fprintf(&b, ": %s is not known", o.VarName())
		return b.String()
	}

	if o.Reason != ReasonNone {
		b.WriteString(": " + o.Reason.String())
	}
	if o.Detail != "" {
		b.WriteString(" (" + o.Detail + ")")
	}
	if o.Retry > o.At {
		fmt.Fprintf(&b, "; again in %s", (o.Retry - o.At).Round(time.Millisecond))
	}
	if o.Kind == Fired || o.Kind == Observed {
		for i, f := range o.Facts {
			b.WriteString([]string{", ", "; "}[boolToInt(i == 0)] + VariableName(f.Var, f.Target, o.Target) + " = " + f.Value.String())
		}
	}
	return b.String()
}

// summary returns the number of actions and the number of instances in each state, for the last line of a replay.
func (e *Engine) summary() string {
	counts := map[string]int{}
	for _, inst := range e.rules.instances {
		counts[inst.state.String()]++
	}
	var words []string
	for _, n := range stateNames {
		if counts[n] > 0 {
			words = append(words, fmt.Sprintf("%d %s", counts[n], n))
		}
	}
	return fmt.Sprintf("%d acts; %s", e.lastActionID, strings.Join(words, ", "))
}
