package topology

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
)

// State is the replicated topology at one revision. It is immutable: Apply returns a new State
// that shares the unchanged parts. Keeping a State is therefore a free snapshot, and any
// number of goroutines may read it.
//
// Results of accessors share memory with the State and must not be modified.
type State struct {
	revision uint64
	era      uint64
	level    uint // see Level
	meshID   string
	meshName string
	trust    Trust

	rebalance Rebalance
	moved     []uint64 // spent rebalance budget; see Rebalanced
	thawed    Thaw

	reflexStage ReflexStage
	stages      *iradix.Tree[*Stage] // by RuleKey

	loans ledger

	maintenance Maintenance
	oneOffs     []OneOff // by ID

	serviceRange string                 // empty: DefaultServiceRange
	services     *iradix.Tree[*Service] // by app

	network   NetworkSettings
	lastBlock int // the last Host.Block that was given; 0: no app has needed one yet

	apps      *iradix.Tree[*AppEntry]
	hosts     *iradix.Tree[*hostEntry]
	copies    *iradix.Tree[*Placement] // by copyKey
	onHost    *iradix.Tree[*Placement] // the same, by host and copyKey
	orphans   orphanSet
	transfers *iradix.Tree[*AppTransfer] // by copyKey
	mirrors   mirrorIndex
	groups    map[string]*Group // by member; replaced, never changed
	tokens    *iradix.Tree[PutToken]
	leases    *iradix.Tree[*Lease]     // by app
	revoked   *iradix.Tree[Revocation] // by host id

	outbox   outbox
	reflexes *iradix.Tree[*Reflex] // outside of apps, by name
	senses   *iradix.Tree[*Sense]  // by name

	programs *iradix.Tree[*Program]      // by set
	targets  *iradix.Tree[*BackupTarget] // by name

	ingress *Ingress   // nil if none is declared; replaced, never changed
	routes  []AppRoute // of all apps, by name and path; replaced, never changed

	certificates certificateSet
	notifies     notifySet

	hostBlocks   *iradix.Tree[*HostBlock]
	settingsTurn string
	boundaries   Boundaries

	keyring keyring
	secrets Secrets
	images  Images

	requests *iradix.Tree[remembered]
	replay   *iradix.Tree[string] // request ids by the index they were accepted at
}

// AppEntry is an App with its compiled expressions, which entries of one text
// share.
type AppEntry struct {
	App
	rules *rules
}

// hostEntry is a Host with the index of its assignments.
type hostEntry struct {
	Host
	assignmentsIndex uint64
}

// remembered is the result of an accepted request.
type remembered struct {
	Kind     string `json:"kind"`
	Index    uint64 `json:"index"`
	Revision uint64 `json:"revision"`
}

// New returns the empty state before any command.
func New() *State {
	return &State{
		apps:       iradix.New[*AppEntry](),
		hosts:      iradix.New[*hostEntry](),
		copies:     iradix.New[*Placement](),
		onHost:     iradix.New[*Placement](),
		orphans:    orphanSet{iradix.New[*Orphan]()},
		transfers:  iradix.New[*AppTransfer](),
		mirrors:    mirrorIndex{iradix.New[*MirrorOrder]()},
		tokens:     iradix.New[PutToken](),
		leases:     iradix.New[*Lease](),
		revoked:    iradix.New[Revocation](),
		reflexes:   iradix.New[*Reflex](),
		senses:     iradix.New[*Sense](),
		programs:   iradix.New[*Program](),
		targets:    iradix.New[*BackupTarget](),
		hostBlocks: iradix.New[*HostBlock](),
		stages:     iradix.New[*Stage](),
		services:   iradix.New[*Service](),
		keyring:    keyring{signatures: iradix.New[*Signature]()},
		secrets:    Secrets{iradix.New[*Secret]()},
		requests:   iradix.New[remembered](),
		replay:     iradix.New[string](),
		outbox:     outbox{batches: iradix.New[[]Fact]()},

		certificates: loadCertificates(nil),
	}
}

// Revision is the index of the last command that changed intents, placements,
// hosts or settings.
func (s *State) Revision() uint64 { return s.revision }

// Era rises when a mesh is recovered or restored; it is 0 before the mesh is
// founded.
func (s *State) Era() uint64 { return s.era }

// MeshID returns the mesh's id; empty before the mesh is founded.
func (s *State) MeshID() string { return s.meshID }

// MeshName returns the mesh's name; empty before the mesh is founded.
func (s *State) MeshName() string { return s.meshName }

// Founding reports whether the mesh has yet to enrol its first host. That is the last of the
// commands that create a mesh.
func (s *State) Founding() bool { return s.hosts.Len()+s.revoked.Len() == 0 }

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
	for e := range values(s.apps) {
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

// Hosts returns the roster by name.
func (s *State) Hosts() []Host {
	list := make([]Host, 0, s.hosts.Len())
	for e := range values(s.hosts) {
		list = append(list, e.Host)
	}
	return list
}

// Host returns a host of the roster by name.
func (s *State) Host(name string) (Host, bool) {
	e, ok := s.hosts.Get([]byte(name))
	if !ok {
		return Host{}, false
	}
	return e.Host, true
}

// Token returns a join token by its id.
func (s *State) Token(id string) (PutToken, bool) { return s.tokens.Get([]byte(id)) }

// Tokens returns all join tokens by id.
func (s *State) Tokens() []PutToken {
	list := make([]PutToken, 0, s.tokens.Len())
	for t := range values(s.tokens) {
		list = append(list, t)
	}
	return list
}

// Placements returns all placements by app and number.
func (s *State) Placements() []Placement { return collect(values(s.copies)) }

// Placement returns where a copy is placed.
func (s *State) Placement(key CopyKey) (Placement, bool) {
	p, ok := s.copies.Get(copyKey(key))
	if !ok {
		return Placement{}, false
	}
	return *p, true
}

// PlacementsOf returns the placements of an app by number.
func (s *State) PlacementsOf(app string) []Placement { return collect(prefixed(s.copies, app)) }

// PlacementsOn returns the placements on a host by app and number.
func (s *State) PlacementsOn(host string) []Placement { return collect(prefixed(s.onHost, host)) }

// copyKey orders by app, then by number: names hold no NUL.
func copyKey(k CopyKey) []byte {
	return binary.BigEndian.AppendUint32(append([]byte(k.App), 0), uint32(k.N))
}

func hostKey(host string, k CopyKey) []byte {
	return append(append([]byte(host), 0), copyKey(k)...)
}

func indexKey(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }

func values[T any](t *iradix.Tree[T]) iter.Seq[T] {
	return func(yield func(T) bool) {
		t.Root().Walk(func(_ []byte, v T) bool { return !yield(v) })
	}
}

// listed returns copies of a tree's values, in key order.
func listed[T any](t *iradix.Tree[*T]) []T {
	list := make([]T, 0, t.Len())
	for v := range values(t) {
		list = append(list, *v)
	}
	return list
}

// found returns a copy of the value under a key.
func found[T any](t *iradix.Tree[*T], key string) (v T, ok bool) {
	p, ok := t.Get([]byte(key))
	if !ok {
		return v, false
	}
	return *p, true
}

// prefixed walks the entries of one app or host, whose keys begin with its name
// and a NUL.
func prefixed[T any](t *iradix.Tree[T], name string) iter.Seq[T] {
	return func(yield func(T) bool) {
		t.Root().WalkPrefix(append([]byte(name), 0), func(_ []byte, v T) bool { return !yield(v) })
	}
}

func collect(seq iter.Seq[*Placement]) []Placement {
	var list []Placement
	for p := range seq {
		list = append(list, *p)
	}
	return list
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func sortedCopies[V any](m map[CopyKey]V) []CopyKey {
	return slices.SortedFunc(maps.Keys(m), CompareKeys)
}
