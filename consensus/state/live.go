package state

import (
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// Limits on live programs. A live program is a user-written program, such as an autoscaler, that the leader runs.
const (
	MaxPrograms     = 32
	MaxDecisions    = 20        // how many of a live program's past changes are kept in its history
	MaxLiveChanges  = 100       // changes listed per decision
	MaxRecord       = 256 << 10 // bytes of LiveDecision.Record
	maxRecordsBytes = 1 << 20   // maximum total size of one program's decision records
)

// Program is a stored live program, such as an autoscaler. The leader runs it and applies the
// declarations that it outputs, as one named group. Users cannot change those declarations unless they pause the program.
type Program struct {
	ProgramSpec
	By       string `json:"by,omitempty"` // who applied it
	Applied  uint64 `json:"applied"`      // index at which it was applied
	Modified uint64 `json:"modified"`     // log index of the last deploy, pause or resume, or of the last output that was applied
	Paused   bool   `json:"paused,omitempty"`
	// Spent holds the program's recent updates to its apps, oldest first. They count against its rate limit, Limits.Changes.
	Spent     []SpentChange  `json:"spent,omitempty"`
	Decisions []LiveDecision `json:"decisions,omitempty"` // the oldest first
}

// ProgramSpec declares a live program for the leader to run. `ganglion apply --live` sends it.
type ProgramSpec struct {
	Set      string            `json:"set"`
	Binaries map[string]string `json:"binaries"` // for each architecture, the package with the executable
	Pins     []topology.Pin    `json:"pins,omitempty"`
	Limits   intent.LiveLimits `json:"limits,omitzero"`
	// Token and Rights limit what the live program may declare. They hold the id and the permissions of the operator
	// token on whose behalf it acts. Without a token it has all rights.
	Token  string          `json:"token,omitempty"`
	Rights topology.Rights `json:"rights,omitzero"`
}

// SpentChange is an entry in the rate limiter of a live program. It stands for one recent update that
// the program made.
type SpentChange struct {
	Index  uint64 `json:"index"`
	Result string `json:"result,omitempty"` // hash of everything that the program had declared as of this update
}

// LiveDecision is an entry in the history of a live program. It describes one update to the apps that
// the program manages.
type LiveDecision struct {
	Index      uint64                `json:"index,omitempty"` // log index of the decision; Apply sets both Index and At
	At         int64                 `json:"at,omitempty"`    // Unix milliseconds by the proposer's clock; for display
	Changes    []topology.LiveChange `json:"changes,omitempty"`
	More       int                   `json:"more,omitempty"` // number of further changes that Changes does not list
	ApprovedBy string                `json:"approved_by,omitempty"`
	// Record holds the encoded input and output of the program run behind this decision. The Go package "live" defines
	// the format. It is empty if the data was too large.
	Record []byte `json:"record,omitempty"`
}

// Programs returns all live programs, sorted by name.
func (s *State) Programs() []Program { return listValues(s.programs) }

// Program looks up a live program. Each one is named after the group of apps that it manages.
func (s *State) Program(name string) (Program, bool) { return lookupValue(s.programs, name) }

// RateLimitedChangeIndexes returns the log indexes of the recent updates made by live programs. These updates still count against
// the programs' rate limits.
func (s *State) RateLimitedChangeIndexes() (list []uint64) {
	for p := range radix.Values(s.programs) {
		for _, c := range p.Spent {
			list = append(list, c.Index)
		}
	}
	return list
}

// CheckUserMayEdit stops users from editing declarations that a running live program manages, since it would undo
// the edit. It checks both the named group of apps and the individual declaration keys. The operation string is the prefix
// of the error message.
func (s *State) CheckUserMayEdit(operation, setName string, declarationKeys ...string) *topology.Rejected {
	owned := func(set string) bool {
		p, ok := s.Program(set)
		return ok && !p.Paused
	}
	const advice = "change the program and run ganglion apply --live, or take over with ganglion live pause "
	for _, key := range declarationKeys {
		if set, _ := s.SetOf(key); owned(set) && !onlyUsersMayDeclare(key) {
			return reject(topology.RejectConflict, "%s %s: the live program %s owns it; %s%[3]s", operation, key, set, advice)
		}
	}
	if owned(setName) {
		return reject(topology.RejectConflict, "%s set %s: a live program owns it; %s%[2]s", operation, setName, advice)
	}
	return nil
}

// LastChange returns the program's most recent change to an app, if its bounded history still has one.
func (p Program) LastChange(app string) (topology.LiveChange, bool) {
	for _, d := range slices.Backward(p.Decisions) {
		if i := slices.IndexFunc(d.Changes, func(c topology.LiveChange) bool { return KeyOf(c.Kind, c.Name) == app }); i >= 0 {
			return d.Changes[i], true
		}
	}
	return topology.LiveChange{}, false
}

// Packages returns the program's executables, and the images and packages that it has pinned.
func (p ProgramSpec) Packages() (list []Package) {
	for _, digest := range slices.Sorted(maps.Values(p.Binaries)) {
		list = append(list, Package{Artifact: digest})
	}
	for _, pin := range p.Pins {
		if len(pin.Layers) > 0 {
			list = append(list, NamedImage{Digest: pin.Digest, Layers: pin.Layers}.Packages()...)
		} else if url, ok := strings.CutPrefix(pin.Source, "package "); ok && strings.HasPrefix(url, "https://") {
			list = append(list, Package{Artifact: url, Digest: pin.Digest})
		} else {
			list = append(list, Package{Artifact: pin.Digest})
		}
	}
	return list
}

// AlwaysRetainedPackages returns the packages that must not be garbage-collected even if no app uses them. These are the images
// that users have pushed under a name, and the packages that live programs need.
func (s *State) AlwaysRetainedPackages() (list []Package) {
	for _, n := range s.images.Named {
		list = append(list, n.Packages()...)
	}
	for p := range radix.Values(s.programs) {
		list = append(list, p.Packages()...)
	}
	return list
}
