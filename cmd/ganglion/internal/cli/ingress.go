package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// appRoute is one row of the output of ganglion routes.
type appRoute struct {
	App string `json:"app"`
	topology.RouteStatus
}

func routesCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "routes", Short: "List the URLs of apps, with their certificates", Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		apps, _, err := c.mesh().Stale().Apps(cmd.Context(), "")
		if err != nil {
			return err
		}

		list := []appRoute{}
		for _, st := range apps {
			for _, r := range st.Routes {
				list = append(list, appRoute{st.App, r})
			}
		}
		slices.SortFunc(list, func(a, b appRoute) int { return a.Compare(b.Route) })
		switch {
		case f.isJSON():
			return c.printJSON(list)
		case len(list) == 0:
			fmt.Fprintln(c.errs, `No app has a route; add route "app.example.com" {} to one.`)
			return nil
		}

		t := newTable("URL", "APP", "PORT", "TLS", "UNTIL", "WHY")
		t.noTruncate = f.isWide()
		for _, r := range list {
			t.addRow(r.URL, r.App, r.Port, r.TLS, orDash(certificateExpiry(r.RouteStatus)), textfile.OneLine(r.Why))
		}
		c.printTable(t)
		return nil
	}
	return cmd
}

// certificateExpiry returns the date on which a route's certificate expires, or "" if it has none.
func certificateExpiry(r topology.RouteStatus) string {
	if r.Until == 0 {
		return ""
	}
	return time.Unix(r.Until, 0).UTC().Format(time.DateOnly)
}

// printRoutes prints the routes of an app in the output of ganglion status.
func printRoutes(out io.Writer, st topology.AppStatus) {
	for _, r := range st.Routes {
		line := fmt.Sprintf("Route: %s to port %s", r.URL, r.Port)
		if r.Redirect != "" {
			line = fmt.Sprintf("Route: %s redirects to %s", r.URL, r.Redirect)
		}
		if r.Clients != "" {
			line += ", only for " + string(r.Clients)
		}
		if r.Until != 0 {
			line += "; certificate until " + certificateExpiry(r)
		} else if r.TLS != intent.TLSOff {
			line += "; no certificate yet"
		}
		if r.Why != "" {
			line += ": " + textfile.OneLine(r.Why)
		}
		fmt.Fprintln(out, line)
	}
}

// printURLs prints the URLs at which ready apps answer. For a route that cannot answer yet it prints the cause. fault is
// the reason why no ingress runs, or nil.
func printURLs(c *cli, apps []topology.AppStatus, fault error) {
	for _, st := range apps {
		for _, r := range st.Routes {
			switch {
			case fault != nil:
				fmt.Fprintf(c.out, "%s does not answer at %s yet: %s\n", st.App, r.URL, textfile.OneLine(fault.Error()))
			case r.TLS != intent.TLSOff && r.Until == 0:
				fmt.Fprintf(c.out, "%s has no certificate for %s yet: %s\n", st.App, r.URL, textfile.OneLine(r.Why))
			case st.Ready > 0 && st.Failing == nil:
				fmt.Fprintf(c.out, "%s answers at %s\n", st.App, r.URL)
			}
		}
	}
}

func deleteIngress(ctx context.Context, c *cli, name string, yes bool) error {
	if name != intent.IngressName {
		return usagef("delete ingress %q: a mesh has one ingress; write %s", name, state.IngressKey)
	}
	if err := c.confirm(yes, "delete "+state.IngressKey, "Take the ingress back to its defaults, without its address? Routes stay."); err != nil {
		return err
	}
	if err := c.mesh().DeleteIngress(ctx); err != nil {
		return err
	}
	fmt.Fprintln(c.out, state.IngressKey+": deleted")
	return nil
}
