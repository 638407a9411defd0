package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func checkTargetCommand(c *cli) *cobra.Command {
	var req api.CheckRequest
	cmd := &cobra.Command{
		Use: "check [TARGET]", Short: "Check the repositories now, and remove old backups", Args: checkArgs(cobra.MaximumNArgs(1)),
		Long: `Has the leader do now what the schedule check of a target does: it checks the
repository, reads a thirtieth of its data, looks for the last backup of each copy, and
removes the backups that keep does not cover. The command waits for the outcome. If
you interrupt it, the check goes on. Only backup verify shows that a backup works.`,
	}
	cmd.Flags().BoolVar(&req.ReadAll, "read-all", false, "read all data of the repository")
	dryRun := cmd.Flags().Bool("dry-run", false, "only list the backups that a check would remove")
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *dryRun && req.ReadAll {
			return usagef("backup check: --dry-run reads no data; leave --read-all out")
		}
		names, err := backupTargetNames(cmd.Context(), c, args)
		if err != nil {
			return err
		}
		if *dryRun {
			return listExpiredBackups(cmd.Context(), c, names, f)
		}
		return checkBackupTargets(cmd.Context(), c, names, req, f)
	}
	return cmd
}

func checkBackupTargets(ctx context.Context, c *cli, names []string, req api.CheckRequest, f *outputFormat) (err error) {
	var outcomes []client.TargetCheck
	var failures []string

	for _, name := range names {
		c.showProgress("checking " + name)
		done, err := c.mesh().CheckBackupTarget(ctx, name, req)
		c.showProgress("")
		if err != nil {
			return err
		}
		if outcomes = append(outcomes, done); done.Why != "" {
			failures = append(failures, "backup target "+name+": "+done.Why)
		}
		if f.isJSON() {
			continue
		}
		if done.Why == "" {
			fmt.Fprintf(c.out, "%s: no errors found%s\n", name, checkCoverageText(done.CheckReport))
		}
		printRemovedBackups(c, "removed", done.Removed)
	}

	if f.isJSON() {
		err = c.printJSON(outcomes)
	}
	return cmp.Or(err, reportAllFailures(c, failures))
}

// checkCoverageText returns a message suffix that says how much of a repository a check has read.
func checkCoverageText(r api.CheckReport) string {
	var text string
	switch r.Parts {
	case 0:
		return ""
	case 1:
		text = " in its structure and all of its data"
	default:
		text = fmt.Sprintf(" in its structure and 1/%d of its data (--read-all reads all)", r.Parts)
	}

	switch r.Copies {
	case 0:
		return text + "; no host reports a backup in it"
	case 1:
		return text + "; it has the last backup of 1 copy"
	}
	return fmt.Sprintf("%s; it has the last backup of %d copies", text, r.Copies)
}

func listExpiredBackups(ctx context.Context, c *cli, names []string, f *outputFormat) error {
	all := []api.Backup{}
	for _, name := range names {
		list, err := c.mesh().ExpiredBackups(ctx, name)
		if err != nil {
			return err
		}
		all = append(all, list...)
	}

	switch {
	case f.isJSON():
		return c.printJSON(all)
	case len(all) == 0:
		fmt.Fprintln(c.out, "a check would remove no backup")
	}
	printRemovedBackups(c, "would remove", all)
	return nil
}

func printRemovedBackups(c *cli, verb string, list []api.Backup) {
	for _, b := range list {
		fmt.Fprintf(c.out, "%s: %s backup %s of %s, taken %s\n",
			b.Target, verb, b.ID, textfile.Escaped(cmp.Or(b.Copy, "the mesh")), b.Taken.UTC().Format(time.RFC3339))
	}
}

// backupTargetNames returns the backup target that the arguments name, or all declared targets if they name none.
func backupTargetNames(ctx context.Context, c *cli, named []string) (names []string, err error) {
	if len(named) > 0 {
		return named, checkName("backup check", named[0])
	}

	in, err := c.mesh().Declared(ctx, client.Selection{})
	if err != nil {
		return nil, err
	}
	for _, t := range in.BackupTargets {
		names = append(names, t.Name)
	}
	if len(names) == 0 {
		return nil, errors.New("backup check: " + noBackupTargetsText)
	}
	return names, nil
}
