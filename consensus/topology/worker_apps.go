package topology

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// decidesOnWorkers reports whether the app says where it stands on workers: it allows them, names its
// hosts, or requires something of LabelWorker. A worker could claim any other label.
func (e *AppEntry) decidesOnWorkers() bool {
	return e.Spec.Place.Workers || len(e.Spec.Place.NamedHosts()) > 0 || slices.ContainsFunc(e.compile().require, func(r rule) bool {
		return r.compiled != nil && slices.Contains(r.compiled.Labels(), LabelWorker)
	})
}

// BarredFromWorkers reports whether the setting workers keeps the app off all workers. Otherwise its
// place block decides.
func (e *AppEntry) BarredFromWorkers(s *State) bool {
	return s.boundaries.Workers == BoundaryOptIn && !e.decidesOnWorkers()
}

// Barred reports whether the setting workers keeps an app off a host.
func Barred(s *State, app, host string) bool {
	h, _ := s.Host(host)
	e, ok := s.AppEntry(app)
	return ok && h.Worker && e.BarredFromWorkers(s)
}

// WorkerWarnings returns a line for each app of in with secrets that changes, may be placed on a
// worker, and does not say so.
func WorkerWarnings(s *State, obs Observations, in intent.Intents, changes []intent.Change) (out []string) {
	for _, spec := range in.Apps {
		changed := func(c intent.Change) bool { return c.Kind == intent.ChangeApp && c.Name == spec.Name }
		if len(spec.Secrets) == 0 || s.boundaries.Workers == BoundaryOptIn || !slices.ContainsFunc(changes, changed) {
			continue
		}
		e := newAppEntry(App{Spec: spec}, nil)
		for h := range radix.Values(s.hosts) {
			if h.Worker && !e.decidesOnWorkers() && e.RefusedBy(obs.Hosts[h.Name].Labels) == "" {
				out = append(out, fmt.Sprintf(`app %s may be placed on worker %s, whose root can then read its secrets; in its place block, allow that with workers = true, `+
					`or forbid it with require = ["worker != 'true'"]; for all apps: ganglion mesh set workers=opt-in`, spec.Name, h.Name))
				break
			}
		}
	}
	return out
}
