//go:build linux

package cli

import (
	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/agentcmd"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo"
)

func agentCommand(c *cli) *cobra.Command { return c.agentProcessCommand(agentcmd.AgentCommand) }
func releaseCommand(c *cli) *cobra.Command {
	return c.agentProcessCommand(agentcmd.ReleaseUnitsCommand)
}
func relayCommand(c *cli) *cobra.Command { return c.agentProcessCommand(agentcmd.SocketRelayCommand) }

func (c *cli) agentProcessCommand(command func(agentcmd.Process) *cobra.Command) *cobra.Command {
	cmd := command(agentcmd.Process{Getenv: c.getenv, Log: c.errs, Version: c.version})
	cmd.Args = checkArgs(cobra.NoArgs)
	return cmd
}

func demoCommand(c *cli) *cobra.Command {
	return &cobra.Command{
		Use: "demo", Short: "Break a mesh on this machine, and time each recovery",
		Long: `Starts a mesh of three hosts on loopback, each its own process, declares two
apps that talk to each other, kills the leader, lets a rule heal a copy on a host
without a leader, kills a copy and a whole host, and ships a bad version. It prints
how the mesh reacted and how long it took, and exits with 0 only if every step passed.
A step fails after five minutes without progress. The demo leaves nothing behind,
except one log file after a failure.

At the end a live program makes workers follow a queue. That needs a static,
stripped binary, as in the packages, or Go and the source in the working directory.`,
		Args: checkArgs(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			paint := func(code string) func(string) string {
				return func(s string) string { return c.colour(c.outIsTerminal, code, s) }
			}
			return demo.Run(cmd.Context(), demo.Output{Out: c.out, Bold: paint(bold), Dim: paint(dim), Good: paint(green), Bad: paint(red)})
		},
	}
}
