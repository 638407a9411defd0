package server

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// pathsPatience is how long a plan or an apply waits for the hosts' reports on new paths.
const pathsPatience = 4 * time.Second

// checkMounts has the hosts look for the paths that apps newly mount, and refuses an app whose mounts
// no host allows. It reports whether it has waited for reports.
func (s *leaderView) checkMounts(ctx context.Context, state *topology.State, in intent.Intents) (waited bool, err error) {
	var apps []intent.App
	var paths []string
	for _, app := range in.Apps {
		if len(app.Mounts) == 0 {
			continue
		}
		if stored, _ := state.App(app.Name); !maps.Equal(stored.Spec.Mounts, app.Mounts) {
			apps = append(apps, app)
			for _, m := range app.Mounts {
				paths = append(paths, m.Host)
			}
		}
	}
	if len(apps) == 0 {
		return false, nil
	}
	s.leader.AskForPaths(paths)
	ctx, cancel := context.WithTimeout(ctx, pathsPatience)
	defer cancel()
	for ; ; waited = true {
		news := s.reports.News()
		obs, pending := s.leader.Observations(state), false
		for _, app := range apps {
			waits, err := refuseMounts(obs, app)
			if err != nil {
				return waited, err
			}
			pending = pending || waits
		}
		if !pending {
			return waited, nil
		}
		select {
		case <-news:
		case <-ctx.Done():
			return true, nil // the copies wait for a host that answers
		}
	}
}

// refuseMounts returns an error if every host forbids a mount of an app. pending reports whether a
// live host has yet to answer.
func refuseMounts(obs topology.Observations, app intent.App) (pending bool, err error) {
	const most = 5 // hosts that the error names
	var causes []string
	for _, name := range slices.Sorted(maps.Keys(obs.Hosts)) {
		h := obs.Hosts[name]
		why := h.Paths.Refuses(name, app.Mounts)
		if pending = pending || why.Pending && h.Alive && h.LevelsBehind == 0; why.Forbidden {
			causes = append(causes, name+" is "+why.Text)
		}
	}
	if len(causes) == 0 || len(causes) < len(obs.Hosts) {
		return pending, nil
	}
	if len(causes) > most {
		causes = append(causes[:most], "and "+strconv.Itoa(len(causes)-most)+" more hosts")
	}
	return false, api.Errorf(api.CodeRejected, "app %s: no host allows its mounts: %s", app.Name, strings.Join(causes, "; "))
}

// newMount returns a path of the hosts that a version mounts, and that the declared version of the
// app does not. Other apps may keep their files there.
func newMount(stored topology.App, next intent.App) (path string, ok bool) {
	if len(next.Mounts) == 0 {
		return "", false
	}
	had := topology.HostPaths{}.WithDefaults()
	for _, m := range slices.AppendSeq(slices.Collect(maps.Values(stored.Spec.Mounts)), maps.Values(stored.Versions[stored.Stable].Mounts)) {
		had = append(had, topology.JoinHostPath(m.Host, m.ReadOnly))
	}
	for _, m := range next.Mounts {
		// Not a path below one that it had: the app could have put a link there.
		if !slices.Contains(had, topology.JoinHostPath(m.Host, m.ReadOnly)) && !slices.Contains(had, topology.JoinHostPath(m.Host, false)) {
			return m.Host, true
		}
	}
	return "", false
}
