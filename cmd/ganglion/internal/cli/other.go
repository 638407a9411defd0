//go:build !linux

package cli

import (
	"runtime"

	"github.com/spf13/cobra"
)

func agentCommand(c *cli) *cobra.Command { return onLinux("agent", "Run this host's agent") }
func releaseCommand(c *cli) *cobra.Command {
	cmd := onLinux("release-units", "End the throttles of systemd's units")
	cmd.Hidden = true
	return cmd
}
func relayCommand(c *cli) *cobra.Command {
	cmd := onLinux("relay", "Connect to the socket of the agent")
	cmd.Hidden = true
	return cmd
}
func demoCommand(c *cli) *cobra.Command {
	return onLinux("demo", "A 3-host mesh that is put to the test")
}
func devCommand(c *cli) *cobra.Command {
	return onLinux("dev", "A mesh on this machine to play with")
}

// onLinux returns a placeholder for a command that needs Linux. The placeholder fails with an explanation.
func onLinux(name, short string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: short + " (Linux only)", DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return usagef("%s runs on Linux, not on %s; the client commands work here after ganglion login", name, runtime.GOOS)
		},
	}
}
