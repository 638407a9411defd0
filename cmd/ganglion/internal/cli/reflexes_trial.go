package cli

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// maxQuietTargets is how many targets of one host reflex try prints, if the condition holds for none of them.
const maxQuietTargets = 3

func reflexTryCommand(c *cli) *cobra.Command {
	var source sourceFlags
	cmd := &cobra.Command{
		Use: "try PATH…", Short: "Show what the reflexes in PATH would do now, on each host",
		Long: `Evaluates the reflexes in PATH once on each host, and prints their values and
whether they would act. No action is taken, and nothing is declared. The command of
a sense runs once, on the hosts that would allow it to the applied reflex.`,
		Args: source.requirePath,
	}
	source.addTo(cmd)
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		path, err := source.firstPath("reflex try", args)
		if err != nil {
			return err
		}
		source.Offline = true
		d, err := c.mesh().LoadWith(cmd.Context(), path, source.LoadOptions)
		if err != nil {
			return err
		}
		req := admit.TrialOf(d.Intents)
		if len(req.Rules) == 0 {
			return usagef("reflex try %s: it declares no reflex", path)
		}
		if err := admit.CheckRulesCanWork(d.Intents, intent.Intents{}); err != nil {
			return err
		}

		trial, err := c.mesh().TryReflexes(cmd.Context(), req)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(trial)
		}
		for _, rule := range req.Rules {
			printTrial(c, rule, trial)
		}
		if len(trial.Missing) > 0 {
			fmt.Fprintf(c.errs, "warning: no answer from %s\n", phrase.List(trial.Missing))
		}
		return nil
	}
	return cmd
}

// printTrial prints what one rule would do on each host.
func printTrial(c *cli, rule api.TrialRule, trial api.Trial) {
	name := admit.RuleName(rule.Reflex.Name, rule.App)
	fmt.Fprintln(c.out, c.colour(c.outIsTerminal, bold, name))
	hosts := 0
	for _, host := range trial.Hosts {
		if i := slices.IndexFunc(host.Rules, func(r api.RuleTrial) bool { return r.Rule == name }); i >= 0 {
			printHostTrial(c, rule, phrase.Printable(host.Host), host.Rules[i])
			hosts++
		}
	}
	if hosts == 0 && rule.App != "" {
		fmt.Fprintf(c.out, "  no host has a copy of %s\n", rule.App)
	}
}

func printHostTrial(c *cli, rule api.TrialRule, host string, tried api.RuleTrial) {
	if len(tried.Targets) == 0 {
		fmt.Fprintf(c.out, "  %s: nothing of %s is on this host\n", host, admit.ShowReflex(rule.Reflex, rule.App).Scope)
	}

	quiet, present := 0, false
	for _, t := range tried.Targets {
		if t.Verdict == api.VerdictWell || t.Verdict == api.VerdictAwaitsEvent {
			if quiet++; quiet > maxQuietTargets {
				continue
			}
		}
		subject := host
		if t.Target != "host" {
			subject += " " + t.Target
		}
		fmt.Fprintf(c.out, "  %s: %s\n", phrase.Printable(subject), phrase.Printable(verdictText(rule, t, tried.Unable != "")))
		if t.Verdict == api.VerdictNoTarget {
			continue
		}
		present = true
		for _, fact := range t.Facts {
			fmt.Fprintf(c.out, "    %s\n", factText(fact))
		}
	}

	if quiet > maxQuietTargets {
		fmt.Fprintf(c.out, "  %s: would not act on %d more targets\n", host, quiet-maxQuietTargets)
	}
	if present && tried.Unable != "" {
		fmt.Fprintf(c.out, "    %s\n", phrase.Printable(tried.Unable))
	}
}

func verdictText(rule api.TrialRule, t api.TargetTrial, unable bool) string {
	switch t.Verdict {
	case api.VerdictNoTarget:
		return "nothing to act on: " + t.Why
	case api.VerdictAwaitsEvent:
		return nextEventText(rule.Reflex, t.Action, unable)
	case api.VerdictUnknown:
		return "would not act: a value is not known"
	case api.VerdictWell:
		return "would not act: the condition does not hold"
	case api.VerdictObserves:
		return "would report " + t.Action + ", because it only observes"
	case api.VerdictUnable:
		if t.Why != "" {
			return "the condition holds, but the rule cannot act: " + t.Why
		}
		return "the condition holds, but the rule cannot act"
	case api.VerdictNotHere:
		return "would not act: " + t.Why
	case api.VerdictFrozen:
		return "would " + t.Action + " once the freeze ends"
	}
	return "would " + t.Action + " " + actionTimeText(rule.Reflex)
}

// nextEventText says what a rule would do at its next event.
func nextEventText(rule intent.Reflex, action string, unable bool) string {
	switch {
	case rule.Mode == intent.ModeObserve:
		return "would report " + action + " at the next event, because it only observes"
	case unable:
		return "the next event would fire the rule, but it cannot act"
	}
	return "would " + action + " at the next event"
}

// actionTimeText says when a rule whose condition holds would act.
func actionTimeText(rule intent.Reflex) string {
	switch {
	case rule.For > 0:
		return "after " + rule.For.String()
	case rule.ForChecks != "":
		return "once the condition has held in " + rule.ForChecks + " checks"
	}
	return "now"
}

// factText returns a variable and its value as one line.
func factText(fact api.ReflexFact) string {
	if !fact.Value.Known() {
		return phrase.Printable(fact.Var) + " is not known"
	}
	return phrase.Printable(fact.Var + " = " + fact.Value.String())
}
