package topology

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// OneOff lets a host run one command of a user in the setting of a copy, which need not be placed.
// While it lasts, the host gets the package, the secrets and the data of that copy. The planner does
// not see it.
type OneOff struct {
	ID   uint64 `json:"id,omitempty"` // set by Apply: the index at which it began
	App  string `json:"app"`
	N    int    `json:"n,omitempty"`
	Host string `json:"host"`
}

// EndOneOff ends a one-off of a host. It accepts one that has ended.
type EndOneOff struct {
	ID   uint64 `json:"id"`
	Host string `json:"host"`
}

// OneOffOrder is a one-off as its host gets it. The assignment has the declared version of the app.
type OneOffOrder struct {
	ID         uint64     `json:"id"`
	Assignment Assignment `json:"assignment"`
}

// Limits of one-offs.
const (
	maxOneOffs       = 1024
	maxOneOffsOfHost = 32
)

func (o OneOff) key() CopyKey { return CopyKey{App: o.App, N: o.N} }

// oneOffEditor begins and ends one-offs.
type oneOffEditor struct {
	state *State
	tx    *txn
	homes *homeEditor
}

func (ed *oneOffEditor) begin(o OneOff) *Rejected {
	o.ID = ed.tx.index
	if r := ed.state.checkOneOff(o); r != nil {
		return r
	}
	if len(ed.state.oneOffs) >= maxOneOffs || len(ed.state.oneOffsOn(o.Host)) >= maxOneOffsOfHost {
		return reject(RejectLimit, "a host runs at most %d one-off commands at once, and a mesh %d; wait until one has ended", maxOneOffsOfHost, maxOneOffs)
	}
	p := ed.state.placementFor(o)
	ed.homes.record(p, nil)
	ed.homes.recordLenders(p)
	ed.state.oneOffs = append(slices.Clone(ed.state.oneOffs), o)
	ed.tx.touched[o.Host], ed.tx.changed = true, true
	return nil
}

// checkOneOff returns why a one-off cannot begin, or must end.
func (s *State) checkOneOff(o OneOff) *Rejected {
	app, declared := s.App(o.App)
	host, enrolled := s.Host(o.Host)
	switch home, has := app.Home(o.N); {
	case !declared || app.Created > o.ID || o.N < 0 || o.N >= intent.MaxCopies:
		return reject(RejectUnknown, "there is no copy %s", Clip(o.key().String()))
	case !enrolled || host.Drain != DrainNone:
		return reject(RejectConflict, "host %s is drained or removed; undrain it, or move %s", Clip(o.Host), o.key())
	case has && app.KeepsData() && !home.IsOn(host):
		return reject(RejectConflict, "the data of %s is on host %s", o.key(), home.Host)
	}
	for x := range radix.Values(s.transfers) {
		if x.Key() == o.key() || x.From == o.Host && (x.App == o.App && x.N == 0 && app.Spec.Grouped() || slices.Contains(app.Spec.Partners(), x.App)) {
			return reject(RejectConflict, "the data of %s is being moved; try again after that", x.Key())
		}
	}
	return nil
}

// follow ends the one-offs that the command has made impossible.
func (ed *oneOffEditor) follow() {
	ed.end(func(o OneOff) bool { return ed.state.checkOneOff(o) != nil })
}

func (ed *oneOffEditor) end(which func(OneOff) bool) {
	if !slices.ContainsFunc(ed.state.oneOffs, which) {
		return
	}
	var kept []OneOff
	for _, o := range ed.state.oneOffs {
		if which(o) {
			ed.tx.touched[o.Host], ed.tx.changed = true, true
		} else {
			kept = append(kept, o)
		}
	}
	ed.state.oneOffs = kept
}

// oneOffsOn returns a placement for each one-off of a host. Its generation is the ID.
func (s *State) oneOffsOn(host string) (list []Placement) {
	for _, o := range s.oneOffs {
		if _, ok := s.apps.Get([]byte(o.App)); ok && o.Host == host {
			list = append(list, s.placementFor(o))
		}
	}
	return list
}

// placementFor returns the placement that a one-off stands for. It has the ports of the copy. A free
// port of a copy that is not placed is 0.
func (s *State) placementFor(o OneOff) Placement {
	app, _ := s.App(o.App)
	placed, _ := s.Placement(o.key())
	p := Placement{App: o.App, N: o.N, Host: o.Host, Version: app.Version, Generation: o.ID, Ports: map[string]int{}}
	for name, port := range app.Versions[app.Version].ListenPorts() {
		if p.Ports[name] = port.Static; port.Static == 0 {
			p.Ports[name] = placed.Ports[name]
		}
	}
	return p
}

// addOneOffs adds the one-offs of a host to its assignments.
func (s *State) addOneOffs(out *HostAssignments) {
	for _, p := range s.oneOffsOn(out.Host) {
		app, _ := s.App(p.App)
		as := app.assignment(p)
		as.Borrowed, as.Smoke, as.Spec.Reflexes = s.borrowed(as), 0, nil
		out.OneOffs = append(out.OneOffs, OneOffOrder{ID: p.Generation, Assignment: as})
		if !slices.ContainsFunc(out.Assignments, func(a Assignment) bool { return a.Placement.App == p.App }) {
			out.Packages = append(out.Packages, app.Packages()...)
		}
		if !slices.ContainsFunc(out.Assignments, func(a Assignment) bool { return a.Placement.Key() == p.Key() }) {
			as.Standby, as.Placement.Stopped = true, true
			out.Assignments = append(out.Assignments, as)
		}
	}
}

// oneOffSecrets returns the values that the one-offs of a host need.
func (s *State) oneOffSecrets(host string) (list []SecretRef) {
	for _, p := range s.oneOffsOn(host) {
		app, _ := s.App(p.App)
		for name, use := range app.Versions[p.Version].Secrets {
			name = StoredSecret(name, use)
			if v, ok := s.secrets.Value(name, use.Version); ok {
				list = append(list, SecretRef{name, v.Version, v.ID})
			}
		}
	}
	return list
}
