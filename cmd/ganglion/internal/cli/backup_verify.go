package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func verifyBackupCommand(c *cli) *cobra.Command {
	var w waitFlags
	cmd := &cobra.Command{
		Use: "verify APP[/COPY]", Short: "Prove that the last backup restores", Args: checkArgs(cobra.ExactArgs(1)),
		Long: `Restores the last backup into a scratch copy, starts it, and runs the app's checks and
the command of its verify block. Then it removes the scratch copy. That copy has no
network but loopback, and can write to no path of its host. The app runs on untouched.

If the app cannot start like that, only the files are restored and compared, and the
result says so. If you interrupt the command, the proof goes on.`,
	}
	w.addTo(cmd, "proof")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := c.findTarget(cmd.Context(), "backup verify", args[0])
		if err != nil {
			return err
		}
		change, err := c.mesh().VerifyBackup(cmd.Context(), t.String())
		if err != nil {
			return err
		}

		proved := []topology.CopyData{}
		if !w.detach {
			result, err := change.Wait(cmd.Context(), w.timeout)
			if err != nil {
				return err
			}
			for _, d := range result.Apps[0].Data {
				if _, asked := change.Response.Revisions[d.Copy]; asked {
					proved = append(proved, d)
				}
			}
		}

		if w.format.isJSON() {
			return c.printJSON(proved)
		}
		if w.detach {
			fmt.Fprintf(c.out, "%s: a proof has begun (ganglion volume list %s)\n", t, t.app)
		}
		for _, d := range proved {
			fmt.Fprintln(c.out, restoreTestResultText(d.Copy, d.Backup.Proof))
		}
		return nil
	}
	return cmd
}

func restoreTestResultText(copyID string, result topology.ProofStatus) string {
	text := fmt.Sprintf("%s: backup %s was restored in %s", copyID, textfile.Escaped(result.Snapshot), statustext.RestoreTestDuration(result))
	if result.FilesOnly != "" {
		return text + ", and its files were compared; the app was not started, because " + textfile.OneLine(result.FilesOnly)
	}
	return text + ", and the app has passed its checks on it"
}
