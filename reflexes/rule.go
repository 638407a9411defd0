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
	"github.com/ganglion-mesh/ganglion/internal/hostconfig"
)

// Rule is a compiled reflex. It is immutable.
type Rule struct {
	Name string
	App  string // the app that it is bound to; "" for a rule of the mesh
	// Hash identifies the rule's declaration. A rule keeps its state while its hash is the same.
	Hash    string
	Rungs   []Rung
	Scope   Scope
	Observe bool

	when, clear *expr.Condition
	pattern     string  // matches target names; a copy matches by its own name or its app's
	reads       []VarID // variables of both conditions, sorted
	edges       []VarID // counters whose edges trigger the rule; empty for a level rule
	for_        time.Duration
	clearFor    time.Duration
	maxAge      time.Duration
	cooldown    time.Duration
	limit       Limit // N 0: none
	class       Class // the highest of its steps
	source      intent.Reflex
	stage       Staging // no part of Hash
}

// Revives reports whether the step restarts a copy that has exited. Such a restart
// disrupts nothing, and does nothing if the copy already runs again.
func (r *Rung) Revives() bool { return r.revives }

// Class returns the highest class of the rule's steps.
func (r *Rule) Class() Class { return r.class }

// Reads returns the variables that the rule reads. The caller must not modify the slice.
func (r *Rule) Reads() []VarID { return r.reads }

// Source returns the reflex as it was declared.
func (r *Rule) Source() intent.Reflex { return r.source }

// Limit returns how often the rule may act on one host; N is 0 if only the
// back-off of targets bounds it.
func (r *Rule) Limit() Limit { return r.limit }

// Compiler compiles reflexes to rules. It is immutable and expensive to create.
type Compiler struct {
	vars *expr.Vars
}

// NewCompiler declares the variables of the table.
func NewCompiler() (*Compiler, error) {
	list := make([]expr.Var, len(table)-1)
	for i, id := range Vars() {
		list[i] = expr.Var{Name: id.Info().Name, Type: id.Info().Type}
	}
	vars, err := expr.NewVars(list)
	if err != nil {
		return nil, err
	}
	return &Compiler{vars: vars}, nil
}

// varOf is the variable with an index in the compiler's list.
func varOf(index int) VarID { return VarID(index + 1) }

// Compile makes a rule of a valid reflex, bound to app unless that is empty. It
// returns everything that is wrong with it as an *intent.ValidationError with
// paths relative to the reflex.
func (c *Compiler) Compile(r intent.Reflex, app string) (*Rule, error) {
	b := builder{rule: &Rule{
		Name: r.Name, App: app, Observe: r.Mode == intent.ModeObserve, Rungs: rungsOf(r.Act), source: r,
		for_: r.For.Std(), clearFor: r.ClearFor.Std(), maxAge: r.MaxAge.Std(), cooldown: r.Cooldown.Std(),
	}}
	b.rule.when = b.condition(c.vars, "when", r.When)
	if r.Clear != "" {
		b.rule.clear = b.condition(c.vars, "clear", r.Clear)
	}
	slices.Sort(b.rule.reads)
	b.scope(r.Scope)
	b.edges()
	b.output()
	b.actions()
	b.checkCordon(r)
	b.caps(r)
	if b.problems != nil {
		return nil, &intent.ValidationError{Problems: b.problems}
	}
	b.rule.Hash = hashOf(r, app)
	return b.rule, nil
}

// hashOf hashes a reflex and its app.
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

// builder compiles one reflex and collects its problems.
type builder struct {
	rule     *Rule
	problems []intent.Problem
}

func (b *builder) fail(path, format string, args ...any) {
	b.problems = append(b.problems, intent.Problem{Path: path, Why: fmt.Sprintf(format, args...)})
}

func (b *builder) condition(vars *expr.Vars, path, src string) *expr.Condition {
	c, err := vars.Compile(src)
	if err != nil {
		b.fail(path, "%v", err)
		return nil
	}
	for _, i := range c.Reads() {
		if id := varOf(i); !slices.Contains(b.rule.reads, id) {
			b.rule.reads = append(b.rule.reads, id)
		}
	}
	return c
}

// scope sets the rule's scope and checks the variables against it.
func (b *builder) scope(s string) {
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

// About reports whether the rule is about t.
func (r *Rule) About(t Target) bool { return r.selects(t) }

// Only returns the single target that the rule names, or false if the rule has a pattern.
func (r *Rule) Only() (Target, bool) {
	whole := r.Scope == ScopeCopy && !strings.Contains(r.pattern, "/") // all copies of an app
	return Target{r.Scope, r.pattern}, !whole && !strings.Contains(r.pattern, "*")
}

// selects reports whether the rule is about t.
func (r *Rule) selects(t Target) bool {
	if t.Scope != r.Scope {
		return false
	}
	if r.Scope == ScopeCopy && !strings.Contains(r.pattern, "/") {
		return matches(r.pattern, t.app())
	}
	return matches(r.pattern, t.Name)
}

// matches reports whether name matches pattern, in which * matches any text.
func matches(pattern, name string) bool {
	head, rest, star := strings.Cut(pattern, "*")
	if !star {
		return pattern == name
	}
	if !strings.HasPrefix(name, head) {
		return false
	}
	name = name[len(head):]
	for i := 0; i <= len(name); i++ {
		if matches(rest, name[i:]) {
			return true
		}
	}
	return false
}

// edges finds the counters whose edges trigger the rule.
func (b *builder) edges() {
	r := b.rule
	if r.when == nil {
		return
	}
	for _, i := range r.when.Reads() {
		v, id := varOf(i).Info(), varOf(i)
		if v.With != 0 {
			id = v.With
		}
		if id.Info().Edge && !slices.Contains(r.edges, id) {
			r.edges = append(r.edges, id)
		}
	}
	switch {
	case len(r.edges) > 1:
		b.fail("when", "%s and %s never happen at one instant; write two reflexes, or count one of them", r.edges[0], r.edges[1])
	case len(r.edges) == 1 && r.for_ > 0:
		b.fail("for", "%s is an instant and cannot last; count it over a time, or leave for out", r.edges[0])
	case len(r.edges) == 1 && (r.clear != nil || r.clearFor > 0):
		b.fail("clear", "%s is an instant, which is over by itself", r.edges[0])
	}
	if r.clear != nil {
		for _, i := range r.clear.Reads() {
			if v := varOf(i).Info(); v.Edge || v.With != 0 {
				b.fail("clear", "%s is an instant, and cannot show that an incident is over", v.Name)
			}
		}
	}
}

// UnitOf returns the systemd unit that a step acts on, or "": the one that the action names, or else
// the one that the rule is about.
func (r *Rule) UnitOf(rung *Rung) string {
	if rung.unit == "" && r.Scope == ScopeUnit && rung.op.onApp && rung.Do.Op != "evict" && rung.Do.Target == "" {
		return r.pattern
	}
	return rung.unit
}

// firesOnEachEvent reports whether the rule answers each change of a file or event of a sense.
func (r *Rule) firesOnEachEvent() bool { return len(r.edges) == 1 && r.edges[0] == SenseCount }

// actions sets the target and the class of each step.
func (b *builder) actions() {
	r := b.rule
	for i := range r.Rungs {
		rung := &r.Rungs[i]
		rung.unit, _ = rung.Do.Unit()
		if unit := r.UnitOf(rung); unit != "" {
			// A unit is not a copy, and its dependents are unknown.
			rung.op.class, rung.op.durable = ClassB, true
			if rung.unit != "" {
				if err := hostconfig.CheckUnits([]string{unit}); err != nil {
					b.fail(r.actPath(rung)+".target", "%v", err)
				}
			} else if strings.Contains(unit, "*") {
				b.fail(r.actPath(rung), "%s() of a unit needs its name, as in scope = \"unit:nginx.service\"", rung.Do.Op)
			}
		}
		if rung.Do.Op == "run" && rung.Do.Args["user"] != "" {
			rung.op.class = ClassB // a privileged user may reboot the host
		}
		r.class = max(r.class, rung.op.class)
		b.meshWide(rung)
		if !rung.op.onApp || rung.unit != "" {
			continue
		}
		path := r.actPath(rung) + ".target"
		rung.app = rung.Do.Target
		own := r.Scope == ScopeCopy || r.Scope == ScopeApp || r.Scope == ScopeUnit
		switch {
		case rung.app == "" && !own:
			if rung.app = r.App; rung.app == "" {
				b.fail(path, "%s needs an app here, as in %s(\"web\")", rung.Do.Op, rung.Do.Op)
			}
		case rung.Do.Op == "evict" && rung.app == "" && r.Scope == ScopeUnit:
			b.fail(path, "a unit is on its host alone; evict needs an app, as in evict(\"web\")")
		case rung.app != "" && r.App != "" && rung.app != r.App && !strings.HasPrefix(rung.app, r.App+"/"):
			b.fail(path, "a reflex of app %s cannot act on %.60s; declare it outside of the app", r.App, rung.app)
		}
		rung.revives = rung.Do.Op == "restart" && slices.Equal(r.edges, []VarID{ExitCount}) &&
			(rung.app == "" || r.Scope == ScopeCopy && rung.app == r.pattern)
	}
}

// meshWide checks that a mesh-wide action fits the rule's scope and condition.
func (b *builder) meshWide(rung *Rung) {
	r, path := b.rule, b.rule.actPath(rung)+".op"
	if rung.op.leased && len(r.edges) > 0 {
		b.fail(path, "%s lasts until the incident ends, and %s is an instant; write a condition that holds for as long", rung.Do.Op, r.edges[0])
	}
	if r.Scope == ScopePeer && rung.op.class == ClassB && !rung.op.leased {
		what := rung.Do.Op
		if what == "run" {
			what = "run as user " + rung.Do.Args["user"]
		}
		b.fail(path, "%s is not done for what one host sees of another, because there is no second witness; only claim() is allowed, because the mesh must grant its lease", what)
	}
	if rung.Do.Op == "drain_self" && r.App != "" {
		b.fail(path, "drain_self empties the whole host, not only of app %s; declare the reflex outside of the app, or evict()", r.App)
	}
}

// caps checks the limit and cooldown of a rule, and fills in their defaults.
func (b *builder) caps(source intent.Reflex) {
	r := b.rule
	if r.class == ClassB && (source.Limit == "" || source.Cooldown == 0) {
		b.fail("limit", "a reflex that reaches beyond its own copies needs a limit and a cooldown, as in limit = \"1/30m\" and cooldown = \"10m\"")
	}
	if source.Cooldown == 0 && r.edges == nil {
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
	case !slices.ContainsFunc(r.Rungs, func(g Rung) bool { return g.revives }):
		r.limit = defaultLimit
	}
}
