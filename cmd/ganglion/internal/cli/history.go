package cli

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func historyCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "history APP | PROJECT", Short: "Show the last 10 versions of an app, or the last 100 releases of a project", Args: checkArgs(cobra.ExactArgs(1)),
	}
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := c.selectApps(cmd.Context(), "history", args[0])
		if err = s.requireWholeApp("history", args[0], err); err != nil {
			return err
		}
		if s.project != "" {
			return showReleases(cmd.Context(), c, s.project, f)
		}
		list, err := c.mesh().History(cmd.Context(), s.app)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(list)
		}
		printHistory(c, list, f.isWide())
		return nil
	}
	return cmd
}

func printHistory(c *cli, list []api.AppVersion, whole bool) {
	t := newTable("VERSION", "APPLIED", "OUTCOME", "BY", "WHY")
	t.noTruncate = whole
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
		t.addRow(version, applied, v.Outcome, orDash(textfile.OneLine(v.By)), why)
	}
	c.printTable(t)
}
