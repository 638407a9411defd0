package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

func cpCommand(c *cli) *cobra.Command {
	var o client.CopyOptions
	cmd := &cobra.Command{
		Use: "cp SOURCE DEST", Short: "Copy files into or out of a volume, wherever its copy is",
		Long: `Copies a file or a directory between this machine and a volume of a copy, which may be
running, stopped or finished. One of SOURCE and DEST is APP[/COPY]:VOLUME[/PATH]. The
absolute path at which the copy sees the file works too, and the name state is STATE_DIR.

If DEST is a directory, SOURCE is put into it. A SOURCE that ends in /. stands for its
content. A file gets its name only when it is complete and on disk. In a volume it belongs
to the owner of its directory, unless you say --archive. Only those who may use exec may
use cp.`,
		Example: "  ganglion cp db:data/dump.sql .\n  ganglion cp ./seed db/0:data/\n  ganglion cp ./backup/. db:/var/lib/redis",
		Args:    checkArgs(cobra.ExactArgs(2)),
		RunE: func(cmd *cobra.Command, args []string) error {
			return copyFiles(cmd.Context(), c, args[0], args[1], o)
		},
	}
	cmd.Flags().BoolVarP(&o.Owners, "archive", "a", false, "keep the numeric owners; on this machine that needs root")
	return cmd
}

// splitCopyPath splits an argument of the form APP[/COPY]:PATH. ok is false for a local path; one that contains a colon
// must begin with a slash or a dot.
func splitCopyPath(arg string) (target, path string, ok bool) {
	target, path, ok = strings.Cut(arg, ":")
	return target, path, ok && !strings.HasPrefix(arg, "/") && !strings.HasPrefix(arg, ".")
}

func copyFiles(ctx context.Context, c *cli, source, dest string, o client.CopyOptions) error {
	operation := "cp " + textfile.QuoteArgForMessage(source) + " " + textfile.QuoteArgForMessage(dest)
	name, path, out := splitCopyPath(source)
	local := dest
	switch to, at, into := splitCopyPath(dest); {
	case out && into:
		return usagef("%s: both paths are in copies; copy to this machine first, and write ./ before a local name with a colon", operation)
	case !out && !into:
		return usagef("%s: neither path is in a copy; write one as APP:VOLUME/PATH", operation)
	case into:
		name, path, local = to, at, source
	}
	if local == "" || local == "-" {
		return usagef("%s: name a local file or directory; ganglion exec -i passes streams", operation)
	}

	t, err := c.findTarget(ctx, operation, name)
	if err != nil {
		return err
	}
	if out {
		err = c.mesh().CopyFrom(ctx, t.String(), path, local, o)
	} else {
		err = c.mesh().CopyTo(ctx, local, t.String(), path, o)
	}

	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("%s: interrupted; only complete files were kept", operation)
	}
	return fmt.Errorf("%s: %w", operation, err)
}
