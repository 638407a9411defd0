package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

const noTargets = `no backup targets; declare backup_target "NAME" {...}`

func backupCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "backup", Short: "Manage the backups of volumes and of the mesh", Args: cobra.ArbitraryArgs, RunE: helpOrUnknown}
	cmd.AddCommand(backUpNowCommand(c), backUpMeshCommand(c), restoreBackupCommand(c), listBackupsCommand(c), checkTargetCommand(c), initTargetCommand(c))
	return cmd
}

func listBackupsCommand(c *cli) *cobra.Command {
	var q api.BackupQuery
	cmd := &cobra.Command{
		Use: "list [APP[/N]]", Aliases: []string{"ls"}, Short: "List the backups in the targets", Args: args(cobra.MaximumNArgs(1)),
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
		if len(list.Backups) == 0 && q.Of != "" { // the backups of a deleted app come before a service of its name
			if t, unknown := c.findTarget(cmd.Context(), "backup list", q.Of); unknown == nil && t.String() != q.Of {
				q.Of = t.String()
				list, err = c.mesh().Backups(cmd.Context(), q)
			}
		}
		if err != nil {
			return err
		}
		if f.json() {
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
		return cmp.Or(err, failWithAll(c, unread))
	}
	return cmd
}

// failWithAll prints each failure but the last, and returns that one as the error.
func failWithAll(c *cli, failures []string) error {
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
		fmt.Fprintln(c.errs, noTargets)
		return
	}
	t := newTable("COPY", "TAKEN", "AGE", "SIZE", "TARGET", "ID")
	for _, b := range list.Backups {
		size := "-"
		if b.Bytes > 0 {
			size = bytesText(b.Bytes)
		}
		t.row(textfile.Escaped(cmp.Or(b.Copy, "(mesh)")), b.Taken.UTC().Format(time.RFC3339), ago(b.Taken, now), size, b.Target, b.ID)
	}
	if len(list.Backups) > 0 {
		c.printTable(t)
	} else {
		fmt.Fprintln(c.errs, "no backups found")
	}
	printChores(c, list.Targets, now)
	for _, target := range list.Targets {
		if len(target.OtherMeshes) > 0 {
			fmt.Fprintf(c.errs, "%s also has backups of other meshes: %s; --mesh NAME lists them\n", target.Name, textfile.Escaped(strings.Join(target.OtherMeshes, ", ")))
		}
	}
}

// printChores prints a line for each chore, and below them the reason of each failure.
func printChores(c *cli, targets []api.BackupTarget, now time.Time) {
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
				done = ago(x.Done, now) + " ago"
			}
			if x.Running {
				next = "running"
			} else if x.Next.After(now) {
				next = x.Next.UTC().Format(time.RFC3339)
			}
			t.row(x.Target, string(x.Kind), state, done, next)
			if x.Why != "" && target.Error == "" { // else the command ends with the present cause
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

func checkTargetCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "check [TARGET]", Short: "Check the repositories now, and remove old backups", Args: args(cobra.MaximumNArgs(1)),
		Long: `Has the leader do now what the schedule check of a target does: it checks the
repository, reads a thirtieth of its data, and removes the backups that keep does not
cover. The command waits for the outcome. If you interrupt it, the check goes on.`,
	}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		names, err := targetNames(cmd.Context(), c, args)
		if err != nil {
			return err
		}
		var outcomes []api.BackupChore
		var failures []string
		for _, name := range names {
			c.progress("checking " + name)
			chore, err := c.mesh().CheckBackupTarget(cmd.Context(), name)
			c.progress("")
			if err != nil {
				return err
			}
			if outcomes = append(outcomes, chore); chore.Why != "" {
				failures = append(failures, "backup target "+name+": "+chore.Why)
			} else if !f.json() {
				fmt.Fprintf(c.out, "%s: no errors found\n", name)
			}
		}
		if f.json() {
			err = c.printJSON(outcomes)
		}
		return cmp.Or(err, failWithAll(c, failures))
	}
	return cmd
}

// targetNames returns the named target, or all targets.
func targetNames(ctx context.Context, c *cli, named []string) (names []string, err error) {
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
		return nil, errors.New("backup check: " + noTargets)
	}
	return names, nil
}
