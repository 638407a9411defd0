package topology

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// The limits of live programs.
const (
	MaxPrograms     = 32
	MaxDecisions    = 20        // decisions kept per program
	MaxLiveChanges  = 100       // changes listed per decision
	MaxRecord       = 256 << 10 // bytes of LiveDecision.Record
	maxRecordsBytes = 1 << 20   // maximum total size of one program's decision records
)

// Program is a stored live program: a user's program that computes the declarations of a set. Unless it is paused, it
// owns the intents of that set.
type Program struct {
	ProgramSpec
	By       string `json:"by,omitempty"` // who applied it
	Applied  uint64 `json:"applied"`      // index at which it was applied
	Modified uint64 `json:"modified"`     // index at which it was last applied, paused or resumed, or made a change
	Paused   bool   `json:"paused,omitempty"`
	// Spent lists the changes that count against Limits.Changes, the oldest first.
	Spent     []SpentChange  `json:"spent,omitempty"`
	Decisions []LiveDecision `json:"decisions,omitempty"` // the oldest first
}

// ProgramSpec is the declaration of a live program, as `apply --live` sends it.
type ProgramSpec struct {
	Set      string            `json:"set"`
	Binaries map[string]string `json:"binaries"` // for each architecture, the package with the executable
	Pins     []Pin             `json:"pins,omitempty"`
	Limits   intent.LiveLimits `json:"limits,omitzero"`
	// Token is the id of the operator's token on whose behalf the program acts, and Rights holds that token's rights. A
	// program without a token has all rights.
	Token  string `json:"token,omitempty"`
	Rights Rights `json:"rights,omitzero"`
}

// Pin ties an image or package name to a digest, so that the output of a live program may use that name.
type Pin struct {
	Source string              `json:"source"` // the image or package name, in the format of intent.Run.Source
	Digest string              `json:"digest"`
	Layers map[string][]string `json:"layers,omitempty"` // layer digests, if the pin is for an image
}

// SpentChange is a change by a live program that still counts against the program's rate limit.
type SpentChange struct {
	Index  uint64 `json:"index"`
	Result string `json:"result,omitempty"` // hash of the program's declarations after the change
}

// LiveDecision is one change that a program has made to its set.
type LiveDecision struct {
	Index      uint64       `json:"index,omitempty"` // log index of the decision; Apply sets both Index and At
	At         int64        `json:"at,omitempty"`    // Unix milliseconds by the proposer's clock; for display
	Changes    []LiveChange `json:"changes,omitempty"`
	More       int          `json:"more,omitempty"` // number of further changes that Changes does not list
	ApprovedBy string       `json:"approved_by,omitempty"`
	// Record holds the program's input and output, as package live encodes them. It is empty if they were too large.
	Record []byte `json:"record,omitempty"`
}

// LiveChange is the change of one intent by a program.
type LiveChange struct {
	Op      string   `json:"op"`   // intent.OpAdd, OpChange or OpRemove
	Kind    string   `json:"kind"` // kind of declaration, such as intent.ChangeApp
	Name    string   `json:"name"`
	From    int      `json:"from,omitempty"` // From and To are the app's count before and after the change
	To      int      `json:"to,omitempty"`
	Fields  []string `json:"fields,omitempty"` // the first few changed fields, other than the count
	Because string   `json:"because,omitempty"`
}

// String describes the change without its subject: "raised the count to 9: jobs_waiting was 912".
func (c LiveChange) String() string {
	var parts []string
	switch {
	case c.Op == intent.OpAdd && c.To > 1:
		parts = append(parts, fmt.Sprintf("added it with %d copies", c.To))
	case c.Op == intent.OpAdd:
		parts = append(parts, "added it")
	case c.Op == intent.OpRemove:
		parts = append(parts, "removed it")
	case c.To > c.From:
		parts = append(parts, fmt.Sprintf("raised the count to %d", c.To))
	case c.To < c.From:
		parts = append(parts, fmt.Sprintf("lowered the count to %d", c.To))
	}
	if len(c.Fields) > 0 {
		parts = append(parts, "changed "+strings.Join(c.Fields, ", "))
	}
	return strings.TrimSuffix(strings.Join(parts, " and ")+": "+c.Because, ": ")
}

// Programs returns all live programs, by set.
func (s *State) Programs() []Program { return listValues(s.programs) }

// Program returns the live program of a set.
func (s *State) Program(set string) (Program, bool) { return lookupValue(s.programs, set) }

// SpentChanges returns the indexes of the changes that count against the limits of programs.
func (s *State) SpentChanges() (list []uint64) {
	for p := range radix.Values(s.programs) {
		for _, c := range p.Spent {
			list = append(list, c.Index)
		}
	}
	return list
}

// CheckOwner rejects a user's change of a set, or of the intents with the given keys, if a running live program owns
// them and would undo the change. verb names the change in the rejection.
func (s *State) CheckOwner(verb, set string, keys ...string) *Rejected {
	owned := func(set string) bool {
		p, ok := s.Program(set)
		return ok && !p.Paused
	}
	const advice = "change the program and run ganglion apply --live, or take over with ganglion live pause "
	for _, key := range keys {
		if set, _ := s.SetOf(key); owned(set) && !isForbiddenToLivePrograms(key) {
			return reject(RejectConflict, "%s %s: the live program %s owns it; %s%[3]s", verb, key, set, advice)
		}
	}
	if owned(set) {
		return reject(RejectConflict, "%s set %s: a live program owns it; %s%[2]s", verb, set, advice)
	}
	return nil
}

// LastChange returns the latest kept change that p has made to an app.
func (p Program) LastChange(app string) (LiveChange, bool) {
	for _, d := range slices.Backward(p.Decisions) {
		if i := slices.IndexFunc(d.Changes, func(c LiveChange) bool { return KeyOf(c.Kind, c.Name) == app }); i >= 0 {
			return d.Changes[i], true
		}
	}
	return LiveChange{}, false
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

// StandingPackages returns the packages that the mesh keeps even if no app uses them: those of named images and of live
// programs.
func (s *State) StandingPackages() (list []Package) {
	for _, n := range s.images.Named {
		list = append(list, n.Packages()...)
	}
	for p := range radix.Values(s.programs) {
		list = append(list, p.Packages()...)
	}
	return list
}
