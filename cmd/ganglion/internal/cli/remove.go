package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/trust"
)

const removeLong = `Decommission a host: its copies move to other hosts with their volumes, the files on it
are moved aside and deleted after 7 days, it leaves the quorum, and its identity is refused
from then on. The parts proved to be gone are printed, and recorded in the event
host.HOST.removed.

Copies that no other host takes are named first, and are stopped with the host. If the
mesh would lose their volumes, the command refuses; --force gives them up.

A host that does not answer cannot be checked: --force removes it without that
proof. If it comes back, it learns of its removal, stops its copies and cleans up.
With --force, a worker is removed at once, also if it answers.

The tokens that were made on the host stay valid. They are named at the end.`

func removeCommand(c *cli) *cobra.Command {
	var yes, force bool
	var timeout time.Duration
	cmd := &cobra.Command{Use: "remove HOST", Short: "Decommission a host, with proof that nothing of it is left", Long: removeLong, Args: args(cobra.ExactArgs(1))}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&force, "force", false, "remove a host that does not answer, without proof that it is empty, or one whose data cannot move")
	durationFlag(cmd, &timeout, "timeout", 10*time.Minute, "how long to wait until it is done")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		host := args[0]
		if err := checkName("remove", host); err != nil {
			return err
		}
		data := findData(cmd.Context(), c, func(d topology.AppData) bool { return d.Host == host })
		if !yes {
			printData(c.errs, data)
		}
		var moving []string
		if !force {
			moving = printHostData(cmd.Context(), c, host)
		}
		if len(moving) > 0 {
			fmt.Fprintf(c.errs, "the data of %s moves to other hosts first\n", strings.Join(moving, ", "))
		}
		stops, _ := drainStops(cmd.Context(), c, host)
		stops = slices.DeleteFunc(stops, func(s topology.Down) bool { return slices.Contains(moving, s.Copy.String()) })
		fmt.Fprint(c.errs, stopsText(stops, "from then on"), quorumWarning(cmd.Context(), c, host))
		question := fmt.Sprintf("Move the copies off host %s, remove all that they keep there, and refuse it from then on?", host)
		if err := c.confirm(yes, "remove "+host, question); err != nil {
			return err
		}
		done, err := c.mesh().RemoveHost(cmd.Context(), host, api.RemoveRequest{Force: force}, timeout)
		if err != nil {
			return err
		}
		if done.Data = data; f.json() {
			return c.printJSON(done)
		}
		fmt.Fprintln(c.out, removalLine(done))
		printData(c.out, data)
		printSeenSecrets(c, done)
		printSeenCertificates(c, done)
		fmt.Fprint(c.errs, tokensText(done))
		if len(done.Unproved) > 0 {
			fmt.Fprintf(c.errs, "host %s still knows the gossip key; change it if you do not trust the host:\n  ganglion keys rotate\n", host)
		}
		return nil
	}
	return cmd
}

// tokensText names the valid tokens that were made on a removed host, each with the command that ends it.
func tokensText(r api.Removal) string {
	if len(r.Tokens) == 0 {
		return ""
	}
	text := fmt.Sprintf("tokens that were made on host %s are still valid; revoke them if you do not trust the host:\n", r.Host)
	for _, t := range r.Tokens {
		holder := "admits hosts"
		if t.Role == trust.RoleWorker {
			holder = "admits workers"
		} else if t.Name != "" {
			holder = "operator " + t.Name
		}
		text += fmt.Sprintf("  ganglion token revoke %s   # %s\n", t.ID, holder)
	}
	return text
}

// removalWords maps each proof to its description.
func removalWords() map[string]string {
	return map[string]string{
		"copies": "its copies", "files": "their directories", "peer": "its part in the quorum", "identity": "its identity",
	}
}

func removalLine(r api.Removal) string {
	words := removalWords()
	list := func(of []string) string {
		var out []string
		for _, p := range of {
			out = append(out, words[p])
		}
		return strings.Join(out, ", ")
	}
	line := fmt.Sprintf("%s: removed; gone for certain: %s", r.Host, list(r.Proved))
	if len(r.Unproved) > 0 {
		line += "; not proved: " + list(r.Unproved)
	}
	return line
}
