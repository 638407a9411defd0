package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

func servicesCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "services [APP]", Short: "List the service addresses on this host, with the copies behind them", Args: args(cobra.MaximumNArgs(1)),
		Long: `Lists the fixed address of each app as this host has it now, and the copies that
get its new connections. It needs no leader.`,
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 {
			if err := checkName("services", args[0]); err != nil {
				return err
			}
		}
		have, err := c.mesh().Local().Services(cmd.Context())
		if err != nil {
			return err
		}
		if len(args) == 1 {
			service, ok := have.Service(args[0])
			if !ok {
				return api.Errorf(api.CodeNotFound, "find service %s on host %s: no such app is declared, or it has no port (ganglion status)", args[0], have.Host)
			}
			have.Services = append(have.Services[:0], service)
		}
		if f.json() {
			return c.printJSON(have)
		}
		if len(have.Services) > 0 {
			c.printTable(servicesTable(have, f.wide()))
		}
		for _, line := range servicesNotes(have) {
			fmt.Fprintln(c.errs, c.colour(c.errTerm, dim, textfile.OneLine(line)))
		}
		return nil
	}
	return cmd
}

// shownBackends is how many copies of a port a narrow table names.
const shownBackends = 4

func servicesTable(have api.Services, wide bool) *table {
	t := newTable("APP", "PORT", "PROTOCOL", "ADDRESS", "COPIES")
	t.whole = wide
	for _, s := range have.Services {
		for _, p := range s.Ports {
			if p.Former && !wide {
				continue
			}
			var backends []string
			for _, b := range p.Backends {
				backends = append(backends, b.Addr.String())
			}
			if more := len(backends) - shownBackends; more > 0 && !wide {
				backends = append(backends[:shownBackends], fmt.Sprintf("and %d more", more))
			}
			t.row(s.App, p.Name, cmp.Or(p.Protocol, intent.ProtocolTCP), hostPort(s.Addr.String(), p.Number), orDash(strings.Join(backends, " ")))
		}
	}
	return t
}

// servicesNotes says how the addresses and their names work on a host.
func servicesNotes(have api.Services) (notes []string) {
	if !have.Current {
		notes = append(notes, "No leader has sent the names table since this agent started; this is the stored one.")
	}
	switch {
	case have.Mode == api.ServicesOff:
		return append(notes, `These addresses do not work on `+have.Host+`, which has services = "off".`)
	case len(have.Services) == 0:
		return append(notes, "No app has a service address. Each app with a port gets one. In an upgraded mesh that begins with the first ${app.NAME.PORT}, or a day after the last voter's upgrade.")
	case have.Mode == api.ServicesForward:
		return append(notes, "These addresses and their names do not work on "+have.Host+", because "+have.Why+". References lead to a forwarder on loopback.")
	case slices.Contains(have.Names, api.NamesResolved):
		return append(notes, "Names such as APP."+have.Zone+" are in /etc/hosts, and systemd-resolved answers for the whole zone.")
	case slices.Contains(have.Names, api.NamesHosts):
		return append(notes, "Names such as APP."+have.Zone+" are in /etc/hosts. For SRV and copies.APP, see /usr/share/doc/ganglion/services.md.")
	}
	return append(notes, "The addresses have no names on "+have.Host+".")
}

// serviceLine describes the service address of an app, in the family of its copies' hosts.
func serviceLine(st topology.AppStatus) string {
	addr := st.Service.Addr
	if slices.ContainsFunc(st.Copies, func(cp topology.CopyStatus) bool { return strings.Contains(cp.Addr, ":") }) {
		addr = st.Service.Addr6
	}
	return fmt.Sprintf("Service address: %s (%s)  %s", addr, st.Service.Name, portText(st.Service.Ports))
}

// printNotes prints sentences about apps beside a command's result.
func printNotes(c *cli, notes []string) {
	for _, note := range notes {
		fmt.Fprintln(c.errs, c.colour(c.errTerm, dim, "Note: "+textfile.OneLine(note)))
	}
}
