package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// The rules that keep an app off all workers, in words that follow "refused by".
const (
	optInRule   = "workers=opt-in (the app lacks place.workers = true)"
	secretsRule = "the rule for workers (the app has secrets or volumes, and lacks place.workers = true)"
)

// NeedsTrustedHost reports whether a version of an app has secrets or volumes. The keys of certificates are secrets, and
// borrowed volumes count.
func NeedsTrustedHost(app intent.App) bool { return len(app.Secrets)+len(app.Volumes) > 0 }

// mayNeedTrustedHost reports whether any version that a copy of the app may still get has secrets or volumes.
func (a App) mayNeedTrustedHost(s *State) bool {
	return NeedsTrustedHost(a.Spec) || slices.ContainsFunc(runnableVersions(s, a), func(v string) bool { return NeedsTrustedHost(a.Versions[v]) })
}

// HasWorkers reports whether a host of the mesh is a worker.
func (s *State) HasWorkers() bool {
	for h := range radix.Values(s.hosts) {
		if h.Worker {
			return true
		}
	}
	return false
}

// optsInOrOutOfWorkerHosts reports whether the app explicitly decides whether it runs on workers: it allows workers, names
// its hosts, or has a requirement on LabelWorker. Other labels do not count, because a worker could claim any of them.
func (e *AppEntry) optsInOrOutOfWorkerHosts() bool {
	return e.Spec.Place.Workers || len(spec.NamedHosts(e.Spec.Place)) > 0 || slices.ContainsFunc(e.ensureCompiled().require, func(r placementRule) bool {
		return r.compiled != nil && slices.Contains(r.compiled.Labels(), LabelWorker)
	})
}

// WithheldFromWorkers reports whether the app has secrets or volumes, and nothing allows a worker to get them.
func (e *AppEntry) WithheldFromWorkers(s *State) bool {
	return !e.keepsWorkers(s) && e.mayNeedTrustedHost(s) && !e.optsInOrOutOfWorkerHosts()
}

// RuleAgainstWorkers returns the rule of the mesh that keeps the app off all workers. If it returns "", the app's place
// block decides.
func (e *AppEntry) RuleAgainstWorkers(s *State) string {
	switch {
	case s.boundaries.Workers == topology.BoundaryOptIn && !e.optsInOrOutOfWorkerHosts():
		return optInRule
	case e.WithheldFromWorkers(s):
		return secretsRule
	}
	return ""
}

// RuleAgainstWorker returns the rule that keeps an app off a host because the host is a worker, or "".
func RuleAgainstWorker(s *State, app, host string) string {
	if e, ok := s.AppEntry(app); ok {
		return e.ruleAgainstWorker(s, host)
	}
	return ""
}

func (e *AppEntry) ruleAgainstWorker(s *State, host string) string {
	if h, _ := s.Host(host); !h.Worker {
		return ""
	}
	if rule := e.RuleAgainstWorkers(s); rule != "" || !e.mayNeedTrustedHost(s) {
		return rule
	}

	// The place block decides. Only the host's name and LabelWorker count, because a worker can claim any other label.
	if named := spec.NamedHosts(e.Spec.Place); len(named) > 0 && !slices.Contains(named, host) {
		return spec.HostRule(e.Spec.Place)
	}
	for _, r := range e.ensureCompiled().require {
		if r.compiled != nil && slices.Equal(r.compiled.Labels(), []string{LabelWorker}) && !r.matches(map[string]string{LabelWorker: "true"}) {
			return r.source
		}
	}
	return ""
}

// checkFirstVolumes rejects the first volume of an app that has a copy on a worker which it does not allow. The volume
// would be created there, and keep the copy on that worker.
func checkFirstVolumes(s *State, apps []intent.App) *topology.Rejected {
	for _, declared := range apps {
		stored, _ := s.App(declared.Name)
		if stored.KeepsData() || !declared.KeepsData() {
			continue
		}
		next := newAppEntry(App{Spec: declared, KeepsWorkers: stored.keepsWorkersAs(declared, s)}, nil)
		for p := range entriesOfAppOrHost(s.copies, declared.Name) {
			if next.ruleAgainstWorker(s, p.Host) != "" {
				return reject(topology.RejectConflict, "apply app %s: its first volume would be created on worker %s, which runs %s; allow that with "+
					`place.workers = true, or first apply the app without volumes and with place.require = ["worker != 'true'"]`, p.App, p.Host, p.Key())
			}
		}
	}
	return nil
}
