package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

const moveLong = `Moves one copy of an app to another host. An app with one copy needs no number.

The copy's volumes and its STATE_DIR go with it: they are copied while the copy
runs, then the copy stops, its last writes are copied, and it starts on HOST. If
anything fails before that, the copy starts again where it was. To end a move that is
under way, move the copy back to its host. An app in a group takes the whole group along.
A project moves all its copies that have data, except those with peers.

With --from-mirror a copy whose host is off starts on HOST from its newest mirror.
If a project has other copies on that host, the command names them and exits with 1.
With --empty the copy starts on HOST without its data, which stays where it is.
With --restore, a copy whose host was removed waits on HOST for files from a backup.`

// moveCmd holds the flags of one run of ganglion move.
type moveCmd struct {
	cli             *cli
	empty, restore  bool
	fromMirror, yes bool
	waitFlags
}

func moveCommand(c *cli) *cobra.Command {
	m := &moveCmd{cli: c}
	cmd := &cobra.Command{
		Use: "move APP[/COPY]|PROJECT HOST", Short: "Move a copy to another host, with its data",
		Long: moveLong, Args: checkArgs(cobra.ExactArgs(2)),
	}

	cmd.Flags().BoolVar(&m.empty, "empty", false, "start it there without its data, which stays where it is")
	cmd.Flags().BoolVar(&m.restore, "restore", false, "its host was removed: wait there until ganglion cp has put its files back")
	cmd.Flags().BoolVar(&m.fromMirror, "from-mirror", false, "its host is off: start it from its newest mirror, without the later writes")
	cmd.Flags().BoolVar(&m.yes, "yes", false, "do not ask")
	m.addTo(cmd, "move")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := c.selectAppOrProject(cmd.Context(), "move", args[0])
		if err != nil {
			return err
		}
		if err := checkName("move", args[1]); err != nil {
			return err
		}
		if s.app == "" || strings.HasSuffix(args[0], "/") { // without the slash, a project with one app stands for that app
			return m.runProject(cmd.Context(), s.project, args[1])
		}
		return m.run(cmd.Context(), s.target, args[1])
	}
	return cmd
}

func (m *moveCmd) run(ctx context.Context, t target, host string) error {
	if m.empty && m.restore {
		return usagef("move: give --empty or --restore, not both")
	}
	if m.fromMirror {
		if m.empty || m.restore {
			return usagef("move: --from-mirror goes with neither --empty nor --restore")
		}
		return recoverCopy(ctx, m.cli, t, api.RecoverRequest{Host: host}, restoreConsent{yes: m.yes}, m.waitFlags)
	}

	if m.empty {
		question := fmt.Sprintf("Start %s on host %s without its data?", t, host)
		if !m.yes {
			if st, err := m.cli.mesh().Status(ctx, t.app); err == nil && st.Group != nil {
				question = fmt.Sprintf("Start %s on host %s without its data?", describeGroup(st.Group.Apps), host)
			}
		}
		if err := m.cli.confirm(m.yes, "move "+t.String(), question); err != nil {
			return err
		}
	}

	change, err := m.cli.mesh().Move(ctx, t.String(), api.MoveRequest{Host: host, Empty: m.empty, Restore: m.restore})
	if err != nil {
		return err
	}
	begun := change.Response
	warnOfUndeclaredData(m.cli, begun.Left)
	if begun.Warning != "" {
		printWarnings(m.cli, begun.Warning)
	}

	newCopyID := begun.Copy
	if !m.detach && !m.restore {
		result, err := change.Wait(ctx, m.timeout)
		if err != nil {
			return fmt.Errorf("move %s to %s: %w", begun.Copy, host, err)
		}
		newCopyID = result.Moved
	}

	switch {
	case m.format.isJSON():
		return m.cli.printJSON(begun)
	case m.restore:
		fmt.Fprintf(m.cli.out, "%s: waits on %s for its files; ganglion status %s names the directory\n", begun.Copy, host, t.app)
	case len(begun.Group) > 0 && m.detach:
		fmt.Fprintf(m.cli.out, "%s: moves to %s\n", describeGroup(begun.Group), host)
	case len(begun.Group) > 0:
		fmt.Fprintf(m.cli.out, "%s: runs on %s\n", describeGroup(begun.Group), host)
	case m.detach:
		fmt.Fprintf(m.cli.out, "%s: moves to %s\n", begun.Copy, host)
	case newCopyID != begun.Copy:
		fmt.Fprintf(m.cli.out, "%s: runs on %s as %s and is ready\n", begun.Copy, host, newCopyID)
	default:
		fmt.Fprintf(m.cli.out, "%s: runs on %s and is ready\n", begun.Copy, host)
	}
	return nil
}

func describeGroup(apps []string) string {
	return (&state.ColocationGroup{Apps: apps}).String()
}

// copyDataLine says where the data of a copy is, with a further line for its mirror and its backup.
func copyDataLine(d topology.CopyData, now time.Time) string {
	if d.Moving != nil {
		return statustext.DescribeDataMove(d)
	}
	line := fmt.Sprintf("%s: its data is on %s", d.Copy, d.Host)
	if d.Bytes > 0 {
		line += " (" + bytesize.Decimal(d.Bytes)
		if !d.Written.IsZero() {
			line += ", written " + state.Ago(now.Sub(d.Written))
		}
		line += ")"
	}

	if d.OlderHost != "" {
		line += fmt.Sprintf("; it began empty at %s, and its older data is on %s", d.Emptied.Format(time.RFC3339), d.OlderHost)
	}
	if d.Loss != "" {
		line += "; it may have lost writes: " + textfile.OneLine(d.Loss)
	}
	if d.RestoreFailed {
		line += "; its last restore failed, " + textfile.OneLine(d.Stayed)
	} else if d.Stayed != "" {
		line += "; its last move failed, " + textfile.OneLine(d.Stayed)
	}
	if k := d.Kept; k != nil && k.Relation == topology.RelationForked {
		line += fmt.Sprintf("\n%s: %s keeps other data of it (ganglion volume list %s)", d.Copy, k.Host, k.Copy.App)
	}

	if d.Mirror != nil {
		line += "\n" + d.Copy + ": mirror: " + statustext.Mirror(*d.Mirror, now)
	}
	if d.Backup != nil {
		line += "\n" + d.Copy + ": backup: " + statustext.Backup(*d.Backup, now)
	}
	return line
}
