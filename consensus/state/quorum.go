package state

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

const (
	// recoveryShift is the number of low bits of a log index that count entries; the high bits count quorum recoveries.
	// A recovery continues the log at the next multiple of 1<<recoveryShift, above every index that the lost voters can
	// reach. Fencing tokens, generations and data ids are indexes, so they keep rising.
	recoveryShift = 32
	// recoveryEras is added to the era when a lost quorum is recovered. The era is a counter that hosts compare to decide
	// whose state is newer. The jump is large, because the voters presumed lost may still be running, and each snapshot
	// restore there adds one.
	recoveryEras = 1000

	// unknownHolder is the placeholder host for leases that the lost voters may have granted. It is not a valid host
	// name.
	unknownHolder = "a lost host"
)

// RecoveryCountInLogIndex returns how often the quorum was recovered before the entry at index.
func RecoveryCountInLogIndex(index uint64) uint64 { return index >> recoveryShift }

// QuorumRecovery is the input of State.RebuildAfterQuorumLoss.
type QuorumRecovery struct {
	Lost      []Host // the hosts that are gone for good; only Name and ID are used
	Survivors []Survivor
	// Term and Index identify the last entry of the surviving log, from which the state was built.
	Term, Index uint64
	Timers      Timers // the configured lease timers
	By          string
	At          int64
}

// Survivor is a surviving host's view of the mesh. Its assignments come from committed entries, which
// the surviving log may lack.
type Survivor struct {
	Name        string             `json:"name"`
	ID          string             `json:"id"`
	Worker      bool               `json:"-"` // whether the host's certificate marks it as a worker
	Assignments HostAssignments    `json:"assignments"`
	Services    []Service          `json:"services,omitempty"` // the service addresses in the host's names table
	Running     []topology.CopyKey `json:"running,omitempty"`
	Arrived     []uint64           `json:"arrived,omitempty"` // ids of the transfers whose data has fully arrived on the host

	Network *SurvivingNetwork `json:"network,omitempty"` // the network settings and address block in the host's names table
}

// RebuildAfterQuorumLoss builds the state from which a mesh restarts after losing its quorum for good. Surviving hosts may know of
// changes that are missing from the remaining Raft log. Those are merged in, and also returned as a list. The new log
// continues at the new state's revision.
//
// Every host must be listed as either lost or surviving. An unlisted host might run an app that the recovered state does not
// know. It would take that app for deleted, and discard its data.
func (s *State) RebuildAfterQuorumLoss(c QuorumRecovery) (*State, []topology.Adoption, error) {
	// Discard unverifiable claims of worker hosts. Then pick a log index and a restore counter (era) above any that a
	// surviving host has seen, so that all hosts accept the new state.
	c, dropped := c.withVerifiedWorkerReports(s)
	index, era := max(c.Index, s.revision), s.era
	for _, h := range c.Survivors {
		index, era = max(index, h.Assignments.Index), max(era, h.Assignments.Era)
	}
	t := newTxn(s, (RecoveryCountInLogIndex(index)+1)<<recoveryShift, Command{By: c.By, At: c.At})
	t.state.era = era + recoveryEras
	t.queueSettingChangeEvent(SettingEra, strconv.FormatUint(s.era, 10), strconv.FormatUint(t.state.era, 10))
	ed := newCommandDispatcher(t)

	// Raise the mesh to the floor, because a Raft server below it may not distinguish the recovered log from the old one.
	if r := ed.settings.raiseMeshLevel(RaiseFeatureLevel{Level: MinLevel}); r != nil {
		return nil, nil, r
	}

	adopt := &quorumRecoveryMerger{commandDispatcher: ed, logState: s, newerSurvivors: c.survivorsNewerThan(s), dropped: dropped}
	if r := adopt.adoptAll(c); r != nil {
		return nil, nil, r
	}
	if r := ed.removeLostHosts(c); r != nil {
		return nil, nil, r
	}
	adopt.scaleAppsUpToFoundCopies()
	ed.leases.presumeLeasesGranted(c)

	t.state.transfers = New().transfers // cancel all data transfers: hosts discard their side of them after a recovery
	if r := ed.services.updateServices(s); r != nil {
		return nil, nil, r
	}
	if r := ed.network.assignAddressBlocks(s); r != nil {
		return nil, nil, r
	}
	t.markAllHostsChanged()
	t.state.outbox.add(t.events, t.index)
	t.updateAppGroups(s)
	next := t.commit(s)

	var stored bytes.Buffer
	err := next.Write(&stored)
	if err == nil {
		next, err = Read(&stored) // validates the result, because the hosts' answers are unchecked input
	}
	if err != nil {
		return nil, nil, fmt.Errorf("merge the hosts' assignments into the log: %w", err)
	}
	return next, adopt.adoptions, nil
}

// survivorsNewerThan finds the surviving hosts that may have seen changes which the remaining Raft log lacks. The most
// up-to-date host comes last. A host qualifies if its assignments have a higher log index. A higher term is enough too,
// because the tail of the log may never have been committed.
func (r QuorumRecovery) survivorsNewerThan(s *State) (list []Survivor) {
	for _, h := range r.Survivors {
		a := h.Assignments
		if a.MeshID == s.meshID && a.Index > 0 && RecoveryCountInLogIndex(a.Index) >= RecoveryCountInLogIndex(s.revision) &&
			(a.Index > s.revision || a.Term > r.Term) {
			list = append(list, h)
		}
	}
	slices.SortFunc(list, func(a, b Survivor) int {
		return cmp.Or(cmp.Compare(a.Assignments.Index, b.Assignments.Index), cmp.Compare(a.Name, b.Name))
	})
	return list
}

// removeLostHosts revokes the lost hosts, and rejects a recovery that leaves a host unaccounted for.
func (d *commandDispatcher) removeLostHosts(c QuorumRecovery) *topology.Rejected {
	var names, silent []string
	for _, h := range c.Lost {
		names = append(names, h.Name)
		gone := NewRemoveLostHostCommand(h)
		if _, known := d.state.Revoked(h.ID); !known && d.hosts.remove(gone) != nil { // removal fails if the host joined after the surviving log ends
			d.hosts.revokeIdentity(Revocation{ID: h.ID, Name: h.Name, Index: d.tx.index, Left: true, Unproved: gone.Unproved})
		}
	}

	answered := map[string]bool{}
	for _, h := range c.Survivors {
		answered[h.ID] = true
	}
	for e := range radix.Values(d.state.hosts) {
		if !answered[e.ID] {
			silent = append(silent, e.Name)
		}
	}
	if len(silent) > 0 {
		return reject(topology.RejectConflict, "no answer from %s; bring them back, or if they are gone for good, run ganglion recover --lost %s",
			strings.Join(silent, ", "), strings.Join(slices.Sorted(slices.Values(append(names, silent...))), ","))
	}
	return nil
}

// NewRemoveLostHostCommand returns the command that removes a host in a recovery.
func NewRemoveLostHostCommand(h Host) RemoveHost {
	return RemoveHost{Name: h.Name, ID: h.ID, Left: true, Unproved: []string{"copies", "files"}}
}

// HostWasDeclaredLost reports whether the host was written off during a recovery from quorum loss. Should such a host come back online, it
// stops its copies but keeps their files.
func (r Revocation) HostWasDeclaredLost() bool { return r.Left && len(r.Unproved) > 0 }

// presumeLeasesGranted prevents duplicate singletons and floating IPs after a recovery from quorum loss. A singleton that
// still runs on a surviving host keeps its lease there, as nobody else can have it. Any other lease may have been granted by
// the lost voters without our knowledge. It is assigned to a placeholder host, so that the next grant waits out the longest
// grace period.
func (ed *leaseEditor) presumeLeasesGranted(c QuorumRecovery) {
	timers, leased := c.Timers.OrDefault(), ed.state.ClaimedAddresses()
	for l := range radix.Values(ed.state.leases) {
		leased[l.App] = true
		if l.Timers.Grace > timers.Grace {
			timers = l.Timers
		}
	}

	for e := range radix.Values(ed.state.apps) {
		if e.Spec.Singleton {
			leased[e.Spec.Name] = true
		}
	}

	for _, h := range c.Survivors {
		for _, held := range h.Assignments.Leases {
			if slices.ContainsFunc(h.Running, func(k topology.CopyKey) bool { return k.App == held.App }) {
				delete(leased, held.App)
				ed.state.leases = insert(ed.state.leases, held.App, &Lease{
					App: held.App, Host: h.Name, HostID: h.ID, Boot: held.Boot, Token: held.Token, Renewed: ed.tx.index, Timers: timers,
				})
			}
		}
	}

	for name := range leased { // order does not matter
		old, _ := ed.state.Lease(name)
		ed.state.leases = insert(ed.state.leases, name, &Lease{
			App: name, Host: unknownHolder, Token: ed.tx.index, Renewed: ed.tx.index, RenewedAt: old.RenewedAt, Timers: timers,
		})
	}
}
