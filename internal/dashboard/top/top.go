// Package top shows the overview of a mesh in a terminal.
package top

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	tea "charm.land/bubbletea/v2"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/watch"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// Run draws on the terminal until the user quits or ctx ends.
func Run(ctx context.Context, mesh *client.Client, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	a := &agent{ctx: ctx, client: mesh, endPager: func() {}}
	defer a.calls.Wait()
	defer cancel()
	// The default of 60 frames a second costs CPU time while nothing changes.
	a.program = tea.NewProgram(&model{agent: a}, tea.WithContext(ctx), tea.WithInput(in), tea.WithOutput(out), tea.WithoutSignalHandler(), tea.WithFPS(20))
	a.calls.Go(func() { watch.Run(ctx, mesh, func(o overview.Overview) { a.program.Send(o) }) })
	if _, err := a.program.Run(); err != nil && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("draw on the terminal: %w", err)
	}
	return nil
}

// agent runs the model's requests in the background, and sends the results to the model. Only the model calls its methods.
type agent struct {
	ctx      context.Context
	client   *client.Client
	program  *tea.Program
	calls    sync.WaitGroup
	endPager context.CancelFunc
}

// streamToPager starts a request that sends lines to a pager, until closePager is called.
func (a *agent) streamToPager(p *pager, read func(ctx context.Context, send func(...string)) error) {
	ctx, cancel := context.WithCancel(a.ctx)
	a.endPager = cancel
	a.calls.Go(func() {
		defer cancel()
		send := func(lines ...string) { a.program.Send(pagerLines{p, lines}) }
		if err := read(ctx, send); err != nil && ctx.Err() == nil {
			send(err.Error())
		}
	})
}

func (a *agent) closePager() { a.endPager() }

func (a *agent) showLogs(p *pager, target string) {
	a.streamToPager(p, func(ctx context.Context, send func(...string)) error {
		return watch.Output(ctx, a.client, target, client.LogOptions{Follow: true, Tail: 200}, func(lines []watch.OutputLine) bool {
			texts := make([]string, len(lines))
			for i, l := range lines {
				if texts[i] = l.Text; l.Copy != target {
					texts[i] = l.Copy + "  " + l.Text
				}
			}
			send(texts...)
			return true
		})
	})
}

func (a *agent) showCausingEvents(p *pager, target string) {
	a.streamToPager(p, func(ctx context.Context, send func(...string)) error {
		lines, err := watch.Why(ctx, a.client, target)
		if err == nil && len(lines) == 0 {
			send("No event of " + target + " is on record.")
		}
		send(formatEventLines(lines)...)
		return err
	})
}

func (a *agent) showRuleStates(p *pager, rule string) {
	a.streamToPager(p, func(ctx context.Context, send func(...string)) error {
		states, err := watch.RuleStates(ctx, a.client, rule)
		if err == nil {
			send(formatRuleStates(states)...)
		}
		return err
	})
}

func (a *agent) runAction(action troubles.Action) {
	a.calls.Go(func() {
		result := actionResult(action.Label + ": the mesh has accepted it.")
		if err := watch.PostAction(a.ctx, a.client, action.Path, action.Body, nil); err != nil {
			result = actionResult(action.Label + " failed: " + err.Error())
		}
		a.program.Send(result)
	})
}
