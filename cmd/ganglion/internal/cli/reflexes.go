package cli

import (
	"context"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func reflexCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "reflex", Short: "Inspect, test and mute the rules that hosts run by themselves",
		Args: cobra.ArbitraryArgs,
		RunE: helpOrUnknown,
	}
	cmd.AddCommand(reflexListCommand(c), reflexShowCommand(c), reflexVarsCommand(c), reflexHistoryCommand(c), reflexTryCommand(c),
		reflexTestCommand(c), reflexMuteCommand(c), reflexUnmuteCommand(c), reflexResetCommand(c))
	return cmd
}

func reflexListCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List the declared reflexes",
		Long: `Lists the reflexes of the mesh, including those of apps. With --local it lists
the reflexes on this host and their state, and needs no leader.`,
		Args: checkArgs(cobra.NoArgs),
	}

	var local bool
	cmd.Flags().BoolVar(&local, "local", false, "only the reflexes on this host, with no leader")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if local {
			return listLocalReflexes(cmd.Context(), c, f)
		}

		list, err := c.mesh().Reflexes(cmd.Context())
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(list)
		}

		t := newTable("NAME", "APP", "MODE", "SCOPE", "WHEN", "ACT", "LIMIT", "STAGE")
		t.noTruncate = f.isWide()
		for _, r := range list {
			t.addRow(r.Name, orDash(r.App), r.Mode, r.Scope, truncateUnlessWide(r.When, 60, f.isWide()), truncateUnlessWide(textfile.OneLine(strings.Join(r.Act, ", ")),
				40, f.isWide()), orDash(r.Limit), truncateUnlessWide(orDash(textfile.OneLine(r.Stage)), 50, f.isWide()))
		}
		c.printTable(t)
		return nil
	}
	return cmd
}

func listLocalReflexes(ctx context.Context, c *cli, f *outputFormat) error {
	list, err := c.mesh().Local().Reflexes(ctx, "")
	if err != nil {
		return err
	}
	if f.isJSON() {
		return c.printJSON(list)
	}
	t := newTable("NAME", "APP", "MODE", "TARGET", "STATE", "CONDITION", "NEXT", "WHY")
	for _, r := range list {
		if len(r.Targets) == 0 {
			t.addRow(r.Name, orDash(r.App), r.Mode, "-", "-", "-", "-", orElse(textfile.OneLine(r.Error), "nothing of "+r.Scope+" is here"))
		}
		for _, x := range r.Targets {
			t.addRow(r.Name, orDash(r.App), r.Mode, orDash(x.Target), x.State, x.Truth, x.Next, truncateUnlessWide(textfile.OneLine(x.Why), 60, f.isWide()))
		}
	}
	c.printTable(t)
	return nil
}

func orElse(s, otherwise string) string {
	if s == "" {
		return otherwise
	}
	return s
}

// truncateUnlessWide shortens a table cell to at most the given number of characters, unless wide output was requested.
func truncateUnlessWide(s string, maxLen int, wide bool) string {
	if wide {
		return s
	}
	return clip.Runes(s, maxLen)
}

func reflexShowCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "show NAME", Short: "Show a reflex and its state for each target on this host",
		Long: `Shows the declaration, and for each target on this host the state of the
rule, the values that it reads and why it does not act. NAME is that of a reflex,
APP/NAME or PROJECT/NAME. No leader is needed.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name, err := c.expandReflexName(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		list, err := c.mesh().Local().Reflexes(cmd.Context(), name)
		if err != nil {
			return err
		}

		if f.isJSON() {
			return c.printJSON(list)
		}
		for i, r := range list {
			if i > 0 {
				fmt.Fprintln(c.out)
			}
			showReflex(c, r)
		}
		return nil
	}
	return cmd
}

func showReflex(c *cli, r api.LocalReflex) {
	d, consent, tries := r.Declared, "", ""
	if d.Tries != 0 {
		tries = fmt.Sprint(d.Tries)
	}
	if d.LocalRepair {
		consent = "local_repair"
	}
	fmt.Fprintln(c.out, c.colour(c.outIsTerminal, bold, admit.RuleName(r.Name, r.App)))
	for _, line := range [][2]string{
		{"when", d.When}, {"for", durationOrEmpty(d.For)}, {"for_checks", d.ForChecks}, {"every", durationOrEmpty(d.Every)},
		{"clear", d.Clear}, {"clear_for", durationOrEmpty(d.ClearFor)}, {"max_age", durationOrEmpty(d.MaxAge)},
		{"act", textfile.OneLine(strings.Join(r.Act, ", "))}, {"cooldown", durationOrEmpty(d.Cooldown)},
		{"tries", tries}, {"limit", r.Limit}, {"scope", r.Scope}, {"mode", r.Mode}, {"consent", consent},
		{"stage", phrase.Printable(r.Stage)}, {"error", phrase.Printable(r.Error)},
	} {
		if line[1] != "" {
			fmt.Fprintf(c.out, "  %-10s  %s\n", line[0], line[1])
		}
	}

	for _, x := range r.Targets {
		fmt.Fprintf(c.out, "  %s: %s for %s; the condition is %s", x.Target, x.State, millisText(x.ForMS), x.Truth)
		if x.Why != "" {
			fmt.Fprintf(c.out, "; %s", phrase.Printable(x.Why))
		}
		if x.RetryMS > 0 {
			fmt.Fprintf(c.out, "; tried again in %s", millisText(x.RetryMS))
		}
		fmt.Fprintln(c.out)
		for _, line := range x.Holds {
			fmt.Fprintf(c.out, "    %s\n", line)
		}
		for _, v := range x.Facts {
			line := factText(v)
			if v.Value.Known() {
				line += ", " + millisText(v.AgeMS) + " ago"
			}
			fmt.Fprintf(c.out, "    %s\n", line)
		}
	}
	if len(r.Targets) == 0 && r.Error == "" {
		fmt.Fprintf(c.out, "  nothing of %s is on this host\n", r.Scope)
	}
}

func durationOrEmpty(d intent.Duration) string {
	if d == 0 {
		return ""
	}
	return d.String()
}

func millisText(ms int64) string { return (time.Duration(ms) * time.Millisecond).String() }

func reflexVarsCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "vars [PATTERN]", Short: "List the variables of conditions, with their values on this host now",
		Long: `Lists the variables that conditions can read, with their values on this host.
PATTERN is a name in which * matches anything: host.memory.*. No leader is needed.
Variables that no rule reads are measured on demand, which takes a second.`,
		Args: checkArgs(cobra.MaximumNArgs(1)),
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		pattern := "*"
		if len(args) == 1 {
			pattern = args[0]
		}
		if _, err := path.Match(pattern, ""); err != nil {
			return usagef("reflex vars %s: want a name in which * stands for anything", pattern)
		}

		var shown []api.ReflexVar
		list, err := c.mesh().Local().ReflexVars(cmd.Context())
		if err != nil {
			return err
		}
		for _, v := range list {
			if ok, _ := path.Match(pattern, v.Name); ok {
				shown = append(shown, v)
			}
		}
		if len(shown) == 0 {
			return fmt.Errorf("reflex vars %s: no variable has such a name; see ganglion reflex vars", pattern)
		}

		if f.isJSON() {
			return c.printJSON(shown)
		}
		printRuleVariables(c, shown, f.isWide())
		return nil
	}
	return cmd
}

func printRuleVariables(c *cli, list []api.ReflexVar, wide bool) {
	head := []string{"VARIABLE", "TYPE", "KIND", "TARGET", "VALUE", "AGE"}
	if wide {
		head = append(head, "FROM", "MEANING")
	}
	t := newTable(head...)
	t.noTruncate = wide

	for _, v := range list {
		values := v.Values
		if len(values) == 0 {
			values = []api.ReflexFact{{Target: v.Scope + ":-", AgeMS: -1}}
		}
		for _, x := range values {
			value, age := "-", "-"
			if x.AgeMS >= 0 {
				value, age = x.Value.String(), millisText(x.AgeMS)
			}
			row := []string{v.Name, v.Type, v.Kind, x.Target, value, age}
			if wide {
				row = append(row, v.Source, v.Doc)
			}
			t.addRow(row...)
		}
	}
	c.printTable(t)
}

func reflexHistoryCommand(c *cli) *cobra.Command {
	var follow bool
	var since moment
	cmd := &cobra.Command{
		Use: "history [NAME]", Short: "Show the taken and suppressed actions of reflexes",
		Long: `Prints the events of a reflex, or of all, from the recorders of the hosts:
actions and their outcomes, actions that a rule in observe mode would have taken,
suppressed actions with their reasons, and incidents that have ended.`,
		Args: checkArgs(cobra.MaximumNArgs(1)),
	}

	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing new events")
	cmd.Flags().Var(&since, "since", sinceHelp+" (default: everything, with -f nothing)")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		filter, app := "reflex.>", ""
		if len(args) == 1 {
			name, err := c.expandReflexName(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			name, app = admit.SplitRule(name)
			if err := checkName("reflex history", name); err != nil {
				return err
			}
			filter = "reflex." + name + ".>"
		}
		if _, err := subjects.CompileFilter(filter); err != nil {
			return usagef("reflex history: %w", err)
		}

		query, err := eventQuery(follow, since, []string{filter})
		if err != nil {
			return err
		}
		if app != "" {
			query.Apps = []string{app}
		}
		return streamEvents(cmd.Context(), c, query, f)
	}
	return cmd
}

// deleteDeclaration deletes a named object other than an app, such as a backup target. It asks for confirmation first. The
// callback makes the API request.
func deleteDeclaration(ctx context.Context, c *cli, kind string, remove func(context.Context, string) error, name string, yes bool) error {
	name, err := parseNameInProject("delete "+kind, name)
	if err != nil {
		return err
	}
	if err := c.confirm(yes, "delete "+kind+"/"+name, fmt.Sprintf("Remove the %s %s from all hosts?", kind, name)); err != nil {
		return err
	}
	if err := remove(ctx, name); err != nil {
		return err
	}
	fmt.Fprintf(c.out, "%s/%s: deleted\n", kind, name)
	return nil
}
