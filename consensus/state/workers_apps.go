package state

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// optsInOrOutOfWorkerHosts reports whether the app explicitly decides whether it runs on workers: it allows workers, names
// its hosts, or has a requirement on LabelWorker. Other labels do not count, because a worker could claim any of them.
func (e *AppEntry) optsInOrOutOfWorkerHosts() bool {
	return e.Spec.Place.Workers || len(spec.NamedHosts(e.Spec.Place)) > 0 || slices.ContainsFunc(e.ensureCompiled().require, func(r placementRule) bool {
		return r.compiled != nil && slices.Contains(r.compiled.Labels(), LabelWorker)
	})
}

// BarredFromWorkers reports whether the mesh setting workers=opt-in keeps the app off all workers. If it does not, the
// app's place block decides.
func (e *AppEntry) BarredFromWorkers(s *State) bool {
	return s.boundaries.Workers == topology.BoundaryOptIn && !e.optsInOrOutOfWorkerHosts()
}

// BlockedByWorkerPolicy reports whether the host is a worker, and the mesh setting workers=opt-in keeps the app off it.
func BlockedByWorkerPolicy(s *State, app, host string) bool {
	h, _ := s.Host(host)
	e, ok := s.AppEntry(app)
	return ok && h.Worker && e.BarredFromWorkers(s)
}

// WorkerWarnings warns about changed apps whose secrets could end up on a worker, a less trusted host. Apps whose placement
// rules explicitly allow or forbid workers get no warning.
func WorkerWarnings(s *State, obs Observations, intents intent.Intents, changes []intent.Change) (out []string) {
	for _, spec := range intents.Apps {
		changed := func(c intent.Change) bool { return c.Kind == intent.ChangeApp && c.Name == spec.Name }
		if len(spec.Secrets) == 0 || s.boundaries.Workers == topology.BoundaryOptIn || !slices.ContainsFunc(changes, changed) {
			continue
		}
		e := newAppEntry(App{Spec: spec}, nil)
		for h := range radix.Values(s.hosts) {
			if h.Worker && !e.optsInOrOutOfWorkerHosts() && e.FirstUnmetConstraint(obs.Hosts[h.Name].Labels) == "" {
				out = append(out,
					fmt.Sprintf(`app %s may be placed on worker %s, whose root can then read its secrets; in its place block, allow that with workers = true, `+
						`or forbid it with require = ["worker != 'true'"]; for all apps: ganglion mesh set workers=opt-in`, spec.Name, h.Name))
				break
			}
		}
	}
	return out
}
