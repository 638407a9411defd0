package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

func verifyBackupCommand(c *cli) *cobra.Command {
	var w waitFlags
	cmd := &cobra.Command{
		Use: "verify APP[/COPY]", Short: "Prove that the last backup restores", Args: checkArgs(cobra.ExactArgs(1)),
		Long: `Restores the last backup into a scratch copy, starts it, and runs the app's checks and
the command of its verify block. Then it removes the scratch copy. That copy has no
network but loopback, and can write to no path of its host. The app runs on untouched.

If the app cannot start like that, only the files are restored and compared, and the
result says so. That is no pass if the verify block has a command, unless files_only
runs the command on the files. If you interrupt the command, the proof goes on.`,
	}
	w.addTo(cmd, "proof")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := c.findTarget(cmd.Context(), "backup verify", args[0])
		if err != nil {
			return err
		}

		var changes []*client.Change[api.VerifyResponse]
		for _, owner := range c.findVolumeUser(cmd.Context(), t).backedUp() {
			change, err := c.mesh().VerifyBackup(cmd.Context(), owner.String())
			if err != nil {
				return err
			}
			changes = append(changes, change)
		}

		proved := []topology.CopyData{}
		if !w.detach {
			if proved, err = awaitProofs(cmd.Context(), changes, w.timeout); err != nil {
				return err
			}
		}

		if w.format.isJSON() {
			return c.printJSON(proved)
		}
		if w.detach {
			fmt.Fprintf(c.out, "%s: a proof has begun (ganglion volume list %s)\n", t, t.app)
		}
		for _, d := range proved {
			fmt.Fprintln(c.out, proofResultText(d.Copy, d.Backup.Proof))
		}
		return nil
	}
	return cmd
}

// awaitProofs waits until the requested proofs have passed, and returns the data of their copies.
func awaitProofs(ctx context.Context, changes []*client.Change[api.VerifyResponse], timeout time.Duration) ([]topology.CopyData, error) {
	proved := []topology.CopyData{}
	for _, change := range changes {
		result, err := change.Wait(ctx, timeout)
		if err != nil {
			return nil, err
		}
		for _, d := range result.Apps[0].Data {
			if _, asked := change.Response.Revisions[d.Copy]; asked {
				proved = append(proved, d)
			}
		}
	}
	return proved, nil
}

func proofResultText(copyID string, result topology.ProofStatus) string {
	text := fmt.Sprintf("%s: backup %s was restored in %s", copyID, textfile.Escaped(result.Snapshot), statustext.ProofDuration(result))
	if result.FilesTested {
		return text + ", and verify.command has passed on its files"
	}
	if result.FilesOnly != "" {
		return text + ", and its files were compared; the app was not started, because " + textfile.OneLine(result.FilesOnly)
	}
	return text + ", and the app has passed its checks on it"
}
