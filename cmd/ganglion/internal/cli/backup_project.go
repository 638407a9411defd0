package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

// selectSaved resolves the argument of backup now or backup restore. A project of one app stands for that app.
func (c *cli) selectSaved(ctx context.Context, what, typed string) (selection, error) {
	s, err := c.selectApps(ctx, what, typed)
	if len(s.apps) == 1 {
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
	return cmp.Or(printSaved(c, saved, w.format), saveMeshToo(ctx, c, w.format), err)
}

func printSaved(c *cli, saved []topology.CopyData, f *format) error {
	if f.json() {
		return c.printJSON(saved)
	}
	for _, d := range saved {
		fmt.Fprintf(c.out, "%s: backed up to %s as %s\n", d.Copy, d.Backup.Target, textfile.Escaped(d.Backup.Snapshot))
	}
	return nil
}

// saveMeshToo backs up the mesh if the caller may, and the leader's release has that request.
func saveMeshToo(ctx context.Context, c *cli, f *format) error {
	names, err := meshTargets(ctx, c)
	if err == nil {
		_, err = saveMesh(ctx, c, names, f)
	}
	if isCode(err, api.CodeDenied) || isCode(err, api.CodeNotFound) {
		return nil
	}
	return err
}

func meshTargets(ctx context.Context, c *cli) (names []string, err error) {
	in, err := c.mesh().Declared(ctx, client.Selection{})
	for _, t := range in.BackupTargets {
		if t.Mesh != nil {
			names = append(names, t.Name)
		}
	}
	return names, err
}

// saveMesh backs up the mesh to each target, and prints each success unless the output is JSON.
func saveMesh(ctx context.Context, c *cli, targets []string, f *format) (outcomes []api.BackupChore, _ error) {
	var failures []string
	for _, name := range targets {
		c.progress("backing up the mesh to " + name)
		chore, err := c.mesh().BackUpMesh(ctx, name)
		c.progress("")
		if err != nil {
			return outcomes, err
		}
		if outcomes = append(outcomes, chore); chore.Why != "" {
			failures = append(failures, "backup target "+name+": "+chore.Why)
		} else if !f.json() {
			fmt.Fprintf(c.out, "the mesh: backed up to %s\n", name)
		}
	}
	return outcomes, failWithAll(c, failures)
}

func backUpMeshCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "mesh [TARGET]", Short: "Back up the declarations, secrets and packages at once", Args: args(cobra.MaximumNArgs(1)),
		Long: `Has the leader back up the mesh to each target with a mesh block, or to the named one,
and waits for the outcome. The leader also does this by itself soon after a change.`,
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) (err error) {
		if len(names) > 0 {
			err = checkName("backup mesh", names[0])
		} else if names, err = meshTargets(cmd.Context(), c); err == nil && len(names) == 0 {
			err = errors.New("backup mesh: no backup target takes the mesh; add mesh {} to one")
		}
		if err != nil {
			return err
		}
		outcomes, err := saveMesh(cmd.Context(), c, names, f)
		if f.json() && len(outcomes) > 0 {
			return cmp.Or(c.printJSON(outcomes), err)
		}
		return err
	}
	return cmd
}

// restoreProject restores all copies of a project, after it has named the backups and asked.
func restoreProject(ctx context.Context, c *cli, req client.SetRestoreRequest, yes bool, w waitFlags) error {
	req.Choose = func(last api.Backup, doubt api.BackupDoubt) (api.Backup, error) {
		return chooseSeries(c, last, doubt, yes)
	}
	plan, err := c.mesh().PlanSetRestore(ctx, req)
	if err != nil {
		return err
	}
	printWarnings(c, plan.Warnings...)
	if !yes {
		for _, r := range plan.Copies {
			fmt.Fprintf(c.errs, "%s starts on host %s from %s\n", r.Copy, r.To, recoveredData(r, time.Now()))
		}
	}
	if err := c.confirm(yes, "restore project "+req.Set, "Restore these copies? Their present data is set aside."); err != nil {
		return err
	}
	done, err := plan.Run(ctx, w.timeout)
	for _, r := range done {
		fmt.Fprintf(cmp.Or(c.outUnlessJSON(w.format), io.Discard), "%s: has its data on %s from %s\n", r.Copy, r.To, recoveredData(r, time.Now()))
	}
	switch {
	case err != nil && len(done) < len(plan.Copies):
		return fmt.Errorf("%w; %d of %d copies are restored; mend the cause, and run the command again", err, len(done), len(plan.Copies))
	case err == nil && w.format.json():
		return c.printJSON(done)
	}
	return err
}

// chooseSeries returns the last backup of the series to restore. At a terminal it asks. A script gets
// the default, unless that may be empty.
func chooseSeries(c *cli, last api.Backup, doubt api.BackupDoubt, yes bool) (api.Backup, error) {
	name := textfile.Escaped(last.Copy)
	if !c.asks || yes {
		if doubt.MayBeEmpty {
			return last, usagef("restore %s: its only backup since it began anew may be empty; say which data you want with --at, or restore the copy with --id %s (before) or --id %s (since)",
				name, doubt.Others[len(doubt.Others)-1].ID, last.ID)
		}
		printWarnings(c, doubt.Warnings()...)
		return last, nil
	}
	choices := append([]api.Backup{last}, doubt.Others...)
	fmt.Fprintf(c.errs, "%s has backups of different data under one name. The last of each:\n", name)
	for i, b := range choices {
		line := fmt.Sprintf("  %d  %s, taken %s (%s)", i+1, b.ID, topology.Ago(time.Since(b.Taken)), b.Taken.UTC().Format(time.RFC3339))
		if b.OnDisk > 0 {
			line += ", " + topology.DataSize(b.OnDisk)
		}
		if b.Lineage == "" {
			line += ", by an earlier release"
		} else if i == 0 && doubt.MayBeEmpty {
			line += ", the only one since the copy began anew"
		}
		fmt.Fprintln(c.errs, line)
	}
	fmt.Fprintf(c.errs, "Which one (1-%d)? ", len(choices))
	var n int
	if _, err := fmt.Fscanln(c.in, &n); err != nil || n < 1 || n > len(choices) {
		return last, fmt.Errorf("restore %s: no backup was chosen; nothing was done", name)
	}
	return choices[n-1], nil
}
