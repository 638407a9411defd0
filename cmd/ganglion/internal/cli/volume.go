package cli

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/statustext"
)

func volumeCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "volume", Short: "Show the data of copies", Args: cobra.ArbitraryArgs, RunE: helpOrUnknown}
	cmd.AddCommand(listVolumesCommand(c))
	return cmd
}

func listVolumesCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list [APP]", Aliases: []string{"ls"}, Args: args(cobra.MaximumNArgs(1)),
		Short: "List the copies that have volumes: size, home, mirror and backup",
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var s selection
		if len(args) == 1 {
			var err error
			s, err = c.selectApps(cmd.Context(), "volume list", args[0])
			if err = s.checkWhole("volume list", args[0], err); err != nil {
				return err
			}
		}
		apps, _, err := c.mesh().StatusAfter(cmd.Context(), s.app, "")
		if err != nil {
			return err
		}
		if s.project != "" {
			apps = inProject(apps, s.project)
		}
		list := []topology.CopyData{}
		for _, st := range apps {
			list = append(list, st.Data...)
		}
		if f.json() {
			return c.printJSON(list)
		}
		printVolumes(c, list, time.Now())
		return nil
	}
	return cmd
}

func printVolumes(c *cli, list []topology.CopyData, now time.Time) {
	if len(list) == 0 {
		fmt.Fprintln(c.errs, "no copy has a volume")
		return
	}
	t := newTable("COPY", "HOME", "SIZE", "MIRROR", "BACKUP")
	for _, d := range list {
		size, mirror, backup := "-", "-", "-"
		if d.Bytes > 0 {
			size = topology.DataSize(d.Bytes)
		}
		if d.Mirror != nil {
			mirror = statustext.Mirror(*d.Mirror, now)
		}
		if d.Backup != nil {
			backup = statustext.Backup(*d.Backup, now)
		}
		t.row(d.Copy, d.Host, size, mirror, backup)
	}
	c.printTable(t)
}
