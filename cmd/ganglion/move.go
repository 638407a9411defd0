package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

const moveLong = `Moves one copy of an app to another host. An app with one copy needs no number.

The data of an app with volumes goes with the copy: it is copied while the copy
runs, then the copy stops, its last writes are copied, and it starts on HOST. If
anything fails before that, the copy starts again where it was. To end a move that is
under way, move the copy back to its host.

With --empty the copy starts on HOST without its data, which stays where it is.`

// moveCmd is one move command.
type moveCmd struct {
	cli                *cli
	empty, detach, yes bool
	timeout            time.Duration
	format             *format
}

func moveCommand(c *cli) *cobra.Command {
	m := &moveCmd{cli: c}
	cmd := &cobra.Command{Use: "move APP[/COPY] HOST", Short: "Move a copy to another host, with its data", Long: moveLong, Args: args(cobra.ExactArgs(2))}
	cmd.Flags().BoolVar(&m.empty, "empty", false, "start it there without its data, which stays where it is")
	cmd.Flags().BoolVar(&m.detach, "detach", false, "return when the move has begun")
	cmd.Flags().BoolVar(&m.yes, "yes", false, "do not ask")
	durationFlag(cmd, &m.timeout, "timeout", 10*time.Minute, "how long to wait without progress")
	m.format = formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := parseTarget("move", args[0])
		if err != nil {
			return err
		}
		if err := checkName("move", args[1]); err != nil {
			return err
		}
		return m.run(cmd.Context(), t, args[1])
	}
	return cmd
}

func (m *moveCmd) run(ctx context.Context, t target, host string) error {
	if m.empty {
		question := fmt.Sprintf("Start %s on host %s without its data?", t, host)
		if err := m.cli.confirm(m.yes, "move "+t.String(), question); err != nil {
			return err
		}
	}
	client, err := m.cli.dial()
	if err != nil {
		return err
	}
	defer client.CloseIdle()
	var begun api.MoveResponse
	err = client.Post(ctx, "/v1/apps/"+t.app+"/move", t.query(), api.MoveRequest{Host: host, Empty: m.empty}, &begun)
	switch {
	case err != nil && strings.Contains(err.Error(), `no such action "move"`):
		return fmt.Errorf("move %s: the agents of this mesh are of an earlier release, which moves no single copies: upgrade them, or drain the host", t)
	case err != nil:
		return err
	}
	printLeft(m.cli, begun.Left)
	as := begun.Copy
	if !m.detach {
		w := &watch{client: client, app: t.app, retryLimit: readRetryLimit, renews: true}
		err := m.cli.await(ctx, w, m.timeout, func(list []topology.AppStatus) verdict {
			v, name := judgeMove(begun, list)
			as = name
			return v
		})
		if err != nil {
			return fmt.Errorf("move %s to %s: %w", begun.Copy, host, err)
		}
	}
	switch {
	case m.format.json():
		return m.cli.printJSON(begun)
	case m.detach:
		fmt.Fprintf(m.cli.out, "%s: moves to %s\n", begun.Copy, host)
	case as != begun.Copy:
		fmt.Fprintf(m.cli.out, "%s: runs on %s as %s and is ready\n", begun.Copy, host, as)
	default:
		fmt.Fprintf(m.cli.out, "%s: runs on %s and is ready\n", begun.Copy, host)
	}
	return nil
}

// judgeMove checks the progress of a move, and returns the copy's name after it. A copy
// without data may get a new name. Its move is done when a ready copy is on the target
// host and the original is gone.
func judgeMove(m api.MoveResponse, list []topology.AppStatus) (v verdict, as string) {
	if len(list) == 0 {
		return verdict{fail: fmt.Errorf("its app was deleted meanwhile")}, m.Copy
	}
	var own, there *topology.CopyStatus
	for i, cp := range list[0].Copies {
		if cp.ID == m.Copy {
			own = &list[0].Copies[i]
		}
		if cp.Host == m.To && cp.Ready && cp.Role == "" {
			there = &list[0].Copies[i]
		}
	}
	for _, d := range list[0].Data {
		if d.Copy != m.Copy {
			continue
		}
		if d.Moving != nil {
			return verdict{wait: movingLine(d), mark: fmt.Sprint(d.Moving.Bytes, d.Moving.Stopped)}, m.Copy
		}
		if d.Host != m.To {
			return verdict{fail: fmt.Errorf("it stays on %s: %s", d.Host, cmp.Or(d.Stayed, "the move was ended by somebody else"))}, m.Copy
		}
	}
	switch {
	case own != nil && own.Host == m.To:
		return verdict{done: own.Ready || own.State == topology.CopyStopped, wait: copyLine(*own)}, m.Copy
	case own == nil && there != nil:
		return verdict{done: true}, there.ID
	case own != nil:
		return verdict{wait: copyLine(*own)}, m.Copy
	}
	return verdict{wait: notSteadyLine(list[0])}, m.Copy
}

// copyDataLine says where the data of a copy is.
func copyDataLine(d topology.CopyData, now time.Time) string {
	if d.Moving != nil {
		return movingLine(d)
	}
	line := fmt.Sprintf("%s: its data is on %s", d.Copy, d.Host)
	if d.Bytes > 0 {
		line += " (" + topology.DataSize(d.Bytes)
		if !d.Written.IsZero() {
			line += ", written " + topology.Ago(now.Sub(d.Written))
		}
		line += ")"
	}
	if d.OlderHost != "" {
		line += fmt.Sprintf("; it began empty at %s, and its older data is on %s", d.Emptied.Format(time.RFC3339), d.OlderHost)
	}
	if d.Loss != "" {
		line += "; it may have lost writes: " + oneLine(d.Loss)
	}
	if d.Stayed != "" {
		line += "; its last move failed, " + oneLine(d.Stayed)
	}
	return line
}

// movingLine describes the progress of a data transfer.
func movingLine(d topology.CopyData) string {
	m := d.Moving
	line := fmt.Sprintf("%s: %s of %s copied to %s", d.Copy, topology.DataSize(m.Bytes), topology.DataSize(max(m.Total, m.Bytes)), m.To)
	if m.Bytes+m.Total == 0 {
		line = fmt.Sprintf("%s: moves with its data to %s", d.Copy, m.To)
	}
	if m.Stopped {
		line += "; it has stopped on " + d.Host + ", and what it wrote last is copied"
	}
	if m.Why != "" {
		line += "; " + oneLine(m.Why)
	}
	return line
}
