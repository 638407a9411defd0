package reflexer

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// consents decides which commands and systemd units the rules of this host may use. A rule with local_repair brings its own
// consent; the methods call that byRule. Other rules need one of the host's settings.
type consents struct {
	allowRun bool     // the setting allow_run
	units    []string // the setting reflex_units
	repairs  []string // the setting local_repairs
	source   hostconfig.ConfigSources
}

// CheckUnits validates reflex_units, the list of systemd units on which reflexes may act.
func CheckUnits(units []string) error {
	return hostconfig.WrapErrorWithKey("reflex_units", hostconfig.CheckUnits(units))
}

// CheckLocalRepairsSetting validates the setting local_repairs, the list of commands and systemd units that rules may use without asking
// the leader.
func CheckLocalRepairsSetting(commandsAndUnits []string) error {
	return hostconfig.WrapErrorWithKey("local_repairs", hostconfig.CheckRepairAllowlist(commandsAndUnits))
}

// checkRuleConsent returns why this host does not take a rule's own consent, or nil. key is the setting that would otherwise
// allow the action, and allowed reports whether it does. As with host blocks, a key in agent.hcl wins.
func (c consents) checkRuleConsent(key string, allowed bool) error {
	switch {
	case !c.source.Blocks:
		return errors.New("this host takes no local_repair: write allow_host_blocks = true into its /etc/ganglion/agent.hcl, and restart its agent")
	case slices.Contains(c.source.Own, "local_repairs"):
		key = "local_repairs"
	case allowed || !slices.Contains(c.source.Own, key):
		return nil
	}
	return fmt.Errorf("%s in this host's /etc/ganglion/agent.hcl refuses it: remove that key, and restart the agent", key)
}

// isLocalRepair reports whether an action needs no leader, because local_repair or local_repairs allows it.
func (c consents) isLocalRepair(a reflexes.StepAction, byRule bool) bool {
	if a.Do.Op == "run" {
		return c.listsCommand(a.Do) || byRule && c.checkRuleConsent("allow_run", c.allowRun) == nil
	}
	if a.On.Scope != reflexes.ScopeUnit {
		return false
	}
	return slices.Contains(c.repairs, a.On.Name) || byRule && c.checkRuleConsent("reflex_units", slices.Contains(c.units, a.On.Name)) == nil
}

// isRepairStep reports whether all mesh-wide actions of a step are local repairs.
func (c consents) isRepairStep(f reflexes.Firing) bool {
	actions := f.Rung.Actions(f.Target)
	for i, part := range f.Rung.Parts() {
		if part.Class() == reflexes.ClassB && !c.isLocalRepair(actions[i], f.LocalRepair) {
			return false
		}
	}
	return true
}

func (c consents) listsCommand(run intent.Action) bool {
	if len(c.repairs) == 0 {
		return false
	}
	command, err := run.Hook()
	return err == nil && hostconfig.IsCommandAllowed(c.repairs, command.Argv)
}

// checkAnyCommand returns why this host runs no command of a rule or its senses, or nil.
func (c consents) checkAnyCommand(byRule bool) error {
	switch {
	case c.allowRun:
		return nil
	case byRule:
		return c.checkRuleConsent("allow_run", false)
	}
	return errors.New("this host runs no commands of reflexes: allow_run is off; " + c.adviceFor("allow_run", "true"))
}

// checkCommand returns why this host may not run the command of a run action, or nil.
func (c consents) checkCommand(run intent.Action, byRule bool) error {
	if c.listsCommand(run) {
		return nil
	}
	return c.checkAnyCommand(byRule)
}

// checkUnit returns why a rule may not apply an action to a systemd unit, or nil. reflex_units allows only the unit that the
// rule is about, and not one that the action names.
func (c consents) checkUnit(do intent.Action, unit string, byRule bool) error {
	_, named := do.Unit()
	listed := slices.Contains(c.units, unit)
	switch {
	case slices.Contains(c.repairs, unit), listed && !named:
		return nil
	case byRule:
		return c.checkRuleConsent("reflex_units", listed)
	}

	key := "reflex_units"
	if named {
		key = "local_repairs"
	}
	example := strings.ReplaceAll(unit, "*", "NAME") // the settings take no patterns
	return fmt.Errorf("this host does not let reflexes %s %s: it is not in %s; %s", do.Op, unit, key, c.adviceFor(key, fmt.Sprintf("[%q]", example)))
}

// adviceFor says how to give a rule the consent that a setting of the host does not give.
func (c consents) adviceFor(key, value string) string {
	if c.checkRuleConsent(key, false) == nil {
		return "write local_repair = true into the reflex"
	}
	return c.source.ExplainHowToSet("*", key, value)
}

// isReadByRepair reports whether a rule with local_repair reads the named sense, which gives the sense its consent.
func isReadByRepair(assignments state.HostAssignments, sense string) bool {
	return slices.ContainsFunc(declaredReflexes(assignments), func(d declaredReflex) bool {
		return d.reflex.LocalRepair && slices.Contains(state.SensesOfRule(d.reflex), sense)
	})
}
