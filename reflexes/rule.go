package reflexes

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/expr"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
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

	when, clear  *expr.Condition
	pattern      string  // matches target names; a copy matches by its own name or its app's
	reads        []VarID // the variables that the "when" and "clear" conditions read, sorted
	edgeCounters []VarID // counters whose increments trigger the rule; empty for a level-triggered rule
	holdFor      time.Duration
	clearFor     time.Duration
	maxAge       time.Duration
	cooldown     time.Duration
	limit        RateLimit   // rate limit of the rule's actions on one host; no limit if its N is 0
	class        ActionClass // the widest reach of any of the rule's actions: notify only, local, or mesh-wide
	source       intent.Reflex
	rollout      RuleRolloutState // state of the rule's staged rollout; changing it does not change Hash
}

// RestartsExitedCopy reports whether the step restarts a copy that has exited. Such a restart
// disrupts nothing, and does nothing if the copy already runs again.
func (r *Rung) RestartsExitedCopy() bool { return r.restartsExitedCopy }

// Class returns the widest reach of any of the rule's actions: notify only, local, or mesh-wide.
func (r *Rule) Class() ActionClass { return r.class }

// Reads returns the variables that the rule reads. The caller must not modify the slice.
func (r *Rule) Reads() []VarID { return r.reads }

// Source returns the reflex as it was declared.
func (r *Rule) Source() intent.Reflex { return r.source }

// Limit returns how often the rule may act on one host. If its N is 0, the rule has no rate limit, and only the back-off of
// its targets slows it.
func (r *Rule) Limit() RateLimit { return r.limit }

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

// varIDAtIndex returns the variable with the given index in the compiler's list.
func varIDAtIndex(index int) VarID { return VarID(index + 1) }

// Compile turns a validated rule declaration into a Rule. Pass the name of the app that declares it, or "" for a rule of the
// whole mesh. All problems are returned together as an *intent.ValidationError, with field paths relative to the
// declaration.
func (c *Compiler) Compile(r intent.Reflex, app string) (*Rule, error) {
	b := ruleBuilder{rule: &Rule{
		Name: r.Name, App: app, Observe: r.Mode == intent.ModeObserve, Rungs: groupIntoEscalationSteps(r.Act), source: r,
		holdFor: r.For.Std(), clearFor: r.ClearFor.Std(), maxAge: r.MaxAge.Std(), cooldown: r.Cooldown.Std(),
	}}
	b.rule.when = b.compileCondition(c.vars, "when", r.When)
	if r.Clear != "" {
		b.rule.clear = b.compileCondition(c.vars, "clear", r.Clear)
	}
	slices.Sort(b.rule.reads)

	b.setScope(r.Scope)
	b.findTriggerCounters()
	b.checkOutputPattern()
	b.resolveSteps()
	b.checkCordon(r)
	b.setLimits(r)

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
		if id := varIDAtIndex(i); !slices.Contains(b.rule.reads, id) {
			b.rule.reads = append(b.rule.reads, id)
		}
	}
	return c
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

	for _, id := range r.reads {
		v := id.Info()
		if v.Scope == ScopeHost || v.Scope == r.Scope || v.Scope == ScopeApp && r.Scope == ScopeCopy {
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
	if t.Scope != r.Scope {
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
	for _, i := range r.when.Reads() {
		v, id := varIDAtIndex(i).Info(), varIDAtIndex(i)
		if v.With != 0 {
			id = v.With
		}
		if id.Info().Edge && !slices.Contains(r.edgeCounters, id) {
			r.edgeCounters = append(r.edgeCounters, id)
		}
	}

	switch {
	case len(r.edgeCounters) > 1:
		b.fail("when", "%s and %s never happen at one instant; write two reflexes, or count one of them", r.edgeCounters[0], r.edgeCounters[1])
	case len(r.edgeCounters) == 1 && r.holdFor > 0:
		b.fail("for", "%s is an instant and cannot last; count it over a time, or leave for out", r.edgeCounters[0])
	case len(r.edgeCounters) == 1 && (r.clear != nil || r.clearFor > 0):
		b.fail("clear", "%s is an instant, which is over by itself", r.edgeCounters[0])
	}

	if r.clear != nil {
		for _, i := range r.clear.Reads() {
			if v := varIDAtIndex(i).Info(); v.Edge || v.With != 0 {
				b.fail("clear", "%s is an instant, and cannot show that an incident is over", v.Name)
			}
		}
	}
}

// SystemdUnitOfStep returns the systemd unit that a step acts on, or "": the one that the action names, or else
// the one that the rule is about.
func (r *Rule) SystemdUnitOfStep(step *Rung) string {
	if step.unit == "" && r.Scope == ScopeUnit && step.op.onApp && step.Do.Op != "evict" && step.Do.Target == "" {
		return r.pattern
	}
	return step.unit
}

// firesOnEachEvent reports whether the rule is triggered by each event from a custom sensor, such as each change of a
// watched file.
func (r *Rule) firesOnEachEvent() bool {
	return len(r.edgeCounters) == 1 && r.edgeCounters[0] == SenseCount
}

// resolveSteps works out what each of the rule's actions acts on, and whether the action is local or mesh-wide.
func (b *ruleBuilder) resolveSteps() {
	r := b.rule
	for i := range r.Rungs {
		step := &r.Rungs[i]
		step.unit, _ = step.Do.Unit()
		if unit := r.SystemdUnitOfStep(step); unit != "" {
			// An action on a systemd unit is mesh-wide, because the mesh does not know what depends on the unit.
			step.op.class, step.op.durable = ClassB, true
			if step.unit != "" {
				if err := hostconfig.CheckUnits([]string{unit}); err != nil {
					b.fail(r.fieldPathOfStep(step)+".target", "%v", err)
				}
			} else if strings.Contains(unit, "*") {
				b.fail(r.fieldPathOfStep(step), "%s() of a unit needs its name, as in scope = \"unit:nginx.service\"", step.Do.Op)
			}
		}
		if step.Do.Op == "run" && step.Do.Args["user"] != "" {
			// A command that runs as another user, perhaps root, could reboot the host. So treat it as a mesh-wide action.
			step.op.class = ClassB
		}
		r.class = max(r.class, step.op.class)
		b.checkMeshWideAction(step)

		if !step.op.onApp || step.unit != "" {
			continue
		}
		path := r.fieldPathOfStep(step) + ".target"
		step.app = step.Do.Target
		scopeIsTarget := r.Scope == ScopeCopy || r.Scope == ScopeApp || r.Scope == ScopeUnit
		switch {
		case step.app == "" && !scopeIsTarget:
			if step.app = r.App; step.app == "" {
				b.fail(path, "%s needs an app here, as in %s(\"web\")", step.Do.Op, step.Do.Op)
			}
		case step.Do.Op == "evict" && step.app == "" && r.Scope == ScopeUnit:
			b.fail(path, "a unit is on its host alone; evict needs an app, as in evict(\"web\")")
		case step.app != "" && r.App != "" && step.app != r.App && !strings.HasPrefix(step.app, r.App+"/"):
			b.fail(path, "a reflex of app %s cannot act on %.60s; declare it outside of the app", r.App, step.app)
		}
		step.restartsExitedCopy = step.Do.Op == "restart" && slices.Equal(r.edgeCounters, []VarID{ExitCount}) &&
			(step.app == "" || r.Scope == ScopeCopy && step.app == r.pattern)
	}
}

// checkMeshWideAction checks that a mesh-wide action fits the rule's scope and condition.
func (b *ruleBuilder) checkMeshWideAction(step *Rung) {
	r, path := b.rule, b.rule.fieldPathOfStep(step)+".op"
	if step.op.leased && len(r.edgeCounters) > 0 {
		b.fail(path, "%s lasts until the incident ends, and %s is an instant; write a condition that holds for as long", step.Do.Op, r.edgeCounters[0])
	}
	if r.Scope == ScopePeer && step.op.class == ClassB && !step.op.leased {
		what := step.Do.Op
		if what == "run" {
			what = "run as user " + step.Do.Args["user"]
		}
		b.fail(path, "%s is not done for what one host sees of another, because there is no second witness; only claim() is allowed, because the mesh must grant its lease", what)
	}
	if step.Do.Op == "drain_self" && r.App != "" {
		b.fail(path, "drain_self empties the whole host, not only of app %s; declare the reflex outside of the app, or evict()", r.App)
	}
}

// setLimits checks the limit and cooldown of a rule, and fills in their defaults.
func (b *ruleBuilder) setLimits(source intent.Reflex) {
	r := b.rule
	if r.class == ClassB && (source.Limit == "" || source.Cooldown == 0) {
		b.fail("limit", "a reflex that reaches beyond its own copies needs a limit and a cooldown, as in limit = \"1/30m\" and cooldown = \"10m\"")
	}
	if source.Cooldown == 0 && r.edgeCounters == nil {
		r.cooldown = time.Minute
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
	case !slices.ContainsFunc(r.Rungs, func(g Rung) bool { return g.restartsExitedCopy }):
		r.limit = defaultLimit
	}
}
