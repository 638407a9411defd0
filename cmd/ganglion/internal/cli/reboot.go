package cli

import (
	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const rebootLong = `Reboots hosts one at a time, the leader last. For each host the leader moves the
copies that can move, stops the others in the order of their dependencies, hands over
leadership and addresses, reboots the host, waits until it is well, and moves copies
back. Copies with data stay on their host and are down meanwhile.

It stops at the first host that does not return. Each host must have
allow_reboot = true, from a host block or in its agent.hcl.

The reboot goes on if this command ends. Without arguments, the command follows the
last reboot again.`

func rebootCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "reboot [HOST… | --all]", Short: "Reboot hosts one at a time, and keep the apps running",
		Long: rebootLong, Args: cobra.ArbitraryArgs,
	}
	m := newMaintenanceCmd(c, cmd, topology.StepReboot)
	cmd.Flags().BoolVar(&m.req.All, "all", false, "reboot every host")
	cmd.RunE = func(cmd *cobra.Command, hosts []string) error {
		for _, host := range hosts {
			if err := checkName("reboot", host); err != nil {
				return err
			}
		}
		switch m.req.Hosts = hosts; {
		case m.req.All && len(hosts) > 0:
			return usagef("reboot: name hosts or say --all, not both")
		case !m.req.All && len(hosts) == 0:
			return m.followOrCancel(cmd.Context(), "name hosts, or say --all")
		}
		return m.planAndStart(cmd.Context())
	}
	return cmd
}
