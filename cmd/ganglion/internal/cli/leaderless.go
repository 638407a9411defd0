package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// printNoLeaderWarning warns that an answer came without a leader, and says where it came from. It prints nothing if l is nil.
func (c *cli) printNoLeaderWarning(l *api.Leaderless) {
	if l != nil {
		fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, yellow, textfile.OneLine(l.Trouble())))
		fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, yellow, textfile.OneLine(l.Source())))
	}
}

// printLocalReflexTroubles prints the troubles that this host's self-healing rules have reported. It is used when there is
// no leader to ask.
func (c *cli) printLocalReflexTroubles(ctx context.Context) {
	hosts, _ := c.mesh().Stale().Hosts(ctx) // ignore the error: the status output is useful even without the hosts
	c.printTroubles(c.errs, c.errIsTerminal, troubles.ReflexTroubles(hosts, time.Now()), troubles.Warning)
}

// runWithStaleReads runs a read-only command whose reads also work without a leader. If no leader answered, it prints a
// warning and fails, because scripts take success to mean that the mesh works.
func (c *cli) runWithStaleReads(run func(*client.Stale) error) error {
	reads := c.mesh().Stale()
	if err := run(reads); err != nil || reads.Leaderless == nil {
		return err
	}
	c.printNoLeaderWarning(reads.Leaderless)
	return &exitError{code: exitFailed}
}

// staleReadsRunE wraps runWithStaleReads as the cobra RunE function of a command without arguments.
func (c *cli) staleReadsRunE(run func(context.Context, *client.Stale) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		return c.runWithStaleReads(func(reads *client.Stale) error { return run(cmd.Context(), reads) })
	}
}

// leaveWithoutLeader takes this host out of a mesh that has no leader. It needs --force, and first explains the
// consequences.
func leaveWithoutLeader(ctx context.Context, c *cli, v api.Version, l *api.Leaderless, force, yes bool) error {
	if !force {
		return errors.New("leave: " + textfile.OneLine(l.Trouble()) + "\nTo give the mesh up on this host instead: ganglion leave --force")
	}

	fmt.Fprintf(c.errs, "%s\n"+
		"Leaving stops all copies on %s, and no other host takes them.\n"+
		"It deletes this host's identity, Raft log, secrets, packages, images and events, which may be the last ones of the mesh.\n"+
		"To keep the mesh, recover it instead. To keep its declarations and secrets: ganglion snapshot save FILE\n", textfile.OneLine(l.Trouble()), v.Host)
	if err := c.confirm(yes, "leave", fmt.Sprintf("Stop the copies on host %s, leave mesh %s without a leader and forget its identity?",
		v.Host, v.Mesh)); err != nil {
		return err
	}

	if err := c.mesh().ForceLeave(ctx); err != nil {
		return err
	}
	waitUntilAgentHasLeftMesh(ctx, c)
	fmt.Fprintf(c.out, "Host %[1]s has left mesh %[2]s. The data of its apps stays in apps/ of its data_dir.\n"+
		"The rest of the mesh still counts %[1]s. Once it has a leader, run there: ganglion remove %[1]s --force\n"+
		"If it needs ganglion recover for that, name %[1]s in --lost too.\n", v.Host, v.Mesh)
	warnOfAutomaticStart(c, v.AutomaticStart)
	return nil
}
