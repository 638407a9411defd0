package watch

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// PlainError replaces the error of a read whose connection broke or timed out. That error has a URL and the socket of an ssh
// tunnel, which mean nothing to the user and differ between attempts.
func PlainError(err error) error {
	_, fromAgent := errors.AsType[*api.Error](err)
	switch {
	case fromAgent:
		return err
	case errors.Is(err, context.DeadlineExceeded):
		return errors.New("no answer came in time")
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return errors.New("the connection to the agent broke")
	}
	return err
}

// WhatIf asks the leader what the loss of hosts would do. It changes nothing.
func WhatIf(ctx context.Context, mesh *client.Client, hosts []string) (overview.WhatIf, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	apps, err := mesh.Apps(ctx)
	if err != nil {
		return overview.WhatIf{}, err
	}
	return simulateHostLoss(ctx, mesh, apps, hosts)
}

func simulateHostLoss(ctx context.Context, mesh *client.Client, apps []topology.AppStatus, hosts []string) (overview.WhatIf, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	p, err := mesh.Plan(ctx, client.Declaration{}, client.WhatIf{Lose: hosts})
	if err != nil {
		return overview.WhatIf{}, err
	}
	return overview.DescribeHostLoss(apps, hosts, p, time.Now()), nil
}

// StatusDescriber describes apps, copies and hosts from one reading of the mesh's state.
type StatusDescriber struct {
	mesh *client.Client
	in   *overview.Input // nil if the state could not be read
}

// NewStatusDescriber reads the current state.
func NewStatusDescriber(ctx context.Context, mesh *client.Client) StatusDescriber {
	in := overview.Input{}
	leaderCtx, cancel := context.WithTimeout(ctx, slowReadAfter)
	defer cancel()
	var err error

	reads := mesh.Stale()
	if in.Apps, _, err = reads.Apps(leaderCtx, ""); reads.Leaderless != nil {
		in.Fault = &troubles.Fault{NoLeader: true, Leaderless: reads.Leaderless}
		in.Hosts, err = reads.Hosts(ctx)
	} else if err == nil {
		in.Mesh, _ = mesh.Mesh(ctx) // ignore an error: the result is needed only to suggest a remedy
		in.Hosts, err = mesh.Hosts(ctx)
	} else if leaderCtx.Err() != nil || api.CodeOf(err) == api.CodeNoLeader {
		in.Fault = &troubles.Fault{NoLeader: true}
		in.Hosts, err = mesh.Local().Hosts(ctx)
	}
	if err != nil {
		return StatusDescriber{}
	}
	return StatusDescriber{mesh, &in}
}

// Describe describes an app, a copy or a host in sentences. causes are the events that led to its state. It returns nil if
// the state could not be read.
func (d StatusDescriber) Describe(ctx context.Context, target string, causes []events.Event) []string {
	if d.in == nil {
		return nil
	}
	in := *d.in
	in.History = overview.NewHistory()

	// The events passed in say nothing about healthy copies. Fetch those of the last restarted copy too, so that its restart
	// can be explained.
	if id := lastRestartedCopy(in.Apps, target); id != "" {
		more, _ := d.mesh.Why(ctx, id)
		causes = slices.Concat(causes, more.Events)
	}
	for _, e := range slices.SortedStableFunc(slices.Values(causes), func(a, b events.Event) int { return a.Time.Compare(b.Time) }) {
		in.History.Add(e)
	}
	return overview.DescribeStatus(in, target, time.Now())
}

// lastRestartedCopy returns the id of an app's most recently restarted copy or, if none has restarted, of the most recently
// started one. It returns "" unless the app is steady.
func lastRestartedCopy(apps []topology.AppStatus, app string) string {
	for _, st := range apps {
		if st.App == app && st.State == topology.AppSteady && len(st.Copies) > 0 {
			return slices.MaxFunc(st.Copies, func(a, b topology.CopyStatus) int {
				return cmp.Or(min(a.Restarts, 1)-min(b.Restarts, 1), a.Since.Compare(b.Since))
			}).ID
		}
	}
	return ""
}

// Why returns the events that led to the state of an app, a copy such as "web/2", or a host.
// Each cause stands before its effect.
func Why(ctx context.Context, mesh *client.Client, target string) ([]overview.EventSummary, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	why, err := mesh.Why(ctx, target)
	if err != nil {
		return nil, err
	}
	lines := make([]overview.EventSummary, len(why.Events))
	for i, e := range why.Events {
		lines[i] = overview.NewEventSummary(e)
	}
	return lines, nil
}

// Rollback returns the action that takes an app back to its last good version, or nil if it has none. It changes nothing.
func Rollback(ctx context.Context, mesh *client.Client, app string) (*troubles.Action, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	history, err := mesh.History(ctx, app)
	if action, ok := overview.Rollback(app, history); ok {
		return &action, nil
	}
	return nil, err
}

// PostAction sends the POST of an overview.Action, and decodes the answer into out unless that is nil.
func PostAction(ctx context.Context, mesh *client.Client, path string, body, out any) error {
	agent, err := wire.Of(mesh)
	if err != nil {
		return err
	}
	return agent.PostOnce(ctx, path, rand.Text(), body, out)
}

// maxOutputLine bounds the bytes of one OutputLine.
const maxOutputLine = 2000

// OutputLine is one line that a copy wrote, without control characters.
type OutputLine struct {
	Copy  string
	Text  string
	Error bool // Text is the reason why the output cannot be read

	start int // which start of the copy wrote the line
}

// Output passes the output of an app or a copy to yield, until yield returns false.
func Output(ctx context.Context, mesh *client.Client, target string, query client.LogOptions, yield func([]OutputLine) bool) error {
	for chunk, err := range mesh.Logs(ctx, target, query) {
		if err != nil {
			return err
		}
		if lines := linesOf(chunk); len(lines) > 0 && !yield(lines) {
			break
		}
	}
	return nil
}

func linesOf(chunk api.LogChunk) (lines []OutputLine) {
	for text := range strings.Lines(chunk.Data + chunk.Error) {
		lines = append(lines, OutputLine{chunk.Copy, phrase.Printable(clip.To(text, maxOutputLine)), chunk.Error != "", chunk.Start})
	}
	return lines
}
