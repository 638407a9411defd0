package cli

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

func backupCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "backup", Short: "Manage the backups of volumes and of the mesh", Args: cobra.ArbitraryArgs, RunE: helpOrUnknown}
	cmd.AddCommand(backUpNowCommand(c), restoreBackupCommand(c), listBackupsCommand(c))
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
		fmt.Fprintln(c.errs, `no backup targets; declare backup_target "NAME" {...}`)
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
	for _, target := range list.Targets {
		if len(target.OtherMeshes) > 0 {
			fmt.Fprintf(c.errs, "%s also has backups of other meshes: %s; --mesh NAME lists them\n", target.Name, textfile.Escaped(strings.Join(target.OtherMeshes, ", ")))
		}
	}
}
