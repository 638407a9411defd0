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

// ReplayOptions configure how Replay runs rules against a script of timed sensor readings.
type ReplayOptions struct {
	Config
	// Takes is how long an action takes; 10 ms if zero.
	Takes time.Duration
	// Tail is how long the replay continues after the script's last line, unless the script has an "end" line. The default
	// is a minute.
	Tail time.Duration
}

// Replay runs rules against a script of timed sensor readings, with the same engine that hosts run. It returns one line for
// each outcome, and is deterministic.
func Replay(rules []*Rule, story []Moment, o ReplayOptions) (string, error) {
	p := &replaySimulator{rules: rules, options: o, failing: map[string]bool{}, others: map[string]int{}}
	if p.options.Takes == 0 {
		p.options.Takes = 10 * time.Millisecond
	}
	if p.options.Boot == "" {
		p.options.Boot = "1"
	}

	end := time.Minute
	if o.Tail > 0 {
		end = o.Tail
	}
	if n := len(story); n > 0 {
		end += story[n-1].At
		if i := slices.IndexFunc(story, func(m Moment) bool { return m.Do == "end" }); i >= 0 {
			end, story = story[i].At, story[:i]
		}
	}

	p.start()
	for i := 0; i < len(story); {
		p.runUntil(story[i].At)
		var facts []Fact
		at := story[i].At
		for ; i < len(story) && story[i].At == at && story[i].Do == ""; i++ {
			facts = append(facts, story[i].Facts...)
		}
		if facts == nil {
			if err := p.applyStoryLine(story[i]); err != nil {
				return p.out.String(), err
			}
			i++
		}
		p.step(facts)
	}

	p.runUntil(end)
	p.printLine("end", p.engine.summary())
	p.printPending()
	return p.out.String(), nil
}

// printPending prints why each waiting rule has not fired yet.
func (p *replaySimulator) printPending() {
	for _, x := range p.engine.Explain(p.now-p.offset, "") {
		inst := p.engine.rules.instances[instanceKey{x.Rule, x.Target}]
		if inst == nil || inst.state != StatePending && (inst.state != StateInactive || inst.unknownSince == unset || inst.undecided || inst.incidentStart > 0) {
			continue
		}
		var why []string
		if inst.state == StatePending {
			why = append(why, fmt.Sprintf("its condition has held for %s of %s", inst.heldFor.Round(time.Millisecond), inst.rule.holdFor))
		}
		for _, f := range x.Facts {
			if age := f.Var.Info().MaxAge; !f.Value.Known() && age > 0 && f.Age > age && f.Age < p.now {
				why = append(why, fmt.Sprintf("%s is not known any more: a value is good for %s, so say it again, as in 1s..2m every %s", f.Var, age, (age/3).Truncate(100*time.Millisecond)))
			} else if !f.Value.Known() {
				why = append(why, fmt.Sprintf("%s is not known", f.Var))
			}
		}
		p.printLine(x.Rule+" "+x.Target.String(), "waits: "+strings.Join(why, "; "))
	}
}

// replaySimulator simulates a host, so that rules can be tested against a script of sensor readings.
type replaySimulator struct {
	rules    []*Rule
	options  ReplayOptions
	engine   *Engine
	now      Boot
	offset   Boot // when the simulated host last booted; subtracting it from now gives the uptime
	out      strings.Builder
	auth     Authority
	leader   simulatedLeader
	failing  map[string]bool
	others   map[string]int
	results  []scheduledResult
	snapshot []byte
	journal  []Record
}

// storyPermitDuration is how long the simulated leader stays reachable after a "permit" line in a replay script.
const storyPermitDuration = 10 * time.Minute

// simulatedLeader simulates the leader, with its action budget, during a replay.
type simulatedLeader struct {
	answersUntil Boot
	grants       []tokenGrant // sorted by expiry, the earliest first
}

// tokenGrant is a number of mesh-wide actions that the simulated leader allows until a given time. A replay script creates
// one with its `lend` command.
type tokenGrant struct {
	tokens int
	until  Boot
}

func (l *simulatedLeader) addTokens(tokens int, until Boot) {
	l.grants = append(l.grants, tokenGrant{tokens, until})
	slices.SortStableFunc(l.grants, func(a, b tokenGrant) int { return cmp.Compare(a.until, b.until) })
}

// permits reports whether an action would get a permit, and whether the leader answers at all.
func (l *simulatedLeader) permits(now Boot) (permitted, answers bool) {
	l.grants = slices.DeleteFunc(l.grants, func(g tokenGrant) bool { return g.tokens <= 0 || now >= g.until })
	answers = now < l.answersUntil
	return answers && len(l.grants) > 0, answers
}

type scheduledResult struct {
	at  Boot
	act Act
}

func (p *replaySimulator) start() {
	p.engine = NewEngine(p.options.Config)
	if p.snapshot != nil || p.journal != nil {
		if err := p.engine.Restore(p.now-p.offset, p.snapshot, p.journal); err != nil {
			p.printLine("agent", err.Error())
		}
	}
	p.engine.SetRules(p.now-p.offset, p.rules)
	p.flush()
}

// runUntil advances the simulation to the given time. On the way it wakes the engine and completes actions as they become
// due.
func (p *replaySimulator) runUntil(at Boot) {
	for range 1 << 22 {
		next := at
		wake := p.engine.Wake()
		if wake != never {
			next = min(next, max(wake+p.offset, p.now))
		}
		if len(p.results) > 0 {
			next = min(next, p.results[0].at)
		}
		if next >= at && (wake == never || wake+p.offset >= at) && (len(p.results) == 0 || p.results[0].at >= at) {
			break
		}

		p.now = next
		if len(p.results) > 0 && p.results[0].at <= next {
			e := p.results[0]
			p.results = p.results[1:]
			ok, why := !p.failing[e.act.Rule], ""
			if !ok {
				why = "it failed, as the story says"
			}
			p.engine.Done(next-p.offset, e.act.ID, ok, why)
			p.flush()
			continue
		}
		p.step(nil)
	}
	p.now = at
}

// step steps the engine and starts the permitted actions.
func (p *replaySimulator) step(facts []Fact) {
	now := p.now - p.offset
	shifted := slices.Clone(facts)
	// A scripted number of matching log lines does not say which pattern matched. Apply it to every rule that has a log
	// pattern.
	for _, f := range facts {
		for _, r := range p.rules {
			if f.Var == OutputMatches && r.source.Output != "" {
				shifted = append(shifted, Fact{Var: f.Var, Target: r.OutputTarget(f.Target), Value: f.Value, At: f.At, Cause: f.Cause})
			}
		}
	}
	for i := range shifted {
		shifted[i].At -= p.offset
	}

	firings, _ := p.engine.Step(now, shifted)
	for _, f := range firings {
		a := p.auth
		if a.SameRule = p.others[f.Rule]; a.SameRule >= minHostsForTurns {
			a.Others = []HostPhase{{Host: "h2", Phase: PhaseFailed}}
		}
		a.Permitted, a.NoToken = p.leader.permits(p.now)
		a.Leased = true
		if act, ok := p.engine.Permit(now, f, a); ok {
			p.results = append(p.results, scheduledResult{p.now + p.options.Takes, act})
			if f.Class == ClassB && !f.Rung.Leased() {
				p.leader.grants[0].tokens--
			}
		}
	}
	p.flush()
}

func (p *replaySimulator) flush() {
	p.journal = append(p.journal, p.engine.TakeRecords()...)
	for _, o := range p.engine.TakeOutcomes() {
		p.printLine(o.Rule+" "+o.Target.String(), o.text())
	}
}

func (p *replaySimulator) printLine(who, what string) {
	fmt.Fprintf(&p.out, "%10s  %s: %s\n", clockText(p.now), who, what)
}

// clockText prints a time so that a column of them lines up.
func clockText(at Boot) string {
	return strconv.FormatFloat(at.Seconds(), 'f', 3, 64) + "s"
}

// applyStoryLine runs one command of a replay script, such as "freeze" or "reboot".
func (p *replaySimulator) applyStoryLine(m Moment) error {
	now := p.now - p.offset
	switch m.Do {
	case "freeze":
		p.auth.Hard = slices.Contains(m.Args, "hard")
		apps := slices.DeleteFunc(slices.Clone(m.Args), func(s string) bool { return s == "hard" })
		p.auth.Frozen, p.auth.FrozenApps = len(apps) == 0, apps
	case "thaw":
		p.auth.Frozen, p.auth.Hard, p.auth.FrozenApps = false, false, nil
	case "gate":
		p.auth.GateShut = m.Args[0] == "shut"
	case "permit":
		p.leader.answersUntil = p.now + storyPermitDuration
	case "failing", "working":
		p.failing[m.Args[0]] = m.Do == "failing"
	case "restart-agent", "crash-agent", "reboot":
		return p.restart(m.Do)
	default:
		return p.applyNumericStoryLine(now, m)
	}
	p.printLine("story", strings.Join(append([]string{m.Do}, m.Args...), " "))
	return nil
}

// applyNumericStoryLine runs a replay script's command that takes a number or a duration as its argument.
func (p *replaySimulator) applyNumericStoryLine(now Boot, m Moment) error {
	n := len(m.Args)
	d, err := intent.ParseDuration(m.Args[n-1])
	switch m.Do {
	case "others":
		p.others[m.Args[0]], err = strconv.Atoi(m.Args[1])
	case "lend":
		var tokens int
		if tokens, err = strconv.Atoi(m.Args[0]); err == nil && d == 0 {
			d, err = intent.ParseDuration(m.Args[2])
		}
		p.leader.addTokens(tokens, p.now+d)
	default:
		var t Target
		if n == 3 {
			if t, err = ParseTarget(m.Args[0]); err == nil {
				d, err = intent.ParseDuration(m.Args[2])
			}
		}
		p.engine.Mute(now, "", t, now+d, m.Do == "deploying")
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", m.Do, strings.Join(m.Args, " "), err)
	}
	p.printLine("story", strings.Join(append([]string{m.Do}, m.Args...), " "))
	p.flush()
	return nil
}

// restart simulates a restart of the agent, a crash without a final snapshot, or a reboot.
func (p *replaySimulator) restart(how string) error {
	p.printLine("story", how)
	if how == "restart-agent" {
		s, err := p.engine.Snapshot()
		if err != nil {
			return err
		}
		p.snapshot = s
	}
	p.results = nil
	if how == "reboot" {
		p.offset = p.now
		p.options.Boot += "+"
	}
	p.start()
	return nil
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
		fmt.Fprintf(&b, ": %s is not known", o.Var)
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
			b.WriteString([]string{", ", "; "}[boolToInt(i == 0)] + f.Var.String() + " = " + f.Value.String())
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
	return fmt.Sprintf("%d acts; %s", e.lastAction, strings.Join(words, ", "))
}
