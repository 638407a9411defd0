package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// selectAppOrProject resolves a command-line argument that names an app or a project. If a project has just one app, the
// result identifies that app too.
func (c *cli) selectAppOrProject(ctx context.Context, command, arg string) (appSelection, error) {
	s, err := c.selectApps(ctx, command, arg)
	if len(s.apps) == 1 && !s.partial {
		s.app = s.apps[0]
	}
	return s, err
}

// backUpProject backs up the volumes of a project, and then the mesh, which has its declarations and secrets.
func backUpProject(ctx context.Context, c *cli, project string, w waitFlags) error {
	if w.detach {
		return usagef("backup now: the command keeps the order of a project's backups, so it has to wait; drop --detach, or name one app")
	}
	saved, err := c.mesh().BackUpSet(ctx, project, w.timeout)
	if len(saved) == 0 {
		return err
	}
	return cmp.Or(printBackedUp(c, saved, w.format), backUpMeshIfAllowed(ctx, c, w.format), err)
}

func printBackedUp(c *cli, saved []topology.CopyData, f *outputFormat) error {
	if f.isJSON() {
		return c.printJSON(saved)
	}
	for _, d := range saved {
		fmt.Fprintf(c.out, "%s: backed up to %s as %s\n", d.Copy, d.Backup.Target, textfile.Escaped(d.Backup.Snapshot))
	}
	return nil
}

// backUpMeshIfAllowed backs up the mesh's own state. It does nothing if the caller lacks the right.
func backUpMeshIfAllowed(ctx context.Context, c *cli, f *outputFormat) error {
	names, err := meshBackupTargets(ctx, c)
	if err == nil {
		_, err = backUpMesh(ctx, c, names, f)
	}
	if isCode(err, api.CodeDenied) {
		return nil
	}
	return err
}

func meshBackupTargets(ctx context.Context, c *cli) (names []string, err error) {
	in, err := c.mesh().Declared(ctx, client.Selection{})
	for _, t := range in.BackupTargets {
		if t.Mesh != nil {
			names = append(names, t.Name)
		}
	}
	return names, err
}

// backUpMesh backs up the mesh's own state to each target, and prints each success unless the output is JSON.
func backUpMesh(ctx context.Context, c *cli, targets []string, f *outputFormat) (taskResults []api.BackupChore, _ error) {
	var failures []string
	for _, name := range targets {
		c.showProgress("backing up the mesh to " + name)
		chore, err := c.mesh().BackUpMesh(ctx, name)
		c.showProgress("")
		if err != nil {
			return taskResults, err
		}
		if taskResults = append(taskResults, chore); chore.Why != "" {
			failures = append(failures, "backup target "+name+": "+chore.Why)
		} else if !f.isJSON() {
			fmt.Fprintf(c.out, "the mesh: backed up to %s\n", name)
		}
	}
	return taskResults, reportAllFailures(c, failures)
}

func backUpMeshCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "mesh [TARGET]", Short: "Back up the declarations, secrets and packages at once", Args: checkArgs(cobra.MaximumNArgs(1)),
		Long: `Has the leader back up the mesh to each target with a mesh block, or to the named one,
and waits for the outcome. The leader also does this by itself soon after a change.`,
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) (err error) {
		if len(names) > 0 {
			err = checkName("backup mesh", names[0])
		} else if names, err = meshBackupTargets(cmd.Context(), c); err == nil && len(names) == 0 {
			err = errors.New("backup mesh: no backup target takes the mesh; add mesh {} to one")
		}
		if err != nil {
			return err
		}

		outcomes, err := backUpMesh(cmd.Context(), c, names, f)
		if f.isJSON() && len(outcomes) > 0 {
			return cmp.Or(c.printJSON(outcomes), err)
		}
		return err
	}
	return cmd
}

// restoreProject restores all copies of a project or a clustered app. It first prints the chosen backups and asks for
// confirmation.
func restoreProject(ctx context.Context, c *cli, req client.SetRestoreRequest, consent restoreConsent, w waitFlags) error {
	yes := consent.yes
	req.RestoreQuestions = consent.questions(c)
	plan, err := c.mesh().PlanSetRestore(ctx, req)
	if err != nil {
		return err
	}

	printWarnings(c, plan.Warnings...)
	if !yes {
		for _, r := range plan.Copies {
			fmt.Fprintf(c.errs, "%s starts on host %s from %s\n", r.Copy, r.To, recoverySourceText(r, time.Now()))
		}
	}

	question := "Restore these copies? Their present data is set aside."
	if len(plan.Stops) > 0 {
		question += " " + strings.Join(plan.Stops, ", ") + " is down until all its copies have their data."
	}
	if err := c.confirm(yes, "restore "+cmp.Or(req.App, "project "+req.Set), question); err != nil {
		return err
	}

	done, err := plan.Run(ctx, w.timeout)
	for _, r := range done {
		fmt.Fprintf(cmp.Or(c.outUnlessJSON(w.format), io.Discard), "%s: has its data on %s from %s\n", r.Copy, r.To, recoverySourceText(r, time.Now()))
	}
	if err == nil && w.format.isJSON() {
		return c.printJSON(done)
	}
	return err
}

// chooseBackupToRestore asks which backup to restore when a copy has several unrelated backup histories.
func (c *cli) chooseBackupToRestore(defaultBackup api.Backup, alternatives api.BackupDoubt) (api.Backup, error) {
	name := textfile.Escaped(defaultBackup.Copy)
	choices := append([]api.Backup{defaultBackup}, alternatives.Others...)
	fmt.Fprintf(c.errs, "%s has backups of different data under one name. The last of each:\n", name)
	for i, b := range choices {
		line := fmt.Sprintf("  %d  %s, taken %s (%s)", i+1, b.ID, state.Ago(time.Since(b.Taken)), b.Taken.UTC().Format(time.RFC3339))
		if b.OnDisk > 0 {
			line += ", " + bytesize.Decimal(b.OnDisk)
		}
		switch {
		case b.Foreign:
			line += ", by another mesh with the same name"
		case b.Lineage == "":
			line += ", by an earlier release"
		case slices.Contains(alternatives.Forks, b.ID):
			line += ", a fork with writes that 1 lacks"
		case i == 0 && alternatives.MayBeEmpty:
			line += ", the only one since the copy began anew"
		}
		fmt.Fprintln(c.errs, line)
	}

	fmt.Fprintf(c.errs, "Which one (1-%d)? ", len(choices))
	var n int
	if _, err := fmt.Fscanln(c.stdin(), &n); err != nil || n < 1 || n > len(choices) {
		return defaultBackup, fmt.Errorf("restore %s: no backup was chosen; nothing was done", name)
	}
	return choices[n-1], nil
}
