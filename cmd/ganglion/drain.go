package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

const drainLong = `Moves everything off a host and places nothing on it, until ganglion undrain.

Copies that no other host takes are named first, with the reason: a static port that is
taken on every other host, per_host, place.require. On a terminal, drain asks whether to
stop them there; --yes agrees. They run again after ganglion undrain. In a script
without --yes, drain moves the other copies and exits with 1 if a copy has to stay.

Copies of apps with volumes stay with their data. --move-data takes both to other hosts.`

// drainCmd is one drain command.
type drainCmd struct {
	cli     *cli
	host    string
	yes     bool
	data    bool // take the data of copies that stay with it to other hosts
	stop    bool // users agreed to have copies stopped that no other host takes
	detach  bool
	timeout time.Duration
}

func drainCommand(c *cli) *cobra.Command {
	d := &drainCmd{cli: c}
	cmd := &cobra.Command{Use: "drain HOST", Short: "Move everything off a host and place nothing on it", Long: drainLong, Args: args(cobra.ExactArgs(1))}
	cmd.Flags().BoolVar(&d.yes, "yes", false, "do not ask: stop the copies that no other host takes")
	cmd.Flags().BoolVar(&d.data, "move-data", false, "move copies that stay with their data, and the data, to other hosts")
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
	stops, asked := drainStops(ctx, d.cli, d.host)
	stays := printHostData(ctx, d.cli, d.host)
	if d.data {
		stops = slices.DeleteFunc(stops, func(s topology.Down) bool { return slices.Contains(stays, s.Copy.String()) })
		asked = asked && len(stops) > 0
	}
	when := ""
	if d.yes || d.cli.asks {
		when = "while " + d.host + " is drained"
	}
	fmt.Fprint(d.cli.errs, stopsText(stops, when))
	if len(stops) > 0 && d.cli.asks {
		if err := d.cli.confirm(d.yes, "drain "+d.host, fmt.Sprintf("Drain host %s and stop these copies until ganglion undrain %s?", d.host, d.host)); err != nil {
			return err
		}
		d.yes = true
	}
	var req any // agents of earlier releases know no body
	if d.stop = d.yes && asked; d.stop || d.data {
		req = api.DrainRequest{Stop: d.stop, MoveData: d.data}
	}
	if err := d.cli.post(ctx, "/v1/hosts/"+d.host+"/drain", req, nil); err != nil {
		return err
	}
	if d.detach {
		fmt.Fprintf(d.cli.out, "%s: draining\n", d.host)
		return nil
	}
	if err := d.awaitDrained(ctx); err != nil {
		return fmt.Errorf("drain %s: %w", d.host, err)
	}
	fmt.Fprintf(d.cli.out, "%s: drained\n", d.host)
	return nil
}

// awaitDrained follows the status of all apps, since it is their moves that
// empty the host, and looks at the host after each.
func (d *drainCmd) awaitDrained(ctx context.Context) error {
	client, err := d.cli.dial()
	if err != nil {
		return err
	}
	defer client.CloseIdle()
	w := &watch{client: client, retryLimit: readRetryLimit, renews: d.data}
	stays := false
	err = d.cli.await(ctx, w, d.timeout, func(list []topology.AppStatus) verdict {
		var hosts []api.Host
		if err := client.Get(ctx, "/v1/hosts", nil, &hosts); err != nil {
			return verdict{wait: err.Error()}
		}
		for _, h := range hosts {
			if h.Name == d.host {
				v := drainVerdict(h, list, d.stop)
				stays = v.shortfall != nil
				return v
			}
		}
		return verdict{fail: fmt.Errorf("host %s is not in the mesh any more", d.host)}
	})
	if err != nil && !stays {
		return fmt.Errorf("%w; it goes on, unless the host is taken back (ganglion undrain %s)", err, d.host)
	}
	return err
}

// drainVerdict judges how far a host is emptied. Unless mayStop is set, copies that no
// other host takes end the wait once nothing else is left to move.
func drainVerdict(h api.Host, list []topology.AppStatus, mayStop bool) verdict {
	switch h.Drain {
	case topology.DrainDrained:
		return verdict{done: true}
	case topology.DrainDraining:
	default:
		return verdict{fail: fmt.Errorf("the drain was ended by somebody else (ganglion undrain)")}
	}
	var stay []string
	first, moving := "", false
	data := map[string]topology.CopyData{}
	for _, st := range list {
		for _, d := range st.Data {
			data[d.Copy] = d
		}
		for _, cp := range st.Copies {
			if cp.Host != h.Name {
				continue
			}
			line := copyLine(cp)
			if d := data[cp.ID]; d.Moving != nil {
				line = movingLine(d)
			}
			if cp.Stays != "" {
				line = cp.ID + " stays: " + oneLine(cp.Stays)
				stay = append(stay, line)
			} else if st.Kind != intent.KindPerHost {
				moving = true
			}
			if first == "" || cp.Stays == "" {
				first = line
			}
		}
	}
	if len(stay) > 0 && !moving && !mayStop {
		return verdict{done: true, shortfall: fmt.Errorf("%s. Nothing else is left to move. To stop it there: ganglion drain %s --yes; to take the host back: ganglion undrain %s", strings.Join(stay, "; "), h.Name, h.Name)}
	}
	wait := fmt.Sprintf("%d copies are still on it", h.Copies)
	if first != "" {
		wait += ": " + first
	}
	return verdict{wait: wait, mark: wait}
}

func undrainCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "undrain HOST", Short: "Allow copies on a drained host again", Args: args(cobra.ExactArgs(1))}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkName("undrain", args[0]); err != nil {
			return err
		}
		if err := c.post(cmd.Context(), "/v1/hosts/"+args[0]+"/undrain", nil, nil); err != nil {
			return err
		}
		fmt.Fprintf(c.out, "%s: takes copies again\n", args[0])
		return nil
	}
	return cmd
}
