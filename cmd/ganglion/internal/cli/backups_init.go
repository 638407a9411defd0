package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

func initTargetCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "init TARGET", Short: "Give a target a new repository, or accept another one", Args: checkArgs(cobra.ExactArgs(1)),
		Long: `A target keeps to the repository that it has opened first. If that is lost for good, this
command has the leader accept the repository that is at the location now, or initialise
one. The mesh then no longer knows the backups in the former repository.
If the target still has its repository, the command only runs backup check.`,
	}

	yes := cmd.Flags().Bool("yes", false, "do not ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := args[0]
		if err := checkName("backup init", name); err != nil {
			return err
		}
		question := fmt.Sprintf("If the disk of %s is only not mounted, mount it instead. Go on without its earlier backups?", name)
		if err := c.confirm(*yes, "backup init "+name, question); err != nil {
			return err
		}

		c.showProgress("opening " + name)
		chore, err := c.mesh().InitBackupTarget(cmd.Context(), name)
		c.showProgress("")
		if err != nil {
			return err
		}
		if chore.Why != "" {
			return fmt.Errorf("backup target %s: %s", name, chore.Why)
		}
		fmt.Fprintf(c.out, "%s: its repository is ready\n", name)
		return nil
	}
	return cmd
}
