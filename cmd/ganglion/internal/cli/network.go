package cli

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func servicesCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "services [APP]", Short: "List the service addresses, with their copies", Args: checkArgs(cobra.MaximumNArgs(1)),
		Long: `Lists the fixed address of each app as this host has it now, and the copies that
get its new connections. It needs no leader.`,
	}

	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 {
			var err error
			if args[0], err = c.findApp(cmd.Context(), "services", args[0]); err != nil {
				return err
			}
		}

		services, err := c.mesh().Local().Services(cmd.Context())
		if err != nil {
			return err
		}
		if len(args) == 1 {
			services.Services = slices.DeleteFunc(services.Services, func(s api.Service) bool {
				key, _ := state.ParsePeerService(s.App)
				return key.App != args[0]
			})
			if len(services.Services) == 0 {
				return api.Errorf(api.CodeNotFound, "find service %s on host %s: no such app is declared, or it has no port (ganglion status)", args[0], services.Host)
			}
		}

		if f.isJSON() {
			return c.printJSON(services)
		}
		if len(services.Services) > 0 {
			c.printTable(servicesTable(services, f.isWide()))
		}
		for _, line := range servicesNotes(services) {
			fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, dim, textfile.OneLine(line)))
		}
		return nil
	}
	return cmd
}

// maxShownBackends is how many backends of a port the services table lists without -o wide.
const maxShownBackends = 4

func servicesTable(services api.Services, wide bool) *table {
	published := slices.ContainsFunc(services.Services, func(s api.Service) bool {
		return slices.ContainsFunc(s.Ports, func(p api.ServicePort) bool { return p.Publish.IsValid() })
	})
	joined := slices.ContainsFunc(services.Services, func(s api.Service) bool { return serviceNetworksText(s) != intent.DefaultNetwork })

	cells := func(all ...string) []string {
		if !joined {
			all = slices.Delete(all, 5, 6)
		}
		if !published {
			return slices.Delete(all, 4, 5)
		}
		return all
	}

	t := newTable(cells("APP", "PORT", "PROTOCOL", "ADDRESS", "PUBLISHED", "NETWORKS", "COPIES")...)
	t.noTruncate = wide
	for _, s := range services.Services {
		if key, ok := state.ParsePeerService(s.App); ok {
			s.App = key.String()
		}
		declared, unready := false, ""
		if s.Unready {
			unready = " (not ready)"
		}
		for _, p := range s.Ports {
			if declared = declared || !p.Former; p.Former && !wide {
				continue
			}
			at := "-"
			if p.Publish.IsValid() {
				at = portRangeText(p.Publish, p.Count)
			}
			t.addRow(cells(s.App, p.Name, cmp.Or(p.Protocol, intent.ProtocolTCP), hostPort(s.Addr.String(), p.Number),
				at, serviceNetworksText(s), backendText(p.Backends, wide)+unready)...)
		}
		if len(s.Others) > 0 && (wide || !declared) || len(s.Ports) == 0 {
			t.addRow(cells(s.App, "any", intent.ProtocolBoth, s.Addr.String(), "-", serviceNetworksText(s), backendText(s.Others, wide)+unready)...)
		}
	}
	return t
}

// serviceNetworksText lists the networks of a service.
func serviceNetworksText(s api.Service) string {
	var list []string
	for _, id := range s.Networks {
		list = append(list, networkText(id.Name, intent.Network{External: id.External, Internal: s.Internal}))
	}
	return cmp.Or(strings.Join(list, ", "), intent.DefaultNetwork)
}

// networkText returns the name of a network, with its kind and the app's aliases in that network.
func networkText(name string, n intent.Network) string {
	var notes []string
	if n.External {
		notes = append(notes, "external")
	}
	if n.Internal {
		notes = append(notes, "internal")
	}
	if len(n.Aliases) > 0 {
		notes = append(notes, "as "+strings.Join(n.Aliases, " "))
	}
	if len(notes) > 0 {
		name += " (" + strings.Join(notes, ", ") + ")"
	}
	return textfile.OneLine(name)
}

// portRangeText formats the address of a published port, with the last port number if count makes it a range.
func portRangeText(addr netip.AddrPort, count int) string {
	if count > 1 {
		return fmt.Sprintf("%s-%d", addr, int(addr.Port())+count-1)
	}
	return addr.String()
}

// backendText lists the addresses of a service's backends. Unless wide is set, it shortens a long list.
func backendText(backends []api.Backend, wide bool) string {
	var list []string
	for _, b := range backends {
		list = append(list, strings.TrimSuffix(b.Addr.String(), ":0"))
	}
	if more := len(list) - maxShownBackends; more > 0 && !wide {
		list = append(list[:maxShownBackends], fmt.Sprintf("and %d more", more))
	}
	return orDash(strings.Join(list, " "))
}

// servicesNotes returns notes on whether and how service addresses and their names work on a host.
func servicesNotes(services api.Services) (notes []string) {
	if !services.Current {
		notes = append(notes, "No leader has sent the names table since this agent started; this is the stored one.")
	}
	switch {
	case services.Mode == api.ServicesOff:
		return append(notes, `These addresses do not work on `+services.Host+`, which has services = "off".`)
	case len(services.Services) == 0:
		return append(notes, "No app has a service address. Each app with a port gets one.")
	case services.Mode == api.ServicesForward:
		return append(notes, "These addresses and their names do not work on "+services.Host+
			", because "+services.Why+". References lead to a forwarder on loopback.")
	case slices.Contains(services.Names, api.NamesResolved):
		return append(notes, "Names such as APP."+services.Zone+" are in /etc/hosts, and systemd-resolved answers for the whole zone.")
	case slices.Contains(services.Names, api.NamesHosts):
		return append(notes, "Names such as APP."+services.Zone+" are in /etc/hosts. For SRV and copies.APP, see /usr/share/doc/ganglion/services.md.")
	}
	return append(notes, "The addresses have no names on "+services.Host+".")
}

// serviceAddressText describes the service addresses of an app and of its copies. It uses IPv6 if the copies have IPv6
// addresses.
func serviceAddressText(st topology.AppStatus) string {
	addr, six := st.Service.Addr, slices.ContainsFunc(st.Copies, func(cp topology.CopyStatus) bool { return strings.Contains(cp.Addr, ":") })
	if six {
		addr = st.Service.Addr6
	}
	line := fmt.Sprintf("Service address: %s (%s)", addr, st.Service.Name)
	if len(st.Service.Ports) > 0 {
		line += "  " + portText(st.Service.Ports)
	}

	for n, peer := range st.Service.Peers {
		if six {
			peer.Addr = peer.Addr6
		}
		line += fmt.Sprintf("\nAddress of %s/%d: %s (%s)  %s", st.App, n, peer.Addr, peer.Name, portText(peer.Ports))
	}

	var published []string
	for _, name := range slices.Sorted(maps.Keys(st.Service.Published)) {
		published = append(published, name+"="+portRangeText(st.Service.Published[name], st.Service.Counts[name]))
	}
	if len(published) > 0 {
		line += "\nPublished on every host: " + strings.Join(published, ",")
	}

	var networks []string
	for _, name := range slices.Sorted(maps.Keys(st.Service.Networks)) {
		networks = append(networks, networkText(name, st.Service.Networks[name]))
	}
	if len(networks) > 0 {
		line += "\nNetworks: " + strings.Join(networks, ", ")
	}
	return line
}

// addsInternalOnlyApp reports whether a change adds an app whose networks are all internal.
func addsInternalOnlyApp(ch intent.Change) bool {
	internal := map[string]bool{}
	for _, f := range ch.Fields {
		if rest, ok := strings.CutPrefix(f.Path, "networks."); ok && ch.Op == intent.OpAdd {
			name, isInternal := strings.CutSuffix(rest, ".internal")
			name = strings.TrimSuffix(strings.TrimSuffix(name, ".aliases"), ".external")
			internal[name] = internal[name] || isInternal
		}
	}
	return len(internal) > 0 && !slices.Contains(slices.Collect(maps.Values(internal)), false)
}

// publishedPortNotes returns a note for each port that the changes publish, saying who can reach it.
func publishedPortNotes(changes []intent.Change) (notes []string) {
	for _, ch := range changes {
		if addsInternalOnlyApp(ch) {
			continue
		}
		for _, f := range ch.Fields {
			to, _ := f.To.(string)
			at := intent.Port{Publish: intent.HostPort(to)}.Published()
			if !at.IsValid() || !strings.HasPrefix(f.Path, "ports.") || !strings.HasSuffix(f.Path, ".publish") {
				continue
			}

			const open = "over IPv4 only. It passes the default deny of ufw and firewalld"
			hosts, local := "every host", strings.TrimSuffix(f.Path, "publish")+"local"
			if slices.ContainsFunc(ch.Fields, func(f intent.FieldChange) bool { return f.Path == local && f.To == true }) {
				hosts = "each host that runs it"
			}
			switch {
			case at.Addr().IsLoopback():
				notes = append(notes, fmt.Sprintf("%s answers at %s on %s, for programs of that host and over IPv4 only.", ch.Name, at, hosts))
			case at.Addr().IsUnspecified():
				notes = append(notes, fmt.Sprintf("%s answers at port %d of %s, %s; publish = \"127.0.0.1:%d\" keeps it to the hosts.",
					ch.Name, at.Port(), hosts, open, at.Port()))
			default:
				notes = append(notes, fmt.Sprintf("%s answers at %s on %s with that address, %s.", ch.Name, at, hosts, open))
			}
		}
	}
	return notes
}

// printNotes prints each note to stderr, dimmed and prefixed with "Note:".
func printNotes(c *cli, notes []string) {
	for _, note := range notes {
		fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, dim, "Note: "+textfile.OneLine(note)))
	}
}
