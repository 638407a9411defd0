//go:build linux

package install

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

func TestEachScopeVariableAndActionHasARow(t *testing.T) {
	for _, id := range reflexes.Vars() {
		if !slices.ContainsFunc(variableRows, func(r variableRow) bool { return r.id == id && strings.Contains(unnamed(r.when), id.String()) }) {
			t.Errorf("variableRows lacks %s", id)
		}
		if !slices.ContainsFunc(scopeRows, func(r scopeRow) bool { return r.kind == id.Info().Scope }) {
			t.Errorf("scopeRows lacks %s", id.Info().Scope)
		}
	}
	for _, op := range intent.ActionOps() {
		// The action mute shows only in other rules; see TestRulesLeaveAUnitAloneAfterThreeRestarts.
		if op != "mute" && !slices.ContainsFunc(actionRows, func(r actionRow) bool { return r.op == op }) {
			t.Errorf("actionRows lacks %s", op)
		}
	}
}

// unnamed returns a condition as a rule about the sense $N may write it.
func unnamed(when string) string { return strings.ReplaceAll(when, "sense.$N.", "sense.") }

// The roles of the three hosts in a case.
const (
	sickRole    = iota // has the targets, and gets the fault
	healthyRole        // has them too, but does not use the units
	bareRole           // lacks them
)

// ruleCase is one drawn rule, with targets of its own.
type ruleCase struct {
	name     string
	number   int
	scope    scopeRow
	variable variableRow
	action   actionRow
	form     string
	sick     int // the index of the sick host in the fleet

	hosts []*host               // by role
	pids  map[subjectKey]string // the processes before the action
	acted [3]bool               // by role: the action has been seen
}

type subjectKey struct {
	host *host
	name string
}

func (c *ruleCase) String() string {
	return c.expand(fmt.Sprintf("$N (%s, %s, %s; %q)", c.scope.scope, c.condition(), c.action.call, c.form))
}

func (c *ruleCase) expand(text string) string {
	return strings.NewReplacer(
		"$N", c.name, "$D", "/srv/cases/"+c.name, "$ADDRESS", fmt.Sprint("10.88.6.", 100+c.number%100),
		"$SICK", c.hosts[sickRole].Name, "$PEER", c.hosts[healthyRole].Name,
	).Replace(text)
}

// placeOn gives each host of a fleet its role.
func (c *ruleCase) placeOn(hosts []*host) {
	c.hosts, c.pids = slices.Concat(hosts[c.sick:], hosts[:c.sick]), map[subjectKey]string{}
}

func (c *ruleCase) firesOnEvents() bool { return c.variable.id.Info().Kind() == "edge" }

func (c *ruleCase) hasFault() bool { return c.variable.fault != "" || c.variable.machineFault != nil }

// emptiesHost reports whether the action moves all apps. The app $N-aim is then on each host, to show that.
func (c *ruleCase) emptiesHost() bool { return c.action.movesApps && c.action.op != "evict" }

// actedOn returns the name of the app or unit whose process shows the action.
func (c *ruleCase) actedOn() string {
	if c.action.aim != noTarget || c.emptiesHost() {
		return c.name + "-aim"
	}
	return c.name + "-own"
}

// canAct reports whether the host of a role has what the rule is about, and what its action names.
func (c *ruleCase) canAct(role int) bool {
	has := func(kind targetKind) bool {
		switch kind {
		case appTarget, linkTarget:
			return role != bareRole
		case unitTarget:
			return role == sickRole || role == healthyRole && c.action.byLeader // only a local repair ignores a unit that is not in use
		}
		return true
	}
	if c.scope.once {
		return role == sickRole
	}
	return has(c.scope.target) && has(c.action.aim) && (c.scope.kind != reflexes.ScopePeer || role != healthyRole)
}

// getsFault reports whether the host of a role gets the fault. Only the sick host may act on it: the others lack a target, or the
// condition excludes them by name.
func (c *ruleCase) getsFault(role int) bool {
	return role == sickRole || !c.canAct(role) || c.firesOnEvents() && !c.variable.apart
}

func (c *ruleCase) condition() string {
	when := c.variable.when
	if c.scope.kind == reflexes.ScopeSense {
		when = unnamed(when)
	}
	for _, role := range []int{healthyRole, bareRole} {
		if c.canAct(role) && (c.firesOnEvents() || c.variable.machineFault != nil) {
			when += fmt.Sprintf(" && host.name != '%s'", c.hosts[role].Name)
		}
	}
	return when
}

// ruleText returns the declarations of the rule and its sense.
func (c *ruleCase) ruleText() string {
	text := fmt.Sprintf("reflex \"$N\" {\n scope = %q\n when = %q\n act = [%s]\n %s\n", c.scope.scope, c.condition(), c.action.call, c.form)
	if c.scope.once {
		text += " once = true\n"
	}
	if c.variable.output != "" {
		text += fmt.Sprintf(" output = %q\n", c.variable.output)
	}
	// The faults last, and the cooldown keeps a rule from using up the host's limit on them.
	text += fmt.Sprintf(" local_repair = %v\n cooldown = \"1h\"\n limit = \"5/1h\"\n}\n", !c.action.byLeader)

	switch {
	case c.variable.probe != "":
		text += "sense \"$N\" {\n command = [\"$D/probe\"]\n every = \"2s\"\n timeout = \"1m\"\n}\n"
	case c.scope.kind == reflexes.ScopeSense || strings.Contains(c.variable.when, "sense."):
		text += "sense \"$N\" {\n " + cmp.Or(c.variable.sense, `files = ["$D/fault"]`) + "\n}\n"
	}
	return c.expand(text)
}

// appText returns the declarations of the case's apps.
func (c *ruleCase) appText() (text string) {
	app := func(name, more string) {
		place := "per_host = true\n place { hosts = [\"$SICK\", \"$PEER\"] }"
		switch {
		case c.expand(name) != c.actedOn():
		case c.emptiesHost():
			place = "count = 3"
		case c.action.movesApps:
			place = strings.Replace(place, "per_host = true", "count = 2", 1)
		}
		port := ""
		if strings.Contains(more, withPort) {
			port = `, "${port.http}"`
		}
		// Rules wait for a deploy until its deadline. With an hour, a wait without a deploy fails the test.
		const format = "app %q {\n %s\n run { command = [\"/usr/bin/python3\", \"-IS\", \"/opt/subject.py\", %[1]q%[3]s] }\n" +
			" update {\n healthy_for = \"200ms\"\n parallel = 2\n deadline = \"1h\"\n }\n stop { grace = \"2s\" }\n %[4]s\n}\n"
		text += fmt.Sprintf(format, name, place, port, more)
	}

	if c.scope.target == appTarget {
		app("$N-own", c.variable.app)
	}
	if c.action.aim == appTarget || c.emptiesHost() {
		app("$N-aim", "")
	}
	return c.expand(text)
}

// isObservable reports whether the effect of the action differs from that of the fault.
func (c *ruleCase) isObservable() bool {
	if c.variable.needsRepair && c.action.byLeader {
		return false
	}
	switch op := c.action.op; {
	case c.action.aim != noTarget:
	case op == "stop", op == "evict":
		return c.variable.process == processStays || c.variable.process == processIsReplaced && !c.firesOnEvents()
	case op == "restart":
		return c.variable.process != processIsReplaced || !c.firesOnEvents()
	}
	return true
}

// validate returns the error of ganglion validate for the case.
func (c *ruleCase) validate() error {
	in, err := hcl.Parse("case.hcl", []byte(c.appText()+c.ruleText()))
	if err != nil {
		return err
	}
	return cmp.Or(admit.CheckDeclared(in), admit.CheckRulesCanWork(in, intent.Intents{}))
}

// drawer draws cases that validate accepts.
type drawer struct {
	random *rand.Rand
	drawn  int
}

func newDrawer(seed uint64) *drawer { return &drawer{random: rand.New(rand.NewPCG(seed, 0))} }

func pick[T any](d *drawer, list []T) T { return list[d.random.IntN(len(list))] }

// draw returns a case with the given rows, and draws those that are nil. It returns nil if it finds none that validate accepts.
// An action that moves apps is never drawn.
func (d *drawer) draw(scope *scopeRow, variable *variableRow, action *actionRow) *ruleCase {
	d.drawn++
	for range 100 {
		c := &ruleCase{name: fmt.Sprintf("c%03d", d.drawn), number: d.drawn, form: pick(d, forms)}
		c.scope, c.action = *cmp.Or(scope, new(d.drawScope(variable))), *cmp.Or(action, new(pick(d, actionRows)))
		c.variable = *cmp.Or(variable, new(d.drawVariable(c.scope)))

		allowed := slices.DeleteFunc([]int{0, 1, 2}, func(n int) bool {
			excludes := func(hosts []int) bool { return hosts != nil && !slices.Contains(hosts, n) }
			return excludes(c.variable.on) || excludes(c.action.on) || c.scope.once && excludes(onLeader)
		})
		if len(allowed) == 0 || action == nil && c.action.movesApps || !c.isObservable() {
			continue
		}
		c.sick = allowed[d.drawn%len(allowed)] // in turn, because a host allows 20 actions in ten minutes

		c.placeOn([]*host{{Host: &nspawn.Host{Name: "h1"}}, {Host: &nspawn.Host{Name: "h2"}}, {Host: &nspawn.Host{Name: "h3"}}})
		if c.validate() == nil {
			return c
		}
	}
	return nil
}

// drawScope draws a scope that has the variable, if one is given.
func (d *drawer) drawScope(variable *variableRow) scopeRow {
	return pick(d, slices.DeleteFunc(slices.Clone(scopeRows), func(r scopeRow) bool {
		if variable == nil || r.once {
			return r.once
		}
		kind := variable.id.Info().Scope
		return kind != r.kind && kind != reflexes.ScopeHost && kind != reflexes.ScopeSense && (kind != reflexes.ScopeApp || r.kind != reflexes.ScopeCopy)
	}))
}

// drawVariable draws a variable of the scope itself in three of five cases, and else one of a sense or of the host.
func (d *drawer) drawVariable(scope scopeRow) variableRow {
	kind := pick(d, []reflexes.Scope{scope.kind, scope.kind, scope.kind, reflexes.ScopeSense, reflexes.ScopeHost})
	return pick(d, slices.DeleteFunc(slices.Clone(variableRows), func(r variableRow) bool { return r.apart || r.id.Info().Scope != kind }))
}

// mustDraw is draw for rows that must be part of some rule.
func (d *drawer) mustDraw(t *testing.T, scope *scopeRow, variable *variableRow, action *actionRow) *ruleCase {
	c := d.draw(scope, variable, action)
	if c == nil {
		t.Fatalf("validate accepts no rule with the scope %+v, the variable %+v and the action %+v", scope, variable, action)
	}
	return c
}
