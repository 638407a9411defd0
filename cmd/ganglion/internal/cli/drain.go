package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const drainLong = `Moves everything off a host and places nothing on it, until ganglion undrain.

Copies that no other host takes are named first, with the reason: a static port that is
taken on every other host, per_host, place.require. On a terminal, drain asks whether to
stop them there; --yes agrees. They run again after ganglion undrain. In a script
without --yes, drain moves the other copies and exits with 1 if a copy has to stay.

Copies of apps with volumes stay with their data. --move-data takes both to other hosts.
After --timeout the command prints what is left and exits with 1; the drain goes on.`

// drainCmd holds the flags of one run of ganglion drain.
type drainCmd struct {
	cli      *cli
	host     string
	yes      bool
	moveData bool // --move-data: also move copies that have volumes, with their data
	detach   bool
	timeout  time.Duration
}

func drainCommand(c *cli) *cobra.Command {
	d := &drainCmd{cli: c}
	cmd := &cobra.Command{Use: "drain HOST", Short: "Move everything off a host and place nothing on it", Long: drainLong, Args: checkArgs(cobra.ExactArgs(1))}

	cmd.Flags().BoolVar(&d.yes, "yes", false, "do not ask: stop the copies that no other host takes")
	cmd.Flags().BoolVar(&d.moveData, "move-data", false, "move copies that stay with their data, and the data, to other hosts")
	cmd.Flags().BoolVar(&d.detach, "detach", false, "return when the change is committed")
	durationFlag(cmd, &d.timeout, "timeout", 10*time.Minute, "how long to wait until the host is empty")
	durationFlag(cmd, &d.timeout, "deadline", 10*time.Minute, "the same as --timeout")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		d.host = args[0]
		if err := checkName("drain", d.host); err != nil {
			return err
		}
		return d.run(cmd.Context())
	}
	return cmd
}

func (d *drainCmd) run(ctx context.Context) error {
	stops, needsConsent := copiesStoppedByDrain(ctx, d.cli, d.host)
	stays := printHostData(ctx, d.cli, d.host)
	if d.moveData {
		stops = slices.DeleteFunc(stops, func(s topology.Down) bool { return slices.Contains(stays, s.Copy.String()) })
		needsConsent = needsConsent && len(stops) > 0
	}

	when := ""
	if d.yes || d.cli.interactive {
		when = "while " + d.host + " is drained"
	}
	fmt.Fprint(d.cli.errs, stoppedCopiesText(stops, when))
	if len(stops) > 0 && d.cli.interactive {
		if err := d.cli.confirm(d.yes, "drain "+d.host, fmt.Sprintf("Drain host %s and stop these copies until ganglion undrain %s?", d.host, d.host)); err != nil {
			return err
		}
		d.yes = true
	}

	change, err := d.cli.mesh().Drain(ctx, d.host, api.DrainRequest{Stop: d.yes && needsConsent, MoveData: d.moveData})
	if err != nil {
		return err
	}
	if d.detach {
		fmt.Fprintf(d.cli.out, "%s: draining\n", d.host)
		return nil
	}

	result, err := change.Wait(ctx, d.timeout)
	if outcomeOf(err) == client.OutcomeNoPlace {
		return fmt.Errorf("drain %s: %w", d.host, err)
	} else if err != nil {
		return fmt.Errorf("drain %s: %w; it goes on, unless the host is taken back (ganglion undrain %[1]s)", d.host, err)
	}

	for _, st := range result.Apps {
		warnOfLaggingMirrors(d.cli, st, func(data topology.CopyData) bool { return data.Host == d.host })
	}
	fmt.Fprintf(d.cli.out, "%s: drained\n", d.host)
	return nil
}

func undrainCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "undrain HOST", Short: "End a drain, or a removal that is not complete", Args: checkArgs(cobra.ExactArgs(1))}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkName("undrain", args[0]); err != nil {
			return err
		}
		if err := c.mesh().Undrain(cmd.Context(), args[0]); err != nil {
			return err
		}
		fmt.Fprintf(c.out, "%s: takes copies again\n", args[0])
		return nil
	}
	return cmd
}
