package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
)

// runProject moves those copies of a project that have data. It starts all moves before it waits for any.
func (m *moveCmd) runProject(ctx context.Context, project, host string) error {
	if m.empty || m.restore {
		return usagef("move: --empty and --restore are for one app, and %s is a project; name the app", project)
	}
	copies, err := m.copiesToMove(ctx, project, host)
	if err != nil {
		return err
	}
	if m.fromMirror {
		return m.recoverProject(ctx, project, host, copies)
	}

	var changes []*client.Change[api.MoveResponse]
	begun := []api.MoveResponse{}
	for _, id := range copies {
		change, err := m.cli.mesh().Move(ctx, id, api.MoveRequest{Host: host})
		if err != nil {
			return fmt.Errorf("%w; %d of %d moves have begun", err, len(begun), len(copies))
		}
		changes, begun = append(changes, change), append(begun, change.Response)
	}
	if err := awaitAll(ctx, changes, m.waitFlags); err != nil {
		return fmt.Errorf("move %s to %s: %w", project, host, err)
	}
	return m.printProjectMoved(project, host, begun)
}

// copiesToMove returns the project's stateful copies that need moving. Apps that must share a host move together, so one
// copy stands for them all. With --from-mirror, it returns only mirrored copies whose host is down. Self-replicating apps
// (peers = true) are skipped, so that their copies stay on different hosts.
func (m *moveCmd) copiesToMove(ctx context.Context, project, targetHost string) (copies []string, _ error) {
	apps, err := m.cli.mesh().Apps(ctx)
	if err != nil {
		return nil, err
	}
	hosts, err := m.cli.mesh().Hosts(ctx)
	if err != nil {
		return nil, err
	}

	var coveredApps []string // apps that will move along with a copy that is already listed
	for _, st := range apps {
		for _, d := range st.Data {
			answers := slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == d.Host && h.Status == "alive" && h.Reporting })
			if st.Set != project || st.Peers || slices.Contains(coveredApps, st.App) || d.Host == targetHost || m.fromMirror && (answers || d.Mirror == nil) {
				continue
			}
			if copies = append(copies, d.Copy); st.Group != nil {
				coveredApps = append(coveredApps, st.Group.Apps...)
			}
		}
	}
	switch {
	case len(copies) > 0:
		return copies, nil
	case m.fromMirror:
		return nil, api.Errorf(api.CodeRejected, "move %s: none of its copies has a mirror and a home that is off (ganglion volume list)", project)
	}
	return nil, api.Errorf(api.CodeRejected, "move %s: it has no data outside of host %s; name an app to move a copy without data", project, targetHost)
}

// recoverProject starts copies on a host from their mirrors. It first prints the time of each mirror's data, and asks for
// confirmation.
func (m *moveCmd) recoverProject(ctx context.Context, project, host string, copies []string) error {
	var moments []time.Time
	for _, id := range copies {
		planned, err := m.cli.mesh().Recover(ctx, id, api.RecoverRequest{Host: host, DryRun: true, WithProject: true})
		if err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
		printWarnings(m.cli, planned.Response.Warnings...)
		fmt.Fprintf(m.cli.errs, "%s starts from %s\n", planned.Response.Copy, recoverySourceText(planned.Response, time.Now()))
		moments = append(moments, planned.Response.Taken)
	}
	question := "Start them on host " + host + "?"
	if apart := slices.MaxFunc(moments, time.Time.Compare).Sub(slices.MinFunc(moments, time.Time.Compare)); apart >= time.Second {
		question = fmt.Sprintf("These moments differ by %s. %s", apart.Round(time.Second), question)
	}
	if err := m.cli.confirm(m.yes, "move "+project+" from its mirrors", question); err != nil {
		return err
	}

	var changes []*client.Change[api.RecoverResponse]
	begun := []api.RecoverResponse{}
	for _, id := range copies {
		change, err := m.cli.mesh().Recover(ctx, id, api.RecoverRequest{Host: host, WithProject: true})
		if err != nil {
			return fmt.Errorf("%w; %d of %d copies have begun to start, so run the command again", err, len(begun), len(copies))
		}
		changes, begun = append(changes, change), append(begun, change.Response)
	}
	if err := awaitAll(ctx, changes, m.waitFlags); err != nil {
		return fmt.Errorf("start %s from its mirrors: %w", project, err)
	}
	return m.printProjectMoved(project, host, begun)
}

func awaitAll[R any](ctx context.Context, changes []*client.Change[R], w waitFlags) error {
	if w.detach {
		return nil
	}
	for _, change := range changes {
		if _, err := change.Wait(ctx, w.timeout); err != nil {
			return err
		}
	}
	return nil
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
