package cli

import (
	"github.com/spf13/cobra"
)

const recoverLong = `Makes a working mesh after a disaster. It shows a plan and asks. If it is
interrupted, run it again.

With --lost, most voters are gone for good. On any host that is left, it removes the
named hosts and continues with the best log. No running copy restarts. Every other
host must answer. Run it on one side of a partition only.

With --from, all hosts are gone. On a new host, it creates the mesh again from the
restic repository of a backup target: declarations, secrets, packages, images and
volumes. It asks for the password, unless --password-file or RESTIC_PASSWORD gives
it, and takes credentials from the environment as restic does. A copy whose data
is not back waits; join more hosts if it needs them, and run the command again.`

func recoverCommand(c *cli) *cobra.Command {
	var (
		from rebuildMeshCmd
		lost []string
		yes  bool
	)
	cmd := &cobra.Command{Use: "recover", Short: "Bring the mesh back after the loss of its hosts", Long: recoverLong, Args: checkArgs(cobra.NoArgs)}

	cmd.Flags().StringSliceVar(&lost, "lost", nil, "the hosts that are gone for good, such as h2,h3")
	from.addTo(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().BoolVar(&c.interactive, "ask", c.interactive, "standard input comes from a terminal, through ssh")
	cmd.Flags().Lookup("ask").Hidden = true

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		switch named := cmd.Flags().Changed("lost"); {
		case named == (from.Repository != ""):
			return usagef("recover: give either --lost HOST,… if some hosts are left, or --from REPOSITORY if none is")
		case named:
			return recoverFromLostHosts(cmd.Context(), c, lost, yes)
		}
		if dest, err := recoveryHost(cmd.Context(), c); err != nil {
			return err
		} else if dest != "" {
			return from.runOverSSH(cmd.Context(), c, dest, yes)
		}
		return from.run(cmd.Context(), c, yes)
	}
	return cmd
}
