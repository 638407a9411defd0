package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// OneOff lets a host run a single user command in the environment of a copy, which need not be placed. While the
// command runs, the host gets the package, the secrets and the data of that copy. The planner ignores one-offs.
type OneOff struct {
	ID   uint64 `json:"id,omitempty"` // set by Apply: the index at which it began
	App  string `json:"app"`
	N    int    `json:"n,omitempty"`
	Host string `json:"host"`
	// Proof is true if the task is a proof of the copy's last backup. The proof leaves the copy's own data alone.
	// Starting a test cancels any earlier test for the same copy.
	Proof bool `json:"proof,omitempty"`
	// Load, if set, makes this a task that loads the given database dump into the running copy.
	Load Load `json:"load,omitzero"`
}

// EndOneOff ends a one-off on a host. It has no effect if the one-off has already ended.
type EndOneOff struct {
	ID   uint64 `json:"id"`
	Host string `json:"host"`
	// Result is the outcome, if the task was a proof or the load of a database dump. It is nil if the task was
	// abandoned.
	Result *ProofResult `json:"result,omitempty"`
}

// OneOffOrder tells a host to run a one-off command. Its Assignment uses the app's currently declared version.
type OneOffOrder struct {
	ID         uint64     `json:"id"`
	Assignment Assignment `json:"assignment"`
}

// Limits of one-offs.
const (
	maxOneOffs       = 1024
	maxOneOffsOfHost = 32
)

func (o OneOff) copyKey() topology.CopyKey { return topology.CopyKey{App: o.App, N: o.N} }

// oneOffEditor starts and ends one-off tasks: users' ad hoc commands, proofs and dump loads.
type oneOffEditor struct {
	state *State
	tx    *txn
	homes *homeEditor
}

func (ed *oneOffEditor) begin(o OneOff) *topology.Rejected {
	o.ID = ed.tx.index
	if r := ed.state.checkOneOff(o); r != nil {
		return r
	}
	if len(ed.state.oneOffs) >= maxOneOffs || len(ed.state.oneOffsOn(o.Host)) >= maxOneOffsOfHost {
		return reject(topology.RejectLimit, "a host runs at most %d one-off commands at once, and a mesh %d; wait until one has ended", maxOneOffsOfHost, maxOneOffs)
	}

	if o.Proof {
		ed.endMatching(func(earlier OneOff) bool { return earlier.Proof && earlier.copyKey() == o.copyKey() })
	} else {
		p := ed.state.placementFor(o)
		ed.homes.recordDataHost(p, nil)
		ed.homes.assignHostToVolumeOwners(p)
	}
	if o.IsDumpImport() && ed.state.level >= BatchLevel {
		ed.recordOverwrite(o.App)
	}
	ed.state.oneOffs = append(slices.Clone(ed.state.oneOffs), o)
	ed.tx.changedHosts[o.Host], ed.tx.changed = true, true
	return nil
}

// checkOneOff returns why a one-off cannot begin, or must end.
func (s *State) checkOneOff(o OneOff) *topology.Rejected {
	app, declared := s.App(o.App)
	host, enrolled := s.Host(o.Host)
	switch home, hasData := app.DataLocation(o.N); {
	case !declared || app.Created > o.ID || o.N < 0 || o.N >= intent.MaxCopies:
		return reject(topology.RejectUnknown, "there is no copy %s", Clip(o.copyKey().String()))
	case !enrolled || host.Drain != topology.DrainNone:
		return reject(topology.RejectConflict, "host %s is drained or removed; undrain it, or move %s", Clip(o.Host), o.copyKey())
	case o.Proof:
		return checkCanVerifyBackup(o, app, host)
	case o.IsDumpImport():
		return s.checkCanLoadDump(o, app, host)
	case hasData && app.KeepsData() && !home.IsOn(host):
		return reject(topology.RejectConflict, "the data of %s is on host %s", o.copyKey(), home.Host)
	}

	for x := range radix.Values(s.transfers) {
		if x.Key() == o.copyKey() || x.From == o.Host && (x.App == o.App && x.N == 0 && app.Spec.Grouped() || slices.Contains(app.Spec.Partners(), x.App)) {
			return reject(topology.RejectConflict, "the data of %s is being moved; try again after that", x.Key())
		}
	}
	return nil
}

// endInvalidOneOffs ends the one-offs that the command has made impossible.
func (ed *oneOffEditor) endInvalidOneOffs() {
	ed.endMatching(func(o OneOff) bool { return ed.state.checkOneOff(o) != nil })
}

func (ed *oneOffEditor) endMatching(matches func(OneOff) bool) {
	if !slices.ContainsFunc(ed.state.oneOffs, matches) {
		return
	}
	var kept []OneOff
	for _, o := range ed.state.oneOffs {
		if matches(o) {
			ed.tx.changedHosts[o.Host], ed.tx.changed = true, true
		} else {
			kept = append(kept, o)
		}
	}
	ed.state.oneOffs = kept
}

// oneOffsOn returns a placement for each one-off command on a host, except for dump loads. The placement's Generation is the
// one-off's ID.
func (s *State) oneOffsOn(host string) (list []Placement) {
	for _, o := range s.oneOffs {
		if _, ok := s.apps.Get([]byte(o.App)); ok && o.Host == host && !o.IsDumpImport() {
			list = append(list, s.placementFor(o))
		}
	}
	return list
}

// placementFor builds a stand-in placement for a one-off task. The task runs in the environment of one of the app's copies,
// and gets the same port numbers. If that copy is not placed, the dynamic ports are 0.
func (s *State) placementFor(o OneOff) Placement {
	app, _ := s.App(o.App)
	placed, _ := s.Placement(o.copyKey())
	p := Placement{App: o.App, N: o.N, Host: o.Host, Version: app.Version, Generation: o.ID, Ports: map[string]int{}}
	if o.Proof && app.Stable != "" { // verify with the stable version, so that a bad new version cannot fail the test
		p.Version = app.Stable
	}
	for name, port := range app.Versions[p.Version].ListenPorts() {
		if p.Ports[name] = port.Static; port.Static == 0 {
			p.Ports[name] = placed.Ports[name]
		}
	}
	return p
}

// addOneOffs adds the one-offs of a host to its assignments.
func (s *State) addOneOffs(out *HostAssignments) {
	s.addProofs(out)
	s.addDumpLoadTasks(out)
	for _, p := range s.oneOffsOn(out.Host) {
		if slices.ContainsFunc(out.Proofs, func(o ProofOrder) bool { return o.ID == p.Generation }) {
			continue
		}

		app, _ := s.App(p.App)
		assignment := app.assignmentFor(p)
		assignment.Borrowed, assignment.Smoke, assignment.Spec.Reflexes = s.volumesOwnedByOtherCopies(assignment), 0, nil
		out.OneOffs = append(out.OneOffs, OneOffOrder{ID: p.Generation, Assignment: assignment})
		if !slices.ContainsFunc(out.Assignments, func(a Assignment) bool { return a.Placement.App == p.App }) {
			out.Packages = append(out.Packages, app.Packages()...)
		}
		if !slices.ContainsFunc(out.Assignments, func(a Assignment) bool { return a.Placement.Key() == p.Key() }) {
			assignment.Standby, assignment.Placement.Stopped = true, true
			out.Assignments = append(out.Assignments, assignment)
		}
	}
}

// oneOffSecrets returns the secret values that ad hoc commands and proofs need.
func (s *State) oneOffSecrets(oneOffs []Placement) (list []SecretRef) {
	for _, p := range oneOffs {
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
