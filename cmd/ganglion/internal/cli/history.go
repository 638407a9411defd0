package cli

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func historyCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "history APP", Short: "Show the last 10 versions of an app and their outcomes", Args: checkArgs(cobra.ExactArgs(1))}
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
