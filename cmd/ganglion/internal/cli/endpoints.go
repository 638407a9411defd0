package cli

import (
	"context"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func endpointsCommand(c *cli) *cobra.Command {
	var follow bool
	cmd := &cobra.Command{
		Use: "endpoints APP [-f]", Short: "List the addresses of ready copies, and test them", Args: checkArgs(cobra.ExactArgs(1)),
		Long: `Lists the address and the ports of each ready copy. Another host connects to each
TCP port once, and the column ANSWERS gives the result. With -f no port is tried.`,
	}
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing each change")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		app, err := c.findApp(cmd.Context(), "endpoints", args[0])
		if err != nil {
			return err
		}
		if follow {
			return followEndpoints(cmd.Context(), c, app, f)
		}

		list, err := c.mesh().Endpoints(cmd.Context(), app, true)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(list)
		}
		printEndpoints(c, list)
		return nil
	}
	return cmd
}

func printEndpoints(c *cli, list []api.Endpoint) {
	t := newTable("COPY", "HOST", "PORT", "ENDPOINT")
	published := slices.ContainsFunc(list, func(e api.Endpoint) bool { return len(e.Published) > 0 })
	if published {
		t.head = append(t.head, "PUBLISHED")
	}
	tried := slices.ContainsFunc(list, func(e api.Endpoint) bool { return e.Reach != nil })
	if tried {
		t.head, t.noTruncate = append(t.head, "ANSWERS", "WHY"), true // do not truncate the WHY column, which may hold a command to run
	}

	for _, e := range list {
		for _, name := range slices.Sorted(maps.Keys(e.Ports)) {
			cells := []string{e.Copy, e.Host, name, hostPort(e.Addr, e.Ports[name])}
			if published {
				cells = append(cells, orDash(e.Published[name]))
			}
			if tried {
				cells = append(cells, reachableText(e.Reach[name]), textfile.OneLine(e.Reach[name].Why))
			}
			t.addRow(cells...)
		}
		if len(e.Ports) == 0 {
			t.addRow(e.Copy, e.Host, "-", orDash(e.Addr))
		}
	}
	c.printTable(t)
}

// reachableText returns "yes", "no" or "-" (unknown) for whether other hosts can connect to a port.
func reachableText(r api.PortReach) string {
	switch r.Outcome {
	case api.ReachOpen:
		return "yes"
	case api.ReachUnknown, "":
		return "-"
	}
	return "no"
}

// followEndpoints prints the endpoints of an app, and prints them again whenever they change.
func followEndpoints(ctx context.Context, c *cli, app string, f *outputFormat) error {
	seen := changeTracker{}
	for _, err := range c.mesh().Watch(ctx, app) {
		var list []api.Endpoint
		if err == nil {
			list, err = c.mesh().Endpoints(ctx, app, false)
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && !client.Transient(err):
			return err
		case err != nil:
			continue
		}

		if !seen.recordIfChanged(app, list) {
			continue
		}
		if f.isJSON() {
			if err := c.printJSONLine(list); err != nil {
				return err
			}
			continue
		}
		printEndpoints(c, list)
	}
	return nil
}
