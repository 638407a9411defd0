package cli

import (
	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const upgradeLong = `Installs a release of ganglion on one host at a time, the leader last. Name one deb or
rpm for each format and architecture in the mesh. Copies run on while an agent restarts.

A host whose new agent does not come up returns to the earlier one by itself, and the
upgrade stops there. Each host must have allow_upgrade = true, from a host block or in
its agent.hcl.

The upgrade goes on if this command ends. Without arguments, the command follows the
last upgrade again.`

func upgradeCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "upgrade [PACKAGE…]", Short: "Install a release of ganglion on one host at a time", Long: upgradeLong, Args: cobra.ArbitraryArgs}
	m := newMaintenanceCmd(c, cmd, topology.StepUpgrade)
	cmd.Flags().StringArrayVar(&m.req.Hosts, "host", nil, "upgrade only this host; may be repeated")
	cmd.RunE = func(cmd *cobra.Command, paths []string) error {
		const usage = "name the deb or rpm of the release"
		switch m.req.All = len(m.req.Hosts) == 0; {
		case len(paths) == 0 && m.req.All:
			return m.followOrCancel(cmd.Context(), usage)
		case len(paths) == 0:
			return usagef("upgrade: %s", usage)
		}

		for _, host := range m.req.Hosts {
			if err := checkName("upgrade", host); err != nil {
				return err
			}
		}

		release, err := c.mesh().OpenRelease(cmd.Context(), paths...)
		if err != nil {
			return err
		}
		defer release.Close()
		m.req.Version, m.req.Packages, m.prepare = release.Version, release.Packages, release.Push
		return m.planAndStart(cmd.Context())
	}
	return cmd
}
