package state

import (
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// hostEditor enrols, removes and drains hosts.
type hostEditor struct {
	state   *State
	tx      *txn
	homes   *homeEditor
	actions *actionBudgetEditor
	tokens  *tokenEditor
}

func (ed *hostEditor) enrol(c EnrolHost) *topology.Rejected {
	if err := syntax.CheckName(c.Name); err != nil {
		return reject(topology.RejectInvalid, "enrol host: %v", err)
	}
	if c.ID == "" || len(c.ID) > MaxID {
		return reject(topology.RejectInvalid, "enrol host %s: host id must have 1 to %d bytes", c.Name, MaxID)
	}

	// A host may repeat its enrolment, for example after a lost answer.
	if e, ok := ed.state.hosts.Get([]byte(c.Name)); ok {
		if e.ID != c.ID {
			return reject(topology.RejectConflict, "enrol host %s: another host (id %s) has this name; choose another name, or remove that host first", c.Name, e.ID)
		}
		if e.Worker != c.Worker {
			return reject(topology.RejectConflict, "enrol host %s: it is enrolled as %s; remove it, and join again", c.Name, describeHostKind(e.Worker))
		}
		return nil
	}

	if _, gone := ed.state.revoked.Get([]byte(c.ID)); gone {
		return reject(topology.RejectConflict, "enrol host %s: the host with id %s was removed from the mesh; run ganglion leave on it, then join again", c.Name, c.ID)
	}
	for e := range radix.Values(ed.state.hosts) {
		if e.ID == c.ID {
			return reject(topology.RejectConflict, "enrol host %s: the host with id %s is enrolled as %s; remove that first", c.Name, c.ID, e.Name)
		}
	}
	if ed.state.hosts.Len() >= MaxHosts {
		return reject(topology.RejectLimit, "enrol host %s: the mesh has %d hosts, the limit", c.Name, MaxHosts)
	}

	if c.Token != "" {
		if r := checkWorkerEnrolment(ed.state, c); r != nil {
			return r
		}
		if r := ed.tokens.consumeTokenUse(c.Token, c.Name, c.ID); r != nil {
			return r
		}
	}

	ed.state.hosts = insert(ed.state.hosts, c.Name, &hostEntry{
		Host:             Host{Name: c.Name, ID: c.ID, Enrolled: ed.tx.index, Drain: topology.DrainNone, Worker: c.Worker},
		assignmentsIndex: ed.tx.index,
	})
	ed.tx.changed = true
	return nil
}

func (ed *hostEditor) remove(c RemoveHost) *topology.Rejected {
	e, ok := ed.state.hosts.Get([]byte(c.Name))
	if !ok {
		return UnknownHost("remove", c.Name)
	}
	if e.ID != c.ID {
		return reject(topology.RejectConflict, "remove host %s: its id is %s, not %q; look again", c.Name, e.ID, c.ID)
	}
	if c.Drained && e.Drain != topology.DrainDrained {
		return reject(topology.RejectConflict, "remove host %s: it is not drained; ganglion drain %s", c.Name, c.Name)
	}
	if len(c.Unproved) > maxUnproved {
		return reject(topology.RejectInvalid, "remove host %s: more than %d items are unproved", c.Name, maxUnproved)
	}

	for _, p := range collectPlacements(entriesOfAppOrHost(ed.state.copiesByHost, c.Name)) {
		ed.tx.unplace(p.Key())
	}
	ed.state.orphans.forgetHost(c.Name)
	ed.homes.forgetHost(e.Host)
	ed.state.hosts = remove(ed.state.hosts, c.Name)

	revoked := Revocation{
		ID: e.ID, Name: e.Name, Index: ed.tx.index, Left: c.Left, Worker: e.Worker,
		Unproved: c.Unproved, Secrets: ed.state.secrets.namesReadableBy(e.Host),
	}
	ed.revokeIdentity(revoked)
	ed.tx.queueEvent(OutboxEvent{Removed: &revoked})
	ed.tx.changed = true
	return nil
}

func (ed *hostEditor) setDrain(c SetDrain) *topology.Rejected {
	e, ok := ed.state.hosts.Get([]byte(c.Host))
	if !ok {
		return UnknownHost("drain", c.Host)
	}
	switch {
	case c.Drain != topology.DrainNone && c.Drain != topology.DrainDraining && c.Drain != topology.DrainDrained:
		return reject(topology.RejectInvalid, "drain host %s: %q is not a drain state", c.Host, c.Drain)
	case c.Drain != topology.DrainDraining && (c.Removing || c.MayStop):
		return reject(topology.RejectInvalid, "drain host %s: %q cannot be combined with removing the host or stopping its copies", c.Host, c.Drain)
	case (c.Drain == e.Drain || c.Drain == topology.DrainDraining && e.Drain == topology.DrainDrained) && (!c.Removing || e.Removing) && (!c.MayStop || e.MayStop):
		return nil
	case len(c.Chain) > MaxReason || len(c.Cause) > MaxID:
		return reject(topology.RejectInvalid, "drain host %s: the chain of rules that led to it has %d bytes, the limit is %d", c.Host, len(c.Chain), MaxReason)
	case c.Drain == topology.DrainDrained && e.Drain != topology.DrainDraining:
		return reject(topology.RejectConflict, "drain host %s: it is not draining", c.Host)
	case c.Loan != 0 && (c.Drain != topology.DrainDraining || c.Removing):
		return reject(topology.RejectInvalid, "drain host %s: a loan can pay only for starting a drain", c.Host)
	case c.Drain == topology.DrainDrained && len(collectPlacements(entriesOfAppOrHost(ed.state.copiesByHost, c.Host))) > 0:
		return reject(topology.RejectConflict, "drain host %s: copies are still placed on it", c.Host)
	}

	if c.Loan != 0 {
		if r := ed.actions.spendTokenOnAction("drain host "+c.Host, c.For, c.Host, c.Loan); r != nil {
			return r
		}
	}

	if e.Drain == topology.DrainNone {
		for _, p := range ed.state.PlacementsOn(c.Host) {
			ed.tx.forgetFailedMoves(p.App)
		}
	}

	next := *e
	next.Removing = c.Removing || e.Removing && c.Drain != topology.DrainNone
	next.MayStop = c.MayStop || e.MayStop && c.Drain != topology.DrainNone
	if c.Drain != topology.DrainDraining || e.Drain != topology.DrainDrained {
		next.Drain = c.Drain
	}
	if c.Drain != topology.DrainDrained {
		next.DrainChain = c.Chain
	}
	ed.state.hosts = insert(ed.state.hosts, c.Host, &next)
	ed.tx.changedHosts[c.Host] = true
	ed.tx.changed = true
	return nil
}

// revokeIdentity adds a removed host to the revocation list. All hosts get the new list with their assignments, and then
// refuse connections from the removed host.
func (ed *hostEditor) revokeIdentity(r Revocation) {
	ed.state.revoked = insert(ed.state.revoked, r.ID, r)

	if ed.state.revoked.Len() > MaxRevoked {
		oldest := r
		for o := range radix.Values(ed.state.revoked) {
			if o.Index < oldest.Index {
				oldest = o
			}
		}
		ed.state.revoked = remove(ed.state.revoked, oldest.ID)
	}

	for e := range radix.Values(ed.state.hosts) {
		ed.tx.changedHosts[e.Name] = true
	}
}

// TargetVoters returns how many Raft voters a mesh of the given size should have. It never returns two, because the
// failure of either voter would stop all changes.
func TargetVoters(hosts int) int {
	switch {
	case hosts >= 7:
		return 5
	case hosts >= 3:
		return 3
	default:
		return 1
	}
}
