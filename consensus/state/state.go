package state

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// State is the replicated topology at one revision. It is immutable: Apply returns a new State
// that shares the unchanged parts. Keeping a State is therefore a free snapshot, and any
// number of goroutines may read it.
//
// Results of accessors share memory with the State and must not be modified.
type State struct {
	revision uint64
	era      uint64
	level    uint // the mesh level that all voters understand
	meshID   string
	meshName string
	trust    Trust

	rebalance      Rebalance
	rebalanceMoves []uint64 // log indexes of recent rebalancing moves, for their rate limit
	lastThaw       Thaw

	stagePolicy RuleRolloutPolicy
	stagedRules radix.Tree[*Stage] // by RuleKey

	budgetGrants actionBudgetLedger

	maintenance Maintenance
	oneOffs     []OneOff // by ID

	serviceRange string               // empty: DefaultServiceRange
	services     radix.Tree[*Service] // by app

	network            NetworkSettings
	lastAssignedSubnet int // number of the address block last assigned to a host; 0 if no app has needed one

	apps         radix.Tree[*AppEntry]
	appsByTrait  appIndex
	hosts        radix.Tree[*hostEntry]
	copies       radix.Tree[*Placement] // by copyKey
	copiesByHost radix.Tree[*Placement] // all placements, keyed by host and then by copy
	orphans      orphanedCopySet
	transfers    radix.Tree[*AppTransfer] // by copyKey
	mirrors      mirrorIndex
	groups       map[string]*ColocationGroup // the group of each grouped app; the map is replaced, never modified
	tokens       radix.Tree[PutToken]
	leases       radix.Tree[*Lease]     // by app
	revoked      radix.Tree[Revocation] // by host id

	outbox   outbox
	reflexes radix.Tree[*Reflex] // reflexes declared outside of apps, keyed by name
	senses   radix.Tree[*Sense]  // by name

	projects radix.Tree[*Project] // by name

	programs radix.Tree[*Program]      // live programs, keyed by name
	targets  radix.Tree[*BackupTarget] // by name

	ingress *Ingress   // nil if none is declared; replaced, never changed
	routes  []AppRoute // routes of all apps, sorted by name and path; replaced, never modified

	certificates certificateSet
	notifies     notifyDeclarations

	hostBlocks          radix.Tree[*HostBlock]
	hostBeingConfigured string
	boundaries          topology.Boundaries

	selfCordonOff bool
	formerMeshes  []FormerMesh
	stagedRestore stagedRestore

	keyring keyring
	secrets Secrets
	images  ImagePolicyAndCatalog

	requests          radix.Tree[idempotencyRecord]
	requestIDsByIndex radix.Tree[string] // request ids by the index they were accepted at
}

// AppEntry is an App with its compiled placement expressions. Successive entries with the same expressions share the
// compiled form.
type AppEntry struct {
	App
	rules *compiledRules
	size  *declaredSize
}

// hostEntry is a Host together with the Raft log index at which its assignments last changed.
type hostEntry struct {
	Host
	assignmentsIndex uint64
}

// idempotencyRecord is the stored result of an accepted request, by which a repeat of the request is answered.
type idempotencyRecord struct {
	Kind     string `json:"kind"`
	Index    uint64 `json:"index"`
	Revision uint64 `json:"revision"`
}

// New returns the empty state before any command.
func New() *State { return &State{certificates: loadCertificates(nil)} }

// Revision is the index of the last command that changed intents, placements,
// hosts or settings.
func (s *State) Revision() uint64 { return s.revision }

// Era returns a counter that rises when the mesh is recovered or restored. It is 0 before the mesh is founded.
func (s *State) Era() uint64 { return s.era }

// MeshID returns the mesh's id; empty before the mesh is founded.
func (s *State) MeshID() string { return s.meshID }

// MeshName returns the mesh's name; empty before the mesh is founded.
func (s *State) MeshName() string { return s.meshName }

// IsBootstrapping reports whether the creation of the mesh is incomplete. The enrolment of the first host is its last step.
func (s *State) IsBootstrapping() bool { return s.hosts.Len()+s.revoked.Len() == 0 }

// Accepted reports whether a command with this request id is remembered.
func (s *State) Accepted(requestID string) bool {
	_, ok := s.requests.Get([]byte(requestID))
	return ok
}

// Trust returns the mesh's secrets.
func (s *State) Trust() Trust { return s.trust }

// Apps returns all apps by name.
func (s *State) Apps() []App {
	list := make([]App, 0, s.apps.Len())
	for e := range radix.Values(s.apps) {
		list = append(list, e.App)
	}
	return list
}

// App returns an app by name.
func (s *State) App(name string) (App, bool) {
	e, ok := s.apps.Get([]byte(name))
	if !ok {
		return App{}, false
	}
	return e.App, true
}

// Hosts returns all enrolled hosts, sorted by name.
func (s *State) Hosts() []Host {
	list := make([]Host, 0, s.hosts.Len())
	for e := range radix.Values(s.hosts) {
		list = append(list, e.Host)
	}
	return list
}

// Host returns an enrolled host by name.
func (s *State) Host(name string) (Host, bool) {
	e, ok := s.hosts.Get([]byte(name))
	if !ok {
		return Host{}, false
	}
	return e.Host, true
}

// Token returns a join token or an operator's token by its id.
func (s *State) Token(id string) (PutToken, bool) { return s.tokens.Get([]byte(id)) }

// Tokens returns all join tokens and operators' tokens, sorted by id.
func (s *State) Tokens() []PutToken {
	list := make([]PutToken, 0, s.tokens.Len())
	for t := range radix.Values(s.tokens) {
		list = append(list, t)
	}
	return list
}

// Placements returns all placements by app and number.
func (s *State) Placements() []Placement { return collectPlacements(radix.Values(s.copies)) }

// Placement returns where a copy is placed.
func (s *State) Placement(key topology.CopyKey) (Placement, bool) {
	p, ok := s.copies.Get(copyKey(key))
	if !ok {
		return Placement{}, false
	}
	return *p, true
}

// PlacementsOf returns the placements of an app by number.
func (s *State) PlacementsOf(app string) []Placement {
	return collectPlacements(entriesOfAppOrHost(s.copies, app))
}

// PlacementsOn returns the placements on a host by app and number.
func (s *State) PlacementsOn(host string) []Placement {
	return collectPlacements(entriesOfAppOrHost(s.copiesByHost, host))
}

// copyKey returns the tree key of a copy. Keys sort by app and then by number, because names contain no NUL byte.
func copyKey(k topology.CopyKey) []byte {
	return binary.BigEndian.AppendUint32(append([]byte(k.App), 0), uint32(k.N))
}

func hostKey(host string, k topology.CopyKey) []byte {
	return append(append([]byte(host), 0), copyKey(k)...)
}

func indexKey(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }

// listValues returns copies of a tree's values, in key order.
func listValues[T any](t radix.Tree[*T]) []T {
	list := make([]T, 0, t.Len())
	for v := range radix.Values(t) {
		list = append(list, *v)
	}
	return list
}

// lookupValue returns a copy of the value under a key.
func lookupValue[T any](t radix.Tree[*T], key string) (v T, ok bool) {
	p, ok := t.Get([]byte(key))
	if !ok {
		return v, false
	}
	return *p, true
}

// entriesOfAppOrHost yields the tree entries of one app or host: those whose keys begin with its name and a NUL byte.
func entriesOfAppOrHost[T any](t radix.Tree[T], name string) iter.Seq[T] {
	return radix.WithPrefix(t, append([]byte(name), 0))
}

func collectPlacements(seq iter.Seq[*Placement]) []Placement {
	var list []Placement
	for p := range seq {
		list = append(list, *p)
	}
	return list
}

func sortedCopies[V any](m map[topology.CopyKey]V) []topology.CopyKey {
	return slices.SortedFunc(maps.Keys(m), CompareKeys)
}
