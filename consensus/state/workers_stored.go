package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// A mesh below WriterLevel places any app on its workers, with its secrets and volumes. A stored app keeps its workers after an
// upgrade or a restore. A command that would expose another app to a worker raises the mesh to WriterLevel first.

// keepsWorkers reports whether the app's secrets and volumes may go to workers although its place block does not allow it.
func (a App) keepsWorkers(s *State) bool { return a.KeepsWorkers || s.level < WriterLevel }

// withKeptWorkers returns a stored app of a mesh that leaves the levels below WriterLevel.
func (a App) withKeptWorkers(s *State) App {
	a.KeepsWorkers = a.mayNeedTrustedHost(s) && !a.Spec.Place.Workers && len(spec.NamedHosts(a.Spec.Place)) == 0 && s.HasWorkers()
	return a
}

// keepsWorkersAs returns KeepsWorkers for the app's next declaration. A change of the placement rules clears it.
func (a App) keepsWorkersAs(next intent.App, s *State) bool {
	return a.KeepsWorkers && a.mayNeedTrustedHost(s) &&
		!next.Place.Workers && len(spec.NamedHosts(next.Place)) == 0 && slices.Equal(next.Place.Require, a.Spec.Place.Require)
}

// ExposedToWorkers reports whether workers may get the app's secrets or volumes, although the app does not allow it.
func (e *AppEntry) ExposedToWorkers(s *State) bool {
	return e.keepsWorkers(s) && s.boundaries.Workers != topology.BoundaryOptIn && e.mayNeedTrustedHost(s) && !e.optsInOrOutOfWorkerHosts()
}

// exposesMoreApps reports whether a mesh below WriterLevel would let its workers get the secrets or volumes of one more app.
func (s *State) exposesMoreApps(declared []intent.App) bool {
	return s.level < WriterLevel && s.HasWorkers() && slices.ContainsFunc(declared, func(app intent.App) bool {
		stored, ok := s.AppEntry(app.Name)
		return newAppEntry(App{Spec: app}, nil).ExposedToWorkers(s) && (!ok || !stored.ExposedToWorkers(s))
	})
}

// exposesAppsToFirstWorker reports whether a mesh below WriterLevel would let its first worker get secrets or volumes.
func (s *State) exposesAppsToFirstWorker() bool {
	if s.level >= WriterLevel || s.HasWorkers() {
		return false
	}
	for e := range radix.Values(s.apps) {
		if e.ExposedToWorkers(s) {
			return true
		}
	}
	return false
}
