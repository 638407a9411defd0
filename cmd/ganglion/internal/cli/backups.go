package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/data/series"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

const noBackupTargetsText = `no backup targets; declare backup_target "NAME" {...}`

func backupCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "backup", Short: "Manage the backups of volumes and of the mesh", Args: cobra.ArbitraryArgs, RunE: helpOrUnknown}
	cmd.AddCommand(backUpNowCommand(c), backUpMeshCommand(c), restoreBackupCommand(c), verifyBackupCommand(c), listBackupsCommand(c),
		listBackupFilesCommand(c), copyFromBackupCommand(c), checkTargetCommand(c), initTargetCommand(c))
	return cmd
}

func listBackupsCommand(c *cli) *cobra.Command {
	var q api.BackupQuery
	cmd := &cobra.Command{
		Use: "list [APP[/N]]", Aliases: []string{"ls"}, Short: "List the backups in the targets", Args: checkArgs(cobra.MaximumNArgs(1)),
		Long: `The leader reads the backups from the repositories, so the list also has those of
deleted apps. If a target cannot be read, the command lists the others and exits with 1.`,
	}
	cmd.Flags().StringVar(&q.Target, "target", "", "read only this backup target")
	cmd.Flags().StringVar(&q.Mesh, "mesh", "", "list the backups that the mesh of this name made")
	f := formatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 {
			q.Of = args[0]
		}
		list, err := c.mesh().Backups(cmd.Context(), q)
		// The argument was first tried as an app name, because deleted apps can have backups too. If that found nothing, try
		// it as a Compose service name.
		if len(list.Backups) == 0 && q.Of != "" {
			if t, unknown := c.findTarget(cmd.Context(), "backup list", q.Of); unknown == nil && t.String() != q.Of {
				q.Of = t.String()
				list, err = c.mesh().Backups(cmd.Context(), q)
			}
		}
		if err == nil {
			list, err = addBackupsOfLenders(cmd.Context(), c, list, q)
		}
		if err != nil {
			return err
		}

		if f.isJSON() {
			err = c.printJSON(list)
		} else {
			printBackups(c, list, time.Now())
		}

		var unread []string
		for _, t := range list.Targets {
			if t.Error != "" {
				unread = append(unread, "backup target "+t.Name+": "+t.Error)
			}
		}
		return cmp.Or(err, reportAllFailures(c, unread))
	}
	return cmd
}

// addBackupsOfLenders adds to the answer of a query the backups of the apps whose volumes the queried app mounts.
func addBackupsOfLenders(ctx context.Context, c *cli, list api.Backups, q api.BackupQuery) (api.Backups, error) {
	for _, lender := range c.findVolumeUser(ctx, target{app: q.Of}).lenders {
		q.Of = lender.Name
		more, err := c.mesh().Backups(ctx, q)
		if err != nil {
			return list, err
		}
		list.Backups = append(list.Backups, more.Backups...)
		if slices.ContainsFunc(more.Targets, func(t api.BackupTarget) bool { return t.Error != "" }) {
			list.Targets = more.Targets
		}
	}
	slices.SortStableFunc(list.Backups, func(a, b api.Backup) int { return a.Taken.Compare(b.Taken) })
	return list, nil
}

// reportAllFailures prints each failure but the last, and returns that one as the error.
func reportAllFailures(c *cli, failures []string) error {
	if len(failures) == 0 {
		return nil
	}
	for _, line := range failures[:len(failures)-1] {
		fmt.Fprintln(c.errs, textfile.Escaped(line))
	}
	return errors.New(failures[len(failures)-1])
}

func printBackups(c *cli, list api.Backups, now time.Time) {
	if len(list.Targets) == 0 {
		fmt.Fprintln(c.errs, noBackupTargetsText)
		return
	}

	t := newTable("COPY", "TAKEN", "AGE", "SIZE", "TARGET", "ID")
	for _, b := range list.Backups {
		size := "-"
		if b.Bytes > 0 {
			size = bytesize.Decimal(b.Bytes)
		}
		t.addRow(textfile.Escaped(cmp.Or(b.Copy, "(mesh)")), b.Taken.UTC().Format(time.RFC3339), ageText(b.Taken, now), size, b.Target, b.ID)
	}
	if len(list.Backups) > 0 {
		c.printTable(t)
	} else {
		fmt.Fprintln(c.errs, "no backups found")
	}

	printBackupChores(c, list.Targets, now)
	printBackupNotes(c, list.Backups, now)
	for _, target := range list.Targets {
		if len(target.OtherMeshes) > 0 {
			fmt.Fprintf(c.errs, "%s also has backups of other meshes: %s; --mesh NAME lists them\n",
				target.Name, textfile.Escaped(strings.Join(target.OtherMeshes, ", ")))
		}
	}
}

// printBackupNotes warns about listed backups that have failed their proof, that another mesh of the same name made, or
// that are dated in the future.
func printBackupNotes(c *cli, list []api.Backup, now time.Time) {
	var foreign, misdated, failed []string
	for _, b := range list {
		if b.Foreign {
			foreign = append(foreign, b.ID)
		}
		if b.ProofFailed {
			failed = append(failed, b.ID)
		}
		if b.Taken.After(now.Add(series.ClockSkew)) {
			misdated = append(misdated, b.ID)
		}
	}
	if len(failed) > 0 {
		fmt.Fprintf(c.errs, "failed the proof: %s\n", phrase.List(failed))
	}
	if len(foreign) > 0 {
		fmt.Fprintf(c.errs, "another mesh with the same name has made %s; this mesh removes none of them\n", phrase.List(foreign))
	}
	if len(misdated) > 0 {
		fmt.Fprintf(c.errs, "dated in the future: %s; check the clocks of the hosts\n", phrase.List(misdated))
	}
}

// printBackupChores prints the state of each periodic task (chore) of the backup targets, and then the reason of each
// failure.
func printBackupChores(c *cli, targets []api.BackupTarget, now time.Time) {
	t := newTable("TARGET", "CHORE", "STATE", "LAST SUCCESS", "NEXT")
	var reasons []string
	for _, target := range targets {
		for _, x := range target.Chores {
			state, done, next := "ok", "never", "now"
			switch {
			case x.Why != "":
				state = "failed"
			case x.Late:
				state = "late"
			case x.Done.IsZero():
				state = "new"
			}
			if !x.Done.IsZero() {
				done = ageText(x.Done, now) + " ago"
			}
			if x.Running {
				next = "running"
			} else if x.Next.After(now) {
				next = x.Next.UTC().Format(time.RFC3339)
			}

			t.addRow(x.Target, string(x.Kind), state, done, next)
			if x.Why != "" && target.Error == "" { // skip an unreadable target, whose current error is printed at the end
				reasons = append(reasons, fmt.Sprintf("%s, %s: %s", x.Target, x.Kind, textfile.Escaped(x.Why)))
			}
		}
	}

	if len(t.rows) == 0 {
		return
	}
	fmt.Fprintln(c.out)
	c.printTable(t)
	for _, line := range reasons {
		fmt.Fprintln(c.out, line)
	}
}
