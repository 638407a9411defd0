package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

func volumeCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "volume", Short: "Show the data of copies, and restore or delete kept data", Args: cobra.ArbitraryArgs, RunE: helpOrUnknown}
	cmd.AddCommand(listVolumesCommand(c), restoreKeptDataCommand(c), clearKeptDataCommand(c))
	return cmd
}

func listVolumesCommand(c *cli) *cobra.Command {
	var onlyKept bool
	cmd := &cobra.Command{
		Use: "list [APP]", Aliases: []string{"ls"}, Args: checkArgs(cobra.MaximumNArgs(1)),
		Short: "List volumes with their mirrors and backups, and kept data",
	}

	cmd.Flags().BoolVar(&onlyKept, "kept", false, "list only the kept data; JSON has it only with this flag")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := strings.Join(args, "")
		apps, err := statusOfSelection(cmd.Context(), c, name)
		kept := []topology.KeptData{}
		if (onlyKept || !f.isJSON()) && (err == nil || isCode(err, api.CodeNotFound)) {
			all, keptErr := c.mesh().Kept(cmd.Context())
			for _, k := range all {
				if name == "" || k.Copy.App == name || slices.ContainsFunc(apps, func(st topology.AppStatus) bool { return st.App == k.Copy.App }) {
					// Clear any "app not found" error, because hosts retain the data of deleted apps for a while.
					kept, err = append(kept, k), nil
				}
			}
			if onlyKept {
				err = cmp.Or(err, keptErr)
			} else if keptErr != nil {
				printWarnings(c, "list kept data: "+keptErr.Error())
			}
		}

		list := []topology.CopyData{}
		for _, st := range apps {
			list = append(list, st.Data...)
		}

		switch {
		case err != nil:
			return err
		case f.isJSON() && onlyKept:
			return c.printJSON(kept)
		case f.isJSON():
			return c.printJSON(list)
		case !onlyKept:
			if printVolumes(c, list, time.Now()); len(kept) == 0 {
				return nil
			}
			fmt.Fprintln(c.out)
		}
		printKeptVolumes(c, kept, time.Now())
		return nil
	}
	return cmd
}

// statusOfSelection returns the status of the app or project with that name, or of all apps for "". An app comes
// with those whose volumes it mounts.
func statusOfSelection(ctx context.Context, c *cli, name string) (apps []topology.AppStatus, err error) {
	var s appSelection
	if name != "" {
		s, err = c.selectApps(ctx, "volume list", name)
		if err = s.requireWholeApp("volume list", name, err); err != nil {
			return nil, err
		}
	}
	if apps, _, err = c.mesh().StatusAfter(ctx, s.app, ""); s.project != "" {
		apps = appsInProject(apps, s.project)
	}
	if err != nil {
		return apps, err
	}

	for _, lender := range c.findVolumeUser(ctx, s.target).lenders {
		st, err := c.mesh().Status(ctx, lender.Name)
		if err != nil {
			return apps, err
		}
		apps = append(apps, st)
	}
	return apps, nil
}

func printVolumes(c *cli, list []topology.CopyData, now time.Time) {
	if len(list) == 0 {
		fmt.Fprintln(c.errs, "no copy has a volume")
		return
	}

	t := newTable("COPY", "HOME", "SIZE", "MIRROR", "BACKUP", "PROVED")
	for _, d := range list {
		size, mirror, backup, proved := "-", "-", "-", "-"
		if d.Bytes > 0 {
			size = bytesize.Decimal(d.Bytes)
		}
		if d.Mirror != nil {
			mirror = statustext.Mirror(*d.Mirror, now)
		}
		if d.Backup != nil {
			backup, proved = statustext.Backup(*d.Backup, now), statustext.DescribeProof(d.Backup.Proof, now)
		}
		t.addRow(d.Copy, d.Host, size, mirror, backup, proved)
	}
	c.printTable(t)
}
