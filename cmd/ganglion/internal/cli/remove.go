package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

const removeLong = `Decommission a host: its copies move to other hosts with their volumes, the files on it
are moved aside and deleted after 7 days, it leaves the quorum, and its identity is refused
from then on. The parts proved to be gone are printed, and recorded in the event
host.HOST.removed.

Copies that no other host takes are named first, and are stopped with the host. If the
mesh would lose their volumes, as those of a per_host app, the command refuses;
--force gives them up.

A host that does not answer cannot be checked: --force removes it without that
proof. If it comes back, it learns of its removal, stops its copies and cleans up.
With --force, a worker is removed at once, also if it answers.

With --force, the command offers to replace the host's copies of apps with peers and
update.min_ready. One at a time, each starts empty on a host without a copy, while
enough of its peers are ready. --replace does that without the question.

The tokens that were made on the host stay valid. They are named at the end.`

func removeCommand(c *cli) *cobra.Command {
	var yes, force, replace bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "remove HOST", Short: "Decommission a host, with proof that its copies have ended",
		Long: removeLong, Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&force, "force", false, "remove a host that does not answer, without proof that it is empty, or one whose data cannot move")
	cmd.Flags().BoolVar(&replace, "replace", false, "with --force: start its copies of apps with peers empty on other hosts")
	durationFlag(cmd, &timeout, "timeout", 10*time.Minute, "how long to wait until it is done")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		host := args[0]
		if err := checkName("remove", host); err != nil {
			return err
		}
		if replace && !force {
			return usagef("remove: --replace goes with --force; without it, the copies move with their data")
		}

		data := findAppData(cmd.Context(), c, func(d topology.AppData) bool { return d.Host == host })
		if !yes {
			printKeptData(c.errs, data)
		}
		var moving []string
		if !force {
			moving = printHostData(cmd.Context(), c, host)
		}
		if len(moving) > 0 {
			fmt.Fprintf(c.errs, "the data of %s moves to other hosts first\n", strings.Join(moving, ", "))
		}
		stops, _ := copiesStoppedByDrain(cmd.Context(), c, host)
		stops = slices.DeleteFunc(stops, func(s topology.Down) bool { return s.PerHost || slices.Contains(moving, s.Copy.String()) })
		fmt.Fprint(c.errs, stoppedCopiesText(stops, "from then on"), quorumWarning(cmd.Context(), c, host))

		question := fmt.Sprintf("Move the copies off host %s, and remove it from the mesh? It cannot return by itself.", host)
		if err := c.confirm(yes, "remove "+host, question); err != nil {
			return err
		}

		done, err := c.mesh().RemoveHost(cmd.Context(), host, api.RemoveRequest{Force: force}, timeout)
		if err != nil {
			return err
		}
		if done.Data = data; f.isJSON() {
			err = c.printJSON(done)
		} else {
			printRemoval(c, done)
		}

		if err != nil || !force {
			return err
		}
		return replaceClusterMembers(cmd.Context(), c, host, replace, !yes, timeout)
	}
	return cmd
}

func printRemoval(c *cli, done api.Removal) {
	fmt.Fprintln(c.out, removalLine(done))
	printKeptData(c.out, done.Data)
	printExposedCredentials(c, done)
}

// replaceClusterMembers replaces the members of clustered apps that were on a removed host, if the user agrees. Each member starts
// empty on another host, and gets its data from its peers.
func replaceClusterMembers(ctx context.Context, c *cli, removed string, agreed, mayAsk bool, timeout time.Duration) error {
	members, err := c.mesh().MembersOn(ctx, removed)
	if agreed && err != nil {
		return fmt.Errorf("find the copies that host %s had: %w", removed, err)
	}
	if len(members) == 0 {
		if agreed {
			printWarnings(c, "nothing is replaced: the mesh knows of no copy with peers, a volume and update.min_ready on host "+removed)
		}
		return nil
	}

	names := phrase.List(members)
	if !agreed && mayAsk {
		agreed = c.confirm(false, "replace", "Start "+names+" empty on other hosts, one at a time? Each gets the data from its peers.") == nil
	}
	if !agreed {
		printWarnings(c, names+" stays down; ganglion status names the command that replaces it")
		return nil
	}

	return c.mesh().ReplaceMembers(ctx, members, timeout, func(member, host string) {
		fmt.Fprintf(c.errs, "%s: runs on %s and is ready\n", member, host)
	})
}

// hostCleanupLabels returns display labels for the things that must be gone after a host is removed, such as its copies and
// files. The keys are the identifiers used in api.Removal.
func hostCleanupLabels() map[string]string {
	return map[string]string{
		"copies": "its copies", "files": "their directories", "peer": "its Raft membership", "identity": "its identity",
	}
}

func removalLine(r api.Removal) string {
	words := hostCleanupLabels()
	list := func(of []string) string {
		var out []string
		for _, p := range of {
			out = append(out, words[p])
		}
		return strings.Join(out, ", ")
	}
	gone := slices.DeleteFunc(slices.Clone(r.Proved), func(part string) bool { return part == "files" })
	line := fmt.Sprintf("%s: removed from the mesh. Confirmed as gone: %s.", r.Host, list(gone))
	if len(gone) < len(r.Proved) {
		line += " The files of its copies are set aside on its disk; its agent deletes them after 7 days."
	}
	if len(r.Unproved) > 0 {
		line += " The host did not confirm the rest, so it may still have " + list(r.Unproved) + "."
	}
	return line
}
