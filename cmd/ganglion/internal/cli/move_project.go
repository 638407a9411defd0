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
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// runProject moves those copies of a project that have data. The leader checks all moves before it begins any.
func (m *moveCmd) runProject(ctx context.Context, project, host string) error {
	if m.empty || m.restore {
		return usagef("move: --empty and --restore are for one app, and %s is a project; name the app", project)
	}
	copies, left, err := m.copiesToMove(ctx, project, host)
	switch {
	case err != nil:
		return err
	case len(copies) > 0 && m.fromMirror:
		return m.recoverProject(ctx, project, host, copies, left)
	case m.fromMirror:
		printNotes(m.cli, left)
		return api.Errorf(api.CodeRejected, "move %s: none of its copies has a mirror and a home that is off (ganglion volume list)", project)
	case len(copies) == 0:
		return api.Errorf(api.CodeRejected, "move %s: it has no data outside of host %s; name an app to move a copy without data", project, host)
	}

	batch := m.cli.mesh().NewBatch(project)
	var changes []*client.Change[api.MoveResponse]
	for _, id := range copies {
		changes = append(changes, batch.Move(id, api.MoveRequest{Host: host}))
	}
	if err := batch.Commit(ctx); err != nil {
		return err
	}

	var begun []api.MoveResponse
	var failures []string
	for _, change := range changes {
		begun = append(begun, change.Response)
		if err := awaitUnlessDetached(ctx, change, m.waitFlags); err != nil {
			if err = fmt.Errorf("move %s to %s: %s: %w", project, host, change.Response.Copy, err); ctx.Err() != nil {
				return err
			}
			failures = append(failures, err.Error())
		}
	}
	if len(failures) > 0 {
		return reportAllFailures(m.cli, failures)
	}
	return m.printProjectMoved(project, host, begun)
}

// copiesToMove returns the project's stateful copies that need moving. Apps that must share a host move together, so one
// copy stands for them all. Self-replicating apps (peers = true) are skipped, so that their copies stay on different hosts.
//
// With --from-mirror, it returns only mirrored copies whose host is down. left then has a line, with remedies, for each other
// copy on such a host, unless its peers keep the app running.
func (m *moveCmd) copiesToMove(ctx context.Context, project, targetHost string) (copies, left []string, _ error) {
	apps, err := m.cli.mesh().Apps(ctx)
	if err != nil {
		return nil, nil, err
	}
	hosts, err := m.cli.mesh().Hosts(ctx)
	if err != nil {
		return nil, nil, err
	}
	apps = appsInProject(apps, project)
	answers := func(host string) bool {
		return slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == host && h.Status == "alive" && h.Reporting })
	}

	if m.fromMirror && !answers(targetHost) {
		return nil, nil, api.Errorf(api.CodeRejected, "move %s: host %s does not answer; name a host that does (ganglion hosts)", project, targetHost)
	}

	var coveredApps []string // apps that will move along with a copy that is already listed
	for _, st := range apps {
		for _, d := range st.Data {
			if st.Peers || slices.Contains(coveredApps, st.App) || d.Host == targetHost || m.fromMirror && (answers(d.Host) || d.Mirror == nil) {
				continue
			}
			if copies = append(copies, d.Copy); st.Group != nil {
				coveredApps = append(coveredApps, st.Group.Apps...)
			}
		}
	}

	for _, st := range apps {
		for _, d := range st.Data {
			moves := slices.Contains(copies, d.Copy) || slices.Contains(coveredApps, st.App)
			if m.fromMirror && !moves && !answers(d.Host) && (!st.Peers || st.Ready == 0) {
				left = append(left, describeCopyLeftBehind(st, d))
			}
		}
	}
	return copies, left, nil
}

// describeCopyLeftBehind says why a copy on a host that is down does not start with its project, and how to start it.
func describeCopyLeftBehind(st topology.AppStatus, d topology.CopyData) string {
	why := "it has no mirror"
	if st.Peers {
		why = "copies with peers do not move with their project"
	}
	text := fmt.Sprintf("%s stays down: its data is on host %s, and %s; bring that host back", d.Copy, d.Host, why)
	if d.Recovery != nil {
		text += d.Recovery.String()
	}
	return text
}

// recoverProject starts copies on a host from their mirrors. It first prints the time of each mirror's data, and asks for
// confirmation. left describes the copies that stay down, and makes the command fail after it has started the others.
func (m *moveCmd) recoverProject(ctx context.Context, project, host string, copies, left []string) error {
	batch := m.cli.mesh().NewBatch(project)
	var changes []*client.Change[api.RecoverResponse]
	for _, id := range copies {
		changes = append(changes, batch.Recover(id, api.RecoverRequest{Host: host, WithProject: true}))
	}
	if err := batch.Check(ctx); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if !m.yes {
		printWarnings(m.cli, left...)
	}
	if err := m.confirmMirrors(project, host, changes); err != nil {
		return err
	}
	if err := batch.Commit(ctx); err != nil {
		return err
	}

	var begun []api.RecoverResponse
	var started []string
	for _, change := range changes {
		r := change.Response
		begun = append(begun, r)
		if r.Waits != "" { // an app of the copy's group has no mirror
			left = append(left, describeGroup(r.Group)+" stays down: "+textfile.OneLine(r.Waits))
			continue
		}
		switch err := awaitUnlessDetached(ctx, change, m.waitFlags); {
		case err == nil:
			started = append(started, r.Copy)
		case ctx.Err() != nil:
			return fmt.Errorf("start %s from its mirrors: %w", project, err)
		default:
			left = append(left, fmt.Sprintf("start %s from its mirrors: %s: %v", project, r.Copy, err))
		}
	}

	switch {
	case len(left) == 0:
		return m.printProjectMoved(project, host, begun)
	case m.format.isJSON():
		return cmp.Or(m.cli.printJSON(begun), reportAllFailures(m.cli, left))
	case len(started) > 0:
		return cmp.Or(m.printProjectMoved(strings.Join(started, ", "), host, begun), reportAllFailures(m.cli, left))
	}
	return reportAllFailures(m.cli, left)
}

// confirmMirrors prints the time of the data that each copy would start from, and asks whether to go on.
func (m *moveCmd) confirmMirrors(project, host string, planned []*client.Change[api.RecoverResponse]) error {
	var moments []time.Time
	for _, p := range planned {
		printWarnings(m.cli, p.Response.Warnings...)
		fmt.Fprintf(m.cli.errs, "%s starts from %s\n", p.Response.Copy, recoverySourceText(p.Response, time.Now()))
		moments = append(moments, p.Response.Taken)
	}
	question := "Start them on host " + host + "?"
	if apart := slices.MaxFunc(moments, time.Time.Compare).Sub(slices.MinFunc(moments, time.Time.Compare)); apart >= time.Second {
		question = fmt.Sprintf("These moments differ by %s. %s", apart.Round(time.Second), question)
	}
	return m.cli.confirm(m.yes, "move "+project+" from its mirrors", question)
}

func awaitUnlessDetached[R any](ctx context.Context, change *client.Change[R], w waitFlags) (err error) {
	if !w.detach {
		_, err = change.Wait(ctx, w.timeout)
	}
	return err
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
