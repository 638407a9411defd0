//go:build linux

package install

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var wholeLanguage = flag.Bool("language", false, "try each scope with each action, and each variable")

// The hosts for drawn rules. /srv/device is on a file system with a device.
var (
	debian12Host = nspawn.Options{Quotas: true, Disk: "/srv/device"}
	debian13Host = nspawn.Options{Debian: nspawn.Debian13, Disk: "/srv/device"}
)

func TestBuildHostImagesForDrawnRules(t *testing.T) {
	nspawn.Prepare(t, debian12Host)
	nspawn.Prepare(t, debian13Host)
}

// A drawn rule acts on the host where its condition holds, and on no other, and reflex try predicts that. The draw has each
// scope, each action on one host, and one action that moves apps.
func TestDrawnRulesActExactlyWhereTheirConditionHolds(t *testing.T) {
	tiertest.Slow(t, "boots hosts")
	t.Parallel()
	d := newDrawer(tiertest.Seeds(t, 1)[0])
	var cases, moving []*ruleCase
	for _, action := range actionRows {
		if c := d.mustDraw(t, nil, nil, &action); action.movesApps {
			moving = append(moving, c)
		} else {
			cases = append(cases, c)
		}
	}
	for _, scope := range scopeRows {
		if !scope.once {
			cases = append(cases, d.mustDraw(t, &scope, nil, nil))
		}
	}
	for _, variable := range variableRows {
		if variable.inEachDraw {
			cases = append(cases, d.mustDraw(t, nil, &variable, nil))
		}
	}
	openRuleLab(t, "l").tryInTurn([]*ruleCase{pick(d, moving)}, cases)
}

// The same for each scope with each action, and for each variable.
func TestWholeLanguageOfRulesWorksOnRealHosts(t *testing.T) {
	if !*wholeLanguage {
		t.Skip("takes half an hour: asked for by -language")
	}
	for n, rounds := range drawWholeLanguage(t, newDrawer(tiertest.Seeds(t, 1)[0])) {
		t.Run(fmt.Sprint("mesh", n), func(t *testing.T) {
			t.Parallel()
			openRuleLab(t, fmt.Sprint("w", n, "-")).tryInTurn(rounds...)
		})
	}
}

// drawWholeLanguage returns the rounds of cases for each mesh. The action budget of a mesh allows one eviction or drain.
func drawWholeLanguage(t *testing.T, d *drawer) (meshes [][][]*ruleCase) {
	var plain, cordons, apart, leaderless []*ruleCase
	for _, scope := range scopeRows {
		for _, action := range actionRows {
			switch c := d.draw(&scope, nil, &action); {
			case c == nil:
				t.Logf("validate refuses %s with the scope %s", action.call, scope.scope)
			case scope.once:
				apart = append(apart, c)
			case action.movesApps && action.byLeader:
				meshes = append(meshes, [][]*ruleCase{{c}})
			case action.movesApps:
				cordons = append(cordons, c)
			default:
				plain = append(plain, c)
			}
		}
	}
	for _, variable := range variableRows {
		switch {
		case !variable.apart:
			plain = append(plain, d.mustDraw(t, nil, &variable, nil))
		case variable.machineFault != nil && variable.on != nil:
			leaderless = append(leaderless, d.mustDraw(t, scopeOf(variable), &variable, &postAction))
		default:
			apart = append(apart, d.mustDraw(t, scopeOf(variable), &variable, &postAction))
		}
	}

	for n := range meshes {
		if n < len(cordons) {
			meshes[n] = append(meshes[n], cordons[n:n+1])
		}
		meshes[n] = append(meshes[n], plain[n*len(plain)/len(meshes):(n+1)*len(plain)/len(meshes)])
	}
	return append(meshes, [][]*ruleCase{apart, leaderless})
}

func scopeOf(variable variableRow) *scopeRow {
	return &scopeRows[slices.IndexFunc(scopeRows, func(r scopeRow) bool { return r.kind == variable.id.Info().Scope })]
}

// ruleLab is three hosts that differ, on which rules are judged by their effects.
type ruleLab struct{ *clinic }

// labBasics has a rule that shows that a host has watched its rules for longer than any of them waits.
const labBasics = `notify "log" {
  url   = "http://127.0.0.1:8099/"
  after = "1s"
  level = "warning"
}
sense "mark" { files = ["/srv/mark"] }
reflex "mark" {
  when         = "sense.mark.count > 0"
  for          = "6s"
  act          = [run("/usr/bin/cp", "/srv/mark", "/srv/mark-seen", { user = "root" })]
  local_repair = true
}
`

func openRuleLab(t *testing.T, name string) ruleLab {
	lab := ruleLab{&clinic{fleet: bootMixedFleet(t, name, debian12Host, debian12Host, debian13Host)}}
	const config = "allow_host_blocks = true\nallow_run = true\nreflex_addresses = { \"10.88.6.0/24\" = \"eth0\" }\nlabels = { called = %q }\n"
	for _, h := range lab.hosts {
		h.CopyIn(t, "testdata/subject.py", "/opt/subject.py", 0o644)
		h.CopyIn(t, build(t, oldVersion, "deb"), "/root/ganglion.deb", 0o644)
		h.write(configFile, fmt.Sprintf(config, h.Name), 0o640)
		h.must("systemd-run", "python3", "-c", messageLog)
		h.must("sh", "-ec", "mkdir /srv/cases; mount -t tmpfs tmpfs /srv/cases; dpkg --install /root/ganglion.deb; systemctl start ganglion")
	}
	lab.form()
	lab.ganglion("mesh", "set", "reflex_stage=off")
	lab.apply("basics", labBasics)
	return lab
}

// apply makes text the whole of a set, and waits until its apps run.
func (lab ruleLab) apply(set, text string) {
	lab.Helper()
	lab.admin.write("/root/"+set+".hcl", text, 0o644)
	lab.ganglion("apply", "--set", set, "--prune", "--yes", "/root/"+set+".hcl")
}

// tryInTurn tries one round of cases after the other.
func (lab ruleLab) tryInTurn(rounds ...[]*ruleCase) {
	for n, cases := range rounds {
		begun := time.Now()
		lab.try(cases)
		lab.Logf("%d cases in %v", len(cases), time.Since(begun).Round(time.Second))
		if n == len(rounds)-1 {
			break
		}
		for _, c := range cases {
			lab.ganglion("delete", "--yes", "reflex/"+c.name)
			if c.action.op == "drain_self" && c.acted[sickRole] {
				lab.ganglion("undrain", c.hosts[sickRole].Name)
			}
		}
		lab.admin.await(func() error { return runScript(lab.admin, "! ganglion hosts | grep -E 'cordoned|drain'") })
	}
}

// try runs cases side by side: first on healthy hosts, then with their faults.
func (lab ruleLab) try(cases []*ruleCase) {
	var rules string
	for _, c := range cases {
		c.placeOn(lab.hosts)
		rules += c.ruleText()
		lab.Log(c)
	}
	lab.createTargets(cases)

	lab.admin.write("/root/rules.hcl", rules, 0o644)
	cases = lab.awaitPredictions("before the apply", cases, (*ruleCase).predictHealthy)
	lab.apply("rules", rules)
	lab.awaitRules()
	cases = lab.awaitPredictions("without the fault", cases, (*ruleCase).predictMeasured)
	for _, c := range cases {
		if c.variable.harmless != "" {
			lab.disturb(c, sickRole, c.variable.harmless, true)
		}
	}
	cases = lab.checkWhoActed("without the fault", cases, false)

	// A freeze holds the repairs back, so that reflex try finds the lasting faults.
	lasting := slices.DeleteFunc(slices.Clone(cases), func(c *ruleCase) bool { return !c.hasLastingFault() })
	for _, h := range lab.hosts { // a host hears only later of another's freeze
		h.command("freeze")
	}
	lab.provoke(lasting)
	lab.awaitPredictions("with the fault", lasting, (*ruleCase).predictFault)
	for _, h := range lab.hosts {
		h.command("thaw")
	}
	lab.provoke(slices.DeleteFunc(slices.Clone(cases), (*ruleCase).hasLastingFault))

	cases = lab.awaitEach("has not acted", cases, nil, func(c *ruleCase) error {
		if c.observe(); c.hasFault() && !c.acted[sickRole] {
			return errors.New("no effect on " + c.hosts[sickRole].Name)
		}
		return nil
	})
	lab.checkWhoActed("with the fault", cases, true)
}

// hasLastingFault reports whether a trial during a freeze can see the fault. A freeze holds back no notification, and after
// that a rule with once = true has nothing left to do.
func (c *ruleCase) hasLastingFault() bool {
	return c.variable.fault != "" && !c.firesOnEvents() && (!c.scope.once || c.action.op == "run")
}

// createTargets creates the units, links, disks, programs and apps of the cases, and waits for their processes.
func (lab ruleLab) createTargets(cases []*ruleCase) {
	var apps string
	scripts := map[*host]string{}
	for _, c := range cases {
		apps += c.appText()
		for role, h := range c.hosts {
			scripts[h] += c.expand(c.setupScript(role))
		}
	}
	for h, script := range scripts {
		if _, err := h.Run(lab.Context(), "bash", "-ec", symptomShell+subjectShell+script+"systemctl daemon-reload"); err != nil {
			lab.Fatal(err)
		}
	}
	if apps != "" {
		lab.apply("apps", apps)
	}

	for _, c := range cases {
		for name, kind := range map[string]targetKind{c.name + "-own": c.scope.target, c.name + "-aim": c.action.aim} {
			for role, h := range c.hosts {
				if kind == appTarget && role != bareRole || kind == unitTarget && role == sickRole || c.emptiesHost() && name == c.actedOn() {
					c.pids[subjectKey{h, name}] = awaitSubject(lab.T, subjectKey{h, name}, "")
				}
			}
		}
	}
}

func (c *ruleCase) setupScript(role int) string {
	script := "mkdir -m 1777 $D\n"
	if role == bareRole {
		return script
	}

	install := "enabled"
	if role == healthyRole {
		install = unusedUnitForms[c.number%len(unusedUnitForms)]
	}
	script += map[targetKind]string{unitTarget: install + " $N-own\n", linkTarget: "link $N\n", diskTarget: "small $D/disk\n"}[c.scope.target]
	if c.action.aim == unitTarget {
		script += install + " $N-aim\n"
	}
	if c.variable.probe != "" {
		script += "printf '#!/bin/sh\\n%s\\n' '" + c.variable.probe + "' >$D/probe; chmod 755 $D/probe\n"
	}
	return script + c.variable.setup + "\n"
}

// provoke causes the faults of the cases.
func (lab ruleLab) provoke(cases []*ruleCase) {
	for _, c := range cases {
		if c.variable.machineFault != nil {
			c.variable.machineFault(lab.clinic, c.hosts[sickRole])
		}
		for role := range c.hosts {
			if c.variable.fault != "" && c.getsFault(role) {
				lab.disturb(c, role, c.variable.fault, c.variable.process == processIsReplaced)
			}
		}
	}
}

// disturb runs a script of a case on one host. Except on the sick host, it may fail for lack of its target.
func (lab ruleLab) disturb(c *ruleCase, role int, script string, replacesProcess bool) {
	own := subjectKey{c.hosts[role], c.name + "-own"}
	err := runScript(own.host, c.expand("PID="+c.pids[own]+subjectShell+script))
	if err != nil && role == sickRole {
		lab.Errorf("%s: %v", c, err)
	}
	if err == nil && replacesProcess {
		c.pids[own] = awaitSubject(lab.T, own, c.pids[own])
	}
}

// observe records on which hosts the action has taken place by now.
func (c *ruleCase) observe() {
	for role, h := range c.hosts {
		c.acted[role] = c.acted[role] || c.action.isDone(c, h)
	}
}

// checkWhoActed waits until each host has had time to act. It returns the cases that have acted only where they should.
func (lab ruleLab) checkWhoActed(phase string, cases []*ruleCase, withFault bool) []*ruleCase {
	lab.awaitMark()
	return slices.DeleteFunc(slices.Clone(cases), func(c *ruleCase) bool {
		c.observe()
		want := [3]bool{sickRole: withFault && c.hasFault()}
		if c.acted != want {
			lab.fail(c, fmt.Errorf("%s, it has acted on the sick, the healthy and the bare host: %v, want %v", phase, c.acted, want))
		}
		return c.acted != want
	})
}

// awaitMark sets off the rule mark on each host, and waits for its action.
func (lab ruleLab) awaitMark() {
	mark := time.Now().String()
	for _, h := range lab.hosts {
		h.write("/srv/mark", mark, 0o644)
	}
	for _, h := range lab.hosts {
		waittest.Within(lab, symptomLimit, "the rule mark on "+h.Name, waittest.True(func() bool { return h.read("/srv/mark-seen") == mark }))
	}
}

// awaitRules waits until each host has the rules of the mesh.
func (lab ruleLab) awaitRules() {
	const names = `names() { ganglion reflex list "$@" -o json | grep -o '"name": "[^"]*"' | sort -u; }; `
	for _, h := range lab.hosts {
		h.await(func() error { return runScript(h, names+`test "$(names)" = "$(names --local)"`) })
	}
}

// prediction is what reflex try says about one rule on one host.
type prediction string

const (
	wouldAct      prediction = "would act"
	awaitsEvent   prediction = "would act at the next event"
	wouldNotAct   prediction = "would not act"
	isHealthy     prediction = "would not act, and knows the values"
	hasNotReplied prediction = "has not replied"
)

// predictHealthy allows values to be unknown, because some senses need longer than a trial takes.
func (c *ruleCase) predictHealthy() prediction {
	if c.firesOnEvents() {
		return awaitsEvent
	}
	return wouldNotAct
}

func (c *ruleCase) predictMeasured() prediction {
	if c.firesOnEvents() || !c.hasFault() {
		return c.predictHealthy()
	}
	return isHealthy
}

func (c *ruleCase) predictFault() prediction { return wouldAct }

// awaitPredictions repeats reflex try until it has predicted each case: as want says on the sick host, and no action on the others.
func (lab ruleLab) awaitPredictions(phase string, cases []*ruleCase, want func(*ruleCase) prediction) []*ruleCase {
	var trial api.Trial
	ask := func() error {
		out, err := lab.admin.try("ganglion", "reflex", "try", "-o", "json", "/root/rules.hcl")
		if trial = (api.Trial{}); err != nil {
			return err
		}
		return json.Unmarshal([]byte(out), &trial)
	}

	return lab.awaitEach("reflex try, "+phase, cases, ask, func(c *ruleCase) error {
		for role, h := range c.hosts {
			expected := wouldNotAct
			if role == sickRole {
				expected = want(c)
			}
			if got, targets := predictionIn(trial, h, c.name); got != expected && (got != isHealthy || expected != wouldNotAct) {
				return fmt.Errorf("%s %s, want: %s; %+v", h.Name, got, expected, targets)
			}
		}
		return nil
	})
}

func predictionIn(trial api.Trial, h *host, rule string) (prediction, []api.TargetTrial) {
	i := slices.IndexFunc(trial.Hosts, func(answer api.HostTrial) bool { return answer.Host == h.Name })
	if i < 0 {
		return hasNotReplied, nil
	}
	rules := trial.Hosts[i].Rules
	targets := rules[slices.IndexFunc(rules, func(r api.RuleTrial) bool { return r.Rule == rule })].Targets

	result := wouldNotAct
	for _, target := range targets {
		switch target.Verdict {
		case api.VerdictActs, api.VerdictFrozen:
			return wouldAct, targets
		case api.VerdictAwaitsEvent:
			return awaitsEvent, targets
		case api.VerdictWell:
			result = isHealthy
		}
	}
	return result, targets
}

// awaitEach waits until check has passed once for each case, and returns those for which it has. refresh may be nil, and
// else runs before each round of checks.
func (lab ruleLab) awaitEach(what string, cases []*ruleCase, refresh func() error, check func(*ruleCase) error) []*ruleCase {
	open := map[*ruleCase]error{}
	for _, c := range cases {
		open[c] = errors.New("it was not checked")
	}

	err := poll(func() error {
		if refresh != nil && len(open) > 0 {
			if err := refresh(); err != nil {
				return err
			}
		}
		for c := range open {
			if open[c] = check(c); open[c] == nil {
				delete(open, c)
			}
		}
		if len(open) > 0 {
			return fmt.Errorf("%d cases are open", len(open))
		}
		return nil
	})
	for c, why := range open {
		lab.fail(c, fmt.Errorf("%s: %w (%w)", what, why, err))
	}
	return slices.DeleteFunc(slices.Clone(cases), func(c *ruleCase) bool { return open[c] != nil })
}

func (lab ruleLab) fail(c *ruleCase, err error) {
	state, _ := c.hosts[sickRole].try("sh", "-c", "exec 2>&1; ganglion reflex show $0; ganglion reflex history $0 | tail -n 8", c.name)
	lab.Errorf("%s: %v\n%s", c, err, state)
}

// subject is a process of testdata/subject.py.
type subject struct {
	pid         string // as its host numbers it; empty if there is none
	isSignalled bool
}

// findSubject returns the process of an app or unit on a host, once it handles signals.
func findSubject(h *host, name string) subject {
	entries, _ := os.ReadDir(h.Path("/proc"))
	for _, entry := range entries {
		dir := "/proc/" + entry.Name()
		if !strings.HasPrefix(h.read(dir+"/cmdline"), "/usr/bin/python3\x00-IS\x00/opt/subject.py\x00"+name+"\x00") {
			continue
		}
		if state := h.read(dir + "/comm"); state == "ready\n" || state == "signalled\n" {
			return subject{entry.Name(), state == "signalled\n"}
		}
	}
	return subject{}
}

// awaitSubject waits until an app or unit has another process than the given one, and returns it.
func awaitSubject(t *testing.T, key subjectKey, oldPID string) (pid string) {
	t.Helper()
	waittest.Within(t, symptomLimit, "a new process of "+key.name+" on "+key.host.Name, waittest.True(func() bool {
		pid = findSubject(key.host, key.name).pid
		return pid != "" && pid != oldPID
	}))
	return pid
}

// read returns a file of the host, or nothing if it is missing.
func (h *host) read(path string) string {
	text, _ := os.ReadFile(h.Path(path))
	return string(text)
}
