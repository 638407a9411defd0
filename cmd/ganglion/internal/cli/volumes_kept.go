package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func printKeptVolumes(c *cli, list []topology.KeptData, now time.Time) {
	if len(list) == 0 {
		fmt.Fprintln(c.errs, "no data is kept")
		return
	}

	t := newTable("KEPT", "OF", "HOST", "SIZE", "WRITTEN", "RELATION", "UNTIL")
	for _, k := range list {
		owner, written, until := k.Copy.String(), "-", "-"
		if k.Mirror {
			owner += " (mirror)"
		}
		if !k.Written.IsZero() {
			written = state.Ago(now.Sub(k.Written))
		}
		if !k.Until.IsZero() {
			until = k.Until.Format(time.DateOnly)
		}
		t.addRow(k.ID, owner, k.Host, keptDataSizeText(k), written, orDash(string(k.Relation)), until)
	}
	c.printTable(t)
}

func keptDataSizeText(k topology.KeptData) string {
	return appDataSizeText(topology.AppData{Bytes: k.Bytes, More: k.More})
}

const restoreKeptDataLong = `Replaces the data of a copy with kept data, which ganglion volume list shows. That may
be of another app, such as one with an earlier name. The copy restarts on it, and its
present data is kept in turn. If anything fails before that, the copy keeps its data.`

func restoreKeptDataCommand(c *cli) *cobra.Command {
	var (
		host string
		yes  bool
		w    waitFlags
	)
	cmd := &cobra.Command{
		Use: "restore APP[/COPY] KEPT", Short: "Replace the data of a copy with kept data",
		Long: restoreKeptDataLong, Args: checkArgs(cobra.ExactArgs(2)),
	}

	cmd.Flags().StringVar(&host, "host", "", "start the copy on this host (default: the one that keeps the data, if it takes the copy)")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	w.addTo(cmd, "restore")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		id := strings.ToLower(args[1])
		if !state.IsValidRetainedDataID(id) {
			return usagef("volume restore: %.80q is not the id of kept data; ganglion volume list shows the ids", args[1])
		}
		t, err := c.findTarget(cmd.Context(), "volume restore", args[0])
		if err != nil {
			return err
		}
		return recoverCopy(cmd.Context(), c, t, api.RecoverRequest{Host: host, Kept: id}, restoreConsent{yes: yes}, w)
	}
	return cmd
}

func clearKeptDataCommand(c *cli) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "clear APP[/COPY] [KEPT]", Short: "Delete the kept data of an app for good, or one entry of it",
		Args: checkArgs(cobra.RangeArgs(1, 2)),
	}

	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := c.parseOrFindTarget(cmd.Context(), "volume clear", args[0])
		if err != nil {
			return err
		}

		list, err := c.mesh().Kept(cmd.Context())
		if err != nil {
			return err
		}
		list = slices.DeleteFunc(list, func(k topology.KeptData) bool {
			return k.Copy.App != t.String() && k.Copy.String() != t.String() || len(args) == 2 && !strings.EqualFold(k.ID, args[1])
		})
		if len(list) == 0 {
			return fmt.Errorf("volume clear %s: no host keeps such data (ganglion volume list)", t)
		}

		if !yes {
			printKeptVolumes(c, list, time.Now())
		}
		if err := c.confirm(yes, "volume clear "+t.String(), "Delete this data for good?"); err != nil {
			return err
		}

		for _, k := range list {
			if failed := c.mesh().DeleteKept(cmd.Context(), k.ID); failed != nil {
				err = errors.Join(err, failed)
			} else {
				fmt.Fprintf(c.out, "%s: deleted %s of %s on %s\n", k.ID, keptDataSizeText(k), k.Copy, k.Host)
			}
		}
		return err
	}
	return cmd
}
