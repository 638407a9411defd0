package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func hostsCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "hosts", Aliases: []string{"nodes"}, Short: "List the hosts: role, health, vitals, copies", Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = c.staleReadsRunE(func(ctx context.Context, reads *client.Stale) error {
		hosts, err := reads.Hosts(ctx)
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(hosts)
		}

		c.printTable(hostTable(hosts, f.isWide()))
		for _, h := range hosts {
			if h.Maintenance != nil {
				printMaintenance(c, *h.Maintenance)
			}
			printHostBlockStatus(c, h, f.isWide())
		}
		if hint := singleVoterWarning(hosts); hint != "" && reads.Leaderless == nil {
			fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, dim, hint))
		}
		return nil
	})
	return cmd
}

func hostTable(hosts []api.Host, wide bool) *table {
	t := newTable("HOST", "STATUS", "ROLE", "DRAIN", "COPIES", "CPU", "MEMORY", "DISK", "VERSION", "NOTE")
	if wide {
		t.noTruncate = true
		t.head = append(slices.Clone(t.head[:8]), "PRESSURE", "AGE", "ADDR", "ADDRESSES", "LABELS", "VERSION", "NOTE")
	}

	for _, h := range hosts {
		v := h.Vitals
		ratio := func(r float64) string {
			if v.AgeMS < 0 {
				return "-"
			}
			return fmt.Sprintf("%.0f%%", r*100)
		}
		cells := []string{h.Name, h.Status, h.Role, drainStateText(h), fmt.Sprint(h.Copies), ratio(v.CPU), ratio(v.Memory), ratio(v.Disk)}
		if wide {
			age := "-"
			if v.AgeMS >= 0 {
				age = (time.Duration(v.AgeMS) * time.Millisecond).Round(100 * time.Millisecond).String()
			}
			cells = append(cells, ratio(v.Pressure), age, orDash(h.Addr), claimedAddressesText(h.Addresses), labelText(h.Labels))
		}
		t.addRow(append(cells, textfile.QuoteArgForMessage(orDash(h.Version)), h.Note)...)
	}
	return t
}

func drainStateText(h api.Host) string {
	if h.Cordon != nil && (h.Drain == "" || h.Drain == topology.DrainNone) {
		return "cordoned"
	}
	if h.Drain == "" {
		return "none"
	}
	return string(h.Drain)
}

// claimedAddressesText lists the floating addresses that a host currently holds.
func claimedAddressesText(list []api.HostAddress) string {
	var out []string
	for _, a := range list {
		out = append(out, a.Address)
	}
	return orDash(strings.Join(out, ","))
}

func labelText(labels map[string]string) string {
	var out []string
	for k, v := range labels {
		out = append(out, textfile.Escaped(k+"="+v))
	}
	slices.Sort(out)
	return orDash(strings.Join(out, ","))
}
