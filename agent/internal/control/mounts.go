package control

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// pathsTimeout is how long a plan or an apply waits for the hosts to report on newly mounted paths.
const pathsTimeout = 4 * time.Second

// checkMounts rejects apps that mount host paths which no host allows. It first asks the hosts to check any paths and
// devices that are new, and reports whether it had to wait for their answers. The allowed paths are taken from newState,
// because the same request may change them.
func (ctl *Control) checkMounts(ctx context.Context, tx *transaction, st, newState *state.State, intents intent.Intents) (waited bool, err error) {
	var apps []intent.App
	var paths []string
	for _, app := range intents.Apps {
		if len(app.Mounts)+len(app.Run.Devices) == 0 {
			continue
		}
		if stored, _ := st.App(app.Name); !maps.Equal(stored.Spec.Mounts, app.Mounts) || !slices.Equal(stored.Spec.Run.Devices, app.Run.Devices) {
			apps, paths = append(apps, app), append(paths, state.PathsOf(app)...)
		}
	}
	if len(apps) == 0 {
		return false, nil
	}

	ctl.leader.AskForPaths(paths)
	ctx, cancel := context.WithTimeout(ctx, pathsTimeout)
	defer cancel()
	for ; ; waited = true {
		changed := ctl.reports.News()
		if obs := tx.observe(st); !hasUnreportedMountPaths(obs, paths) {
			return waited, checkMountsAllowed(state.AssumeSettingsApplied(newState, obs), apps)
		}
		select {
		case <-changed:
		case <-ctx.Done(): // decide without the hosts that have not answered
			return true, checkMountsAllowed(state.AssumeSettingsApplied(newState, tx.observe(st)), apps)
		}
	}
}

// hasUnreportedMountPaths reports whether a live host has yet to report on one of the paths.
func hasUnreportedMountPaths(obs state.Observations, paths []string) bool {
	for _, h := range obs.Hosts {
		if h.Paths == nil || !h.Alive || h.BelowFloor() {
			continue
		}
		allowed := h.Paths.Allowed.WithDefaults()
		for _, path := range paths {
			if _, known := h.Paths.Find(path); !known && (allowed.Allows(path, true) || state.IsDevice(path)) {
				return true
			}
		}
	}
	return false
}

// checkMountsAllowed returns an error if an app has mounts that no host allows. The error's advice for each host covers all
// such apps.
func checkMountsAllowed(obs state.Observations, apps []intent.App) error {
	const maxHostsListed = 5 // maximum number of hosts that the error names
	hosts := slices.Sorted(maps.Keys(obs.Hosts))
	var refused, causes []string
	mounts := map[string]intent.Mount{}
	for _, app := range apps {
		allows := func(host string) bool { return !obs.Hosts[host].Paths.Refuses(host, app.Mounts).Forbidden }
		if len(hosts) == 0 || slices.ContainsFunc(hosts, allows) {
			continue
		}
		refused = append(refused, app.Name)
		for at, m := range app.Mounts {
			mounts[app.Name+at] = m
		}
	}
	if len(refused) == 0 {
		return nil
	}

	for _, host := range hosts[:min(len(hosts), maxHostsListed)] {
		causes = append(causes, host+" is "+obs.Hosts[host].Paths.Refuses(host, mounts).Text)
	}
	if len(hosts) > maxHostsListed {
		causes = append(causes, "and "+strconv.Itoa(len(hosts)-maxHostsListed)+" more hosts")
	}

	summary := "app " + refused[0] + ": no host allows its mounts"
	if len(refused) > 1 {
		summary = "apps " + strings.Join(refused, ", ") + ": no host allows their mounts"
	}
	return api.Errorf(api.CodeRejected, "%s: %s; also create the paths that are missing, because the mesh makes none", summary, strings.Join(causes, "; "))
}
