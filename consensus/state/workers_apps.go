package state

import (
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

// WorkerThatMayGetSecrets returns a worker, a less trusted host, on which the secrets of an app could end up, or "". An app
// whose placement rules explicitly allow or forbid workers has none.
func WorkerThatMayGetSecrets(s *State, obs Observations, spec intent.App) string {
	if len(spec.Secrets) == 0 || s.boundaries.Workers == topology.BoundaryOptIn {
		return ""
	}
	e := newAppEntry(App{Spec: spec}, nil)
	for h := range radix.Values(s.hosts) {
		if h.Worker && !e.optsInOrOutOfWorkerHosts() && e.FirstUnmetConstraint(obs.Hosts[h.Name].Labels) == "" {
			return h.Name
		}
	}
	return ""
}
