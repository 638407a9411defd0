package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// backupFlags are the flags that select one backup of a copy.
type backupFlags struct {
	api.BackupChoice
	at string
}

func (f *backupFlags) addTo(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.at, "at", "", "take the last backup up to this time, such as 2026-03-01T12:00:00Z, '2026-03-01 12:00' or 2h (ago)")
	cmd.Flags().StringVar(&f.ID, "id", "", "take the backup with this id")
	cmd.Flags().StringVar(&f.Target, "target", "", "read this backup target (default: the one that APP declares)")
	cmd.Flags().StringVar(&f.Mesh, "mesh", "", "take a backup that the mesh of this name made")
}

// parseAt parses --at into the At field.
func (f *backupFlags) parseAt() (err error) {
	if f.at != "" {
		f.At, err = parseTimeOrAge(f.at, time.Now())
	}
	return err
}

// resolvePath turns an argument of the form APP[/COPY][:PATH] and the flags into a path in a backup.
func (f *backupFlags) resolvePath(ctx context.Context, c *cli, command, arg string) (client.BackupPath, error) {
	name, path, _ := splitCopyPath(arg)
	t, err := c.parseOrFindTarget(ctx, command, name) // accept unknown app names, because a deleted app still has backups
	if err == nil {
		if known, unknown := c.findTarget(ctx, command, name); unknown == nil {
			t, path = c.findVolumeUser(ctx, known).locateFile(path)
		}
	}
	err = cmp.Or(err, f.parseAt())
	f.Of = t.String()
	return client.BackupPath{Backup: f.BackupChoice, Path: path}, err
}

func listBackupFilesCommand(c *cli) *cobra.Command {
	var choice backupFlags
	cmd := &cobra.Command{
		Use: "files APP[/COPY][:PATH]", Short: "List the files in a backup", Args: checkArgs(cobra.ExactArgs(1)),
		Long: `Lists all files of the last backup, or those below PATH. The paths are those that
backup cp takes. With -o json each line is one file. Only those who may use exec
may use this command.`,
		Example: "  ganglion backup files photos\n  ganglion backup files photos:data/2026 --at 48h",
	}

	choice.addTo(cmd)
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		from, err := choice.resolvePath(cmd.Context(), c, "backup files", args[0])
		if err != nil {
			return err
		}

		b, err := c.mesh().BackupFiles(cmd.Context(), from, func(file api.BackupFile) (err error) {
			if f.isJSON() {
				return json.NewEncoder(c.out).Encode(file)
			}
			_, err = fmt.Fprintf(c.out, "%s %12d %s %s\n", file.Mode, file.Bytes, file.Modified.UTC().Format(time.RFC3339), textfile.Escaped(file.Path))
			return err
		})
		return printBackupUsed(c, b, err)
	}
	return cmd
}

func copyFromBackupCommand(c *cli) *cobra.Command {
	var choice backupFlags
	cmd := &cobra.Command{
		Use: "cp APP[/COPY]:PATH DEST", Short: "Copy a file or a directory out of a backup", Args: checkArgs(cobra.ExactArgs(2)),
		Long: `Copies PATH from the last backup to this machine, by the rules of ganglion cp. The backup
of a dump has one file, with the name dump. The app and its data are not touched. Only
those who may use exec may use this command.`,
		Example: "  ganglion backup cp photos:data/2026/cat.jpg .\n  ganglion backup cp db:dump db.sql --at '2026-03-01 12:00'",
	}
	choice.addTo(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, path, ok := splitCopyPath(args[0]); !ok || path == "" || args[1] == "" || args[1] == "-" {
			return usagef("backup cp: write the source as APP:VOLUME/PATH, and name a local file or directory")
		}
		from, err := choice.resolvePath(cmd.Context(), c, "backup cp", args[0])
		if err != nil {
			return err
		}
		b, err := c.mesh().CopyFromBackup(cmd.Context(), from, args[1])
		return printBackupUsed(c, b, err)
	}
	return cmd
}

// printBackupUsed prints which backup a command has read, unless err is set. It returns err.
func printBackupUsed(c *cli, b api.Backup, err error) error {
	if err == nil {
		fmt.Fprintln(c.errs, "from "+recoverySourceText(api.RecoverResponse{Backup: &b, Taken: b.Taken}, time.Now()))
	}
	return err
}
