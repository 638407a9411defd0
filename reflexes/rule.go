package reflexes

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Rule is the compiled form of a `reflex` block: a condition, and the actions that a host takes when it holds. It is
// immutable.
type Rule struct {
	Name string
	App  string // the app that the rule belongs to; "" for a rule of the whole mesh
	// Hash identifies the rule's declaration. A rule keeps its state while its hash is the same.
	Hash    string
	Rungs   []Rung
	Scope   Scope
	Observe bool
	// LocalRepair is set if the declaration has an administrator's consent to its commands, senses and units.
	LocalRepair bool
	Once        bool // one host acts for the whole mesh; see once.go

	when, clear   *expr.Condition
	pattern       string        // matches target names; a copy matches by its own name or its app's
	refs          []variableRef // the variables that the "when" and "clear" conditions read
	reads         []VarID       // the variables that senses must measure for the rule, sorted
	edgeCounters  []VarID       // counters whose increments trigger the rule; empty for a level-triggered rule
	edgeSense     string        // the sense that has the counter, if the condition names one
	units         []string      // the systemd units that the scope and the actions name
	onMatches     bool          // an action is aimed at each systemd unit that the pattern matches
	cannotAct     string        // why this host runs the rule without some of its steps; see WithoutStepsAbove
	holdFor       time.Duration
	quota         syntax.CheckQuota // from for_checks; zero without it
	checkInterval time.Duration
	clearFor      time.Duration
	maxAge        time.Duration
	cooldown      time.Duration
	limit         RateLimit   // rate limit of the rule's actions on one host; no limit if its N is 0
	class         ActionClass // the widest reach of any of the rule's actions: notify only, local, or mesh-wide
	source        intent.Reflex
	rollout       RuleRolloutState // state of the rule's staged rollout; changing it does not change Hash
}

// RestartsExitedCopy reports whether the step restarts a copy that has exited. Such a restart
// disrupts nothing, and does nothing if the copy already runs again.
func (r *Rung) RestartsExitedCopy() bool { return r.restartsExitedCopy }

// Class returns the widest reach of any of the rule's actions: notify only, local, or mesh-wide.
func (r *Rule) Class() ActionClass { return r.class }

// Reads returns the variables that the rule reads. The caller must not modify the slice.
func (r *Rule) Reads() []VarID { return r.reads }

// ReadsSense reports whether the rule is about the named sense, or reads a variable of it.
func (r *Rule) ReadsSense(name string) bool {
	return r.selects(Target{ScopeSense, name}) || slices.ContainsFunc(r.refs, func(v variableRef) bool { return v.sense == name })
}

// FiresOnEvents reports whether single events set the rule off, and not a condition that lasts.
func (r *Rule) FiresOnEvents() bool { return len(r.edgeCounters) > 0 }

// Source returns the reflex as it was declared.
func (r *Rule) Source() intent.Reflex { return r.source }

// Limit returns how often the rule may act on one host. If its N is 0, the rule has no rate limit, and only the back-off of
// its targets or the pace of reactions slows it.
func (r *Rule) Limit() RateLimit {
	if r.source.Limit == "" && r.onlyReacts() && !r.Observe {
		return RateLimit{}
	}
	return r.limit
}

// triesPerStep returns how often the rule takes a step without improvement before it leaves that step.
func (r *Rule) triesPerStep() int {
	if r.source.Tries > 0 {
		return r.source.Tries
	}
	return defaultTries
}

// Compiler compiles reflexes to rules. It is immutable and expensive to create.
type Compiler struct {
	vars *expr.Vars
}

// NewCompiler returns a compiler that knows all variables that conditions can read.
func NewCompiler() (*Compiler, error) {
	list := make([]expr.Var, len(varTable)-1)
	for i, id := range Vars() {
		list[i] = expr.Var{Name: id.Info().Name, Type: id.Info().Type}
	}
	vars, err := expr.NewVars(list)
	if err != nil {
		return nil, err
	}
	return &Compiler{vars: vars}, nil
}

// Compile turns a validated rule declaration into a Rule. Pass the name of the app that declares it, or "" for a rule of the
// whole mesh. All problems are returned together as an *intent.ValidationError, with field paths relative to the
// declaration.
func (c *Compiler) Compile(r intent.Reflex, app string) (*Rule, error) {
	b := ruleBuilder{rule: &Rule{
		Name: r.Name, App: app, Observe: r.Mode == intent.ModeObserve, LocalRepair: r.LocalRepair, Rungs: groupIntoEscalationSteps(r.Act), source: r,
		holdFor: r.For.Std(), clearFor: r.ClearFor.Std(), maxAge: r.MaxAge.Std(), cooldown: r.Cooldown.Std(), Once: r.Once,
		onMatches: r.ActsOnMatchedUnits(),
	}}
	b.rule.when = b.compileCondition(c.vars, "when", r.When)
	if r.Clear != "" {
		b.rule.clear = b.compileCondition(c.vars, "clear", r.Clear)
	}
	slices.SortFunc(b.rule.refs, func(a, b variableRef) int { return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.sense, b.sense)) })

	b.setScope(r.Scope)
	b.findTriggerCounters()
	b.checkOutputPattern()
	b.setCheckQuota()
	b.resolveSteps()
	b.rule.markReactions()
	b.checkCordon(r)
	b.checkMute(r)
	b.checkOnce()
	b.setLimits(r)
	b.listNeededVariables()

	if b.problems != nil {
		return nil, &intent.ValidationError{Problems: b.problems}
	}
	b.rule.Hash = hashOf(r, app)
	return b.rule, nil
}

// hashOf hashes a rule's declaration, together with the name of the app that declares it.
func hashOf(r intent.Reflex, app string) string {
	data, err := json.Marshal(struct {
		App    string
		Reflex intent.Reflex
	}{app, r})
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:8])
}

// ruleBuilder compiles one reflex and collects its problems.
type ruleBuilder struct {
	rule     *Rule
	problems []intent.Problem
}

func (b *ruleBuilder) fail(path, format string, args ...any) {
	b.problems = append(b.problems, intent.Problem{Path: path, Why: fmt.Sprintf(format, args...)})
}

func (b *ruleBuilder) compileCondition(vars *expr.Vars, path, src string) *expr.Condition {
	c, err := vars.Compile(src)
	if err != nil {
		b.fail(path, "%v", err)
		return nil
	}
	for _, i := range c.Reads() {
		if v := variableAt(c, i); !slices.Contains(b.rule.refs, v) {
			b.rule.refs, b.rule.reads = append(b.rule.refs, v), append(b.rule.reads, v.id)
		}
	}
	return c
}

// variableThatFindsTargets has a variable for each scope whose targets the engine learns only from the senses that rules need.
var variableThatFindsTargets = map[Scope]VarID{
	ScopeLink: LinkUp, ScopeDisk: DiskFree, ScopeUnit: UnitState, ScopePeer: PeerFailures, ScopeSense: SenseError,
}

// listNeededVariables completes the list of the variables that senses must measure for the rule.
func (b *ruleBuilder) listNeededVariables() {
	r := b.rule
	if unit, named := r.SingleTarget(); named && r.Scope == ScopeUnit && !slices.Contains(r.units, unit.Name) {
		r.units = append(r.units, unit.Name)
	}
	if len(r.units) > 0 || r.PatternOfUnitsInUse() != "" {
		r.reads = append(r.reads, UnitInUse)
	}
	if slices.Contains(r.reads, UnitRestarts10m) {
		r.reads = append(r.reads, UnitState) // see syncRestartCount
	}
	if id, ok := variableThatFindsTargets[r.Scope]; ok && !slices.ContainsFunc(r.reads, func(read VarID) bool { return read.Info().Scope == r.Scope }) {
		r.reads = append(r.reads, id)
	}
	slices.Sort(r.reads)
	r.reads = slices.Compact(r.reads)
}

// setScope sets the rule's scope and checks the variables against it.
func (b *ruleBuilder) setScope(s string) {
	r := b.rule
	switch {
	case s != "":
		if err := r.parseScope(s); err != nil {
			b.fail("scope", "%v", err)
			return
		}
	case r.App != "":
		r.Scope, r.pattern = ScopeCopy, r.App
	default:
		r.Scope = ScopeHost
	}

	if r.App != "" && r.Scope == ScopeCopy && r.pattern != r.App && !strings.HasPrefix(r.pattern, r.App+"/") {
		b.fail("scope", "the reflex is in app %s and cannot be about %s", r.App, s)
	}

	if r.LocalRepair && r.Scope == ScopeSense && strings.Contains(r.pattern, "*") {
		b.fail("scope", "local_repair consents only to senses that the reflex names; write one, as in scope = \"sense:temperature\"")
	}

	for _, ref := range r.refs {
		v := ref.id.Info()
		if v.Scope == ScopeSense && r.Scope != ScopeSense && ref.sense == "" {
			b.fail("scope", "%s is of a sense; say which, as in scope = \"sense:temperature\", or write %s", v.Name, variableRef{ref.id, "temperature"})
			return
		}
		if ref.sense != "" || v.Scope == ScopeHost || v.Scope == r.Scope || v.Scope == ScopeApp && r.Scope == ScopeCopy {
			continue
		}
		b.fail("scope", "%s is of a %s; say which, as in scope = %q", v.Name, v.Scope, v.Scope.String()+":"+scopeExamples[v.Scope])
		return
	}
}

var scopeExamples = [...]string{
	ScopeApp: "web", ScopeCopy: "web", ScopeLink: "eth0", ScopeDisk: "/var", ScopeUnit: "nginx.service", ScopePeer: "*", ScopeSense: "temperature",
}

func (r *Rule) parseScope(s string) error {
	word, pattern, _ := strings.Cut(s, ":")
	for i, n := range scopeNames {
		if i != 0 && n == word && (pattern == "") == (Scope(i) == ScopeHost) {
			r.Scope, r.pattern = Scope(i), pattern
			return nil
		}
	}

	var known []string
	for i := ScopeHost; i <= ScopeSense; i++ {
		if i == ScopeHost {
			known = append(known, "host")
			continue
		}
		known = append(known, i.String()+":"+scopeExamples[i])
	}
	return fmt.Errorf("%.60q is not a scope; want one such as %s", s, strings.Join(known, ", "))
}

// AppliesTo reports whether the rule's scope selects target t.
func (r *Rule) AppliesTo(t Target) bool { return r.selects(t) }

// SingleTarget returns the rule's target if its scope names exactly one, as "link:eth0" does. It returns false if the scope can
// match several.
func (r *Rule) SingleTarget() (Target, bool) {
	wholeApp := r.Scope == ScopeCopy && !strings.Contains(r.pattern, "/") // a pattern without "/" names an app, and so selects all its copies
	return Target{r.Scope, r.pattern}, !wholeApp && !strings.Contains(r.pattern, "*")
}

// selects reports whether the rule's scope selects target t.
func (r *Rule) selects(t Target) bool {
	if t.Scope != r.Scope || r.onMatches && !mayActOnMatchedUnit(t.Name) {
		return false
	}
	if r.Scope == ScopeCopy && !strings.Contains(r.pattern, "/") {
		return matchesPattern(r.pattern, t.app())
	}
	return matchesPattern(r.pattern, t.Name)
}

// matchesPattern reports whether name matches pattern, in which * matches any text.
func matchesPattern(pattern, name string) bool {
	head, rest, star := strings.Cut(pattern, "*")
	if !star {
		return pattern == name
	}
	if !strings.HasPrefix(name, head) {
		return false
	}
	name = name[len(head):]
	for i := 0; i <= len(name); i++ {
		if matchesPattern(rest, name[i:]) {
			return true
		}
	}
	return false
}

// findTriggerCounters finds the counters whose increments (edges) trigger the rule, and rejects conditions that misuse them.
func (b *ruleBuilder) findTriggerCounters() {
	r := b.rule
	if r.when == nil {
		return
	}
	var counters []variableRef
	for _, i := range r.when.Reads() {
		counter := variableAt(r.when, i)
		counter.id = cmp.Or(counter.id.Info().With, counter.id)
		if counter.id.Info().Edge && !slices.Contains(counters, counter) {
			counters, r.edgeCounters, r.edgeSense = append(counters, counter), append(r.edgeCounters, counter.id), counter.sense
		}
	}

	switch {
	case len(counters) > 1:
		b.fail("when", "%s and %s never happen at one instant; write two reflexes, or count one of them", counters[0], counters[1])
	case len(counters) == 1 && r.holdFor > 0 && !r.firesOnEachEvent(): // for a sense, "for" is the time in which it must settle
		b.fail("for", "%s is an instant and cannot last; count it over a time, or leave for out", counters[0])
	case len(r.edgeCounters) == 1 && (r.clear != nil || r.clearFor > 0):
		b.fail("clear", "%s is an instant, which is over by itself", r.edgeCounters[0])
	}

	if r.clear != nil {
		for _, i := range r.clear.Reads() {
			if v := variableAt(r.clear, i).id.Info(); v.Edge || v.With != 0 {
				b.fail("clear", "%s is an instant, and cannot show that an incident is over", v.Name)
			}
		}
	}
}

// firesOnEachEvent reports whether the rule is triggered by each event from a custom sense, such as each change of a
// watched file.
func (r *Rule) firesOnEachEvent() bool {
	return len(r.edgeCounters) == 1 && r.edgeCounters[0] == SenseCount
}

// setLimits checks the limit and cooldown of a rule, and fills in their defaults.
func (b *ruleBuilder) setLimits(source intent.Reflex) {
	r := b.rule
	if r.class == ClassB && !r.LocalRepair && (source.Limit == "" || source.Cooldown == 0) {
		remedy := "a limit and a cooldown, as in limit = \"1/30m\" and cooldown = \"10m\""
		if !slices.ContainsFunc(r.Rungs, func(step Rung) bool { return isDoneByLeader(&step) }) {
			remedy += "; or write local_repair = true"
		}
		b.fail("limit", "a reflex that reaches beyond its own copies needs %s", remedy)
	}
	if source.Cooldown == 0 && r.edgeCounters == nil {
		r.cooldown = defaultCooldown
	}

	if source.Limit != "" {
		l, err := ParseLimit(source.Limit)
		if err != nil {
			b.fail("limit", "%v", err)
		}
		r.limit = l
		return
	}

	switch {
	case r.class == ClassTell || r.Observe:
		r.limit = notifyLimit
	case r.LocalRepair:
		r.limit = repairLimit
	case !slices.ContainsFunc(r.Rungs, func(g Rung) bool { return g.restartsExitedCopy }):
		r.limit = defaultLimit
	}
}
