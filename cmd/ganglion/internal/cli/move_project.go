package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
)

// runProject moves those copies of a project that have data.
func (m *moveCmd) runProject(ctx context.Context, project, host string) error {
	switch {
	case m.empty || m.restore:
		return usagef("move: --empty and --restore are for one app, and %s is a project; name the app", project)
	case m.fromMirror:
		return m.recoverProject(ctx, project, host)
	}

	change, err := m.cli.mesh().MoveSet(ctx, project, api.SetMoveRequest{Host: host})
	if err != nil {
		return err
	}
	if !m.detach {
		if _, err := change.Wait(ctx, m.timeout); err != nil {
			return reportJoined(m.cli, err)
		}
	}
	return m.printProjectMoved(project, host, change.Response.Copies)
}

// recoverProject starts the copies of a project on a host from their mirrors. It first prints the time of each mirror's data,
// and asks for confirmation.
func (m *moveCmd) recoverProject(ctx context.Context, project, host string) error {
	planned, err := m.cli.mesh().RecoverSet(ctx, project, api.SetRecoverRequest{Host: host, DryRun: true})
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if err := m.confirmMirrors(project, host, planned.Response); err != nil {
		return err
	}

	req := api.SetRecoverRequest{Host: host}
	for _, r := range planned.Response.Copies {
		req.Copies = append(req.Copies, r.Copy)
	}
	change, err := m.cli.mesh().RecoverSet(ctx, project, req)
	if err != nil {
		return err
	}

	var started []string
	if m.detach {
		err = change.Shortfall()
		for _, r := range change.Response.Copies {
			if r.Waits == "" {
				started = append(started, r.Copy)
			}
		}
	} else {
		var done []client.PartResult
		done, err = change.Wait(ctx, m.timeout)
		for _, part := range done {
			started = append(started, part.Name)
		}
	}

	switch {
	case err == nil:
		return m.printProjectMoved(project, host, change.Response.Copies)
	case m.format.isJSON() || len(started) > 0:
		return cmp.Or(m.printProjectMoved(strings.Join(started, ", "), host, change.Response.Copies), reportJoined(m.cli, err))
	}
	return reportJoined(m.cli, err)
}

// confirmMirrors prints the time of the data that each copy would start from, and asks whether to go on.
func (m *moveCmd) confirmMirrors(project, host string, planned api.SetRecoverResponse) error {
	for _, down := range planned.Down {
		if !m.yes { // otherwise the outcome names it at once
			printWarnings(m.cli, down.String())
		}
	}
	var moments []time.Time
	for _, r := range planned.Copies {
		printWarnings(m.cli, r.Warnings...)
		fmt.Fprintf(m.cli.errs, "%s starts from %s\n", r.Copy, recoverySourceText(r, time.Now()))
		moments = append(moments, r.Taken)
	}
	question := "Start them on host " + host + "?"
	if apart := slices.MaxFunc(moments, time.Time.Compare).Sub(slices.MinFunc(moments, time.Time.Compare)); apart >= time.Second {
		question = fmt.Sprintf("These moments differ by %s. %s", apart.Round(time.Second), question)
	}
	return m.cli.confirm(m.yes, "move "+project+" from its mirrors", question)
}

func (m *moveCmd) printProjectMoved(project, host string, answers any) error {
	switch {
	case m.format.isJSON():
		return m.cli.printJSON(answers)
	case m.detach:
		fmt.Fprintf(m.cli.out, "%s: its data moves to %s\n", project, host)
	default:
		fmt.Fprintf(m.cli.out, "%s: has its data on %s\n", project, host)
	}
	return nil
}
