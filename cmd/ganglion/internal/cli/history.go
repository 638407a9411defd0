package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

func historyCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "history APP", Short: "Show the versions of an app and their outcomes", Args: args(cobra.ExactArgs(1))}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		app, err := c.findApp(cmd.Context(), "history", args[0])
		if err != nil {
			return err
		}
		list, err := c.mesh().History(cmd.Context(), app)
		if err != nil {
			return err
		}
		if f.json() {
			return c.printJSON(list)
		}
		printHistory(c, list, f.wide())
		return nil
	}
	return cmd
}

func printHistory(c *cli, list []api.AppVersion, whole bool) {
	t := newTable("VERSION", "APPLIED", "OUTCOME", "BY", "WHY")
	t.whole = whole
	for _, v := range list {
		applied, why := "-", textfile.OneLine(v.Why)
		if v.Applied != nil {
			applied = v.Applied.Local().Format(time.DateTime)
		}
		if v.Back && why == "" {
			why = "by a rollback"
		}
		version := v.Version
		if v.Current {
			version += " *"
		}
		t.row(version, applied, v.Outcome, orDash(textfile.OneLine(v.By)), why)
	}
	c.printTable(t)
}

// rollbackCmd is one rollback command.
type rollbackCmd struct {
	cli     *cli
	req     api.RollbackRequest
	detach  bool
	timeout time.Duration
}

func rollbackCommand(c *cli) *cobra.Command {
	b := &rollbackCmd{cli: c}
	cmd := &cobra.Command{
		Use: "rollback APP", Short: "Take an app back to an earlier version",
		Long: `Takes an app back to the last version that was proved, or with --to to another
one of its history. These fields go back: run, ports, resources, checks, secrets and
the volumes with a path. count, place, update and the like stay as they were last applied.

A version that failed and was rolled back by the mesh is gone already: then nothing
is changed, unless --to names an earlier one.`,
		Args: args(cobra.ExactArgs(1)),
	}
	cmd.Flags().StringVar(&b.req.To, "to", "", "a version of ganglion history APP")
	cmd.Flags().BoolVar(&b.req.PartVolumes, "yes", false, "agree to a version that lacks a volume with files, or has it at another path")
	cmd.Flags().BoolVar(&b.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &b.timeout, "timeout", 2*time.Minute, "how long to wait without progress")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		app, err := c.findApp(cmd.Context(), "rollback", args[0])
		if err != nil {
			return err
		}
		return b.run(cmd.Context(), app)
	}
	return cmd
}

func (b *rollbackCmd) run(ctx context.Context, app string) error {
	change, err := b.cli.mesh().RollbackWith(ctx, app, b.req)
	if err != nil {
		return err
	}
	resp := change.Response
	version := resp.Versions[app]
	printWarnings(b.cli, resp.BackupWarnings...)
	switch {
	case resp.GivenUp != "":
		fmt.Fprintf(b.cli.out, "nothing to roll back: version %s of %s was given up already, for version %s: %s\n", resp.GivenUp, app, version, textfile.OneLine(resp.Why))
		if resp.Earlier != "" {
			fmt.Fprintf(b.cli.out, "an earlier version: ganglion rollback %s --to %s\n", app, resp.Earlier)
		}
		return nil
	case resp.From == "" || resp.From == version: // an agent of an earlier release; or it was on its way there
		fmt.Fprintf(b.cli.out, "%s goes back to version %s\n", app, version)
	default:
		fmt.Fprintf(b.cli.out, "%s goes back from version %s to version %s\n", app, resp.From, version)
		printChanges(b.cli, resp.Changes, b.cli.mesh().CompareSources(ctx, resp.Changes)...)
	}
	if b.detach {
		return nil
	}
	result, err := change.Wait(ctx, b.timeout)
	if err != nil {
		return fmt.Errorf("rollback %s: %w", app, err)
	}
	if waiting := b.cli.waitingLines(ctx, result.Apps); len(waiting) > 0 {
		fmt.Fprintln(b.cli.out, waiting[0])
		return nil
	}
	fmt.Fprintf(b.cli.out, "%s %s %s\n", app, version, statustext.Steady(result.Apps[0].Kind))
	return nil
}
