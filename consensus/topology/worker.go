package topology

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// LabelWorker is a label that has the value "true" on every worker, regardless of the labels that the worker reports.
const LabelWorker = "worker"

func describeHostKind(worker bool) string {
	if worker {
		return "a worker"
	}
	return "a host with all rights"
}

// checkWorkerEnrolment rejects a joining host that is a worker while its token is not for workers, or the reverse. It
// also rejects a worker that chooses a trusted name, such as that of an ingress host, unless the token is for that
// name.
func checkWorkerEnrolment(s *State, c EnrolHost) *Rejected {
	t, ok := s.Token(c.Token)
	former, removed := s.RevokedName(c.Name)
	const remedy = "set another name, or make a token for this one: ganglion token create --role worker --host"
	switch {
	case !ok || t.OfOperator(): // consumeTokenUse rejects such a token later
	case t.ForWorkers() != c.Worker:
		return reject(RejectInvalid, "enrol host %s: token %s is for %s", c.Name, t.ID, describeHostKind(t.ForWorkers()))
	case !c.Worker || t.terms().Host != "":
	case s.ingress.listsHost(c.Name):
		return reject(RejectConflict, "enrol worker %s: ingress.hosts has this name; %s %s", c.Name, remedy, c.Name)
	case removed && !former.Worker:
		return reject(RejectConflict, "enrol worker %s: a host with all rights had this name; %s %s", c.Name, remedy, c.Name)
	}
	return nil
}

// ConfineWorkers removes from obs whatever a worker reports about copies, addresses or an ingress that it was not assigned.
// It replaces the maps and slices of a HostObs rather than modifying them, because the hosts' reports share those.
func ConfineWorkers(s *State, obs Observations) {
	for e := range radix.Values(s.hosts) {
		if !e.Worker {
			continue
		}
		if o, ok := obs.Hosts[e.Name]; ok {
			obs.Hosts[e.Name] = hostAssignmentBuilder{s, e.Name}.dropUnassignedReports(o)
		}
	}
}

func (h hostAssignmentBuilder) dropUnassignedReports(o HostObs) HostObs {
	labels := make(map[string]string, len(o.Labels)+1)
	maps.Copy(labels, o.Labels)
	labels[LabelWorker] = "true"
	o.Labels, o.Copies = labels, maps.Clone(o.Copies)
	maps.DeleteFunc(o.Copies, func(key CopyKey, _ CopyObs) bool { return !MayRun(h.state, h.host, key) })
	if !h.runsIngress() {
		o.Ingress, o.Trials, o.OwnsAddress = false, nil, false
	}
	o.Wants = slices.DeleteFunc(slices.Clone(o.Wants), func(addr string) bool { return !h.mayClaimFloatingAddress(addr) })
	return o
}

// MayRun reports whether a copy is placed on a host, or was and may still run there.
func MayRun(s *State, host string, key CopyKey) bool {
	if p, ok := s.Placement(key); ok && p.Host == host {
		return true
	}
	_, orphan := s.orphans.tree.Get(orphanKey(key, host))
	return orphan
}

// mayClaimFloatingAddress reports whether the host may take a floating address, because it runs the ingress or a reflex that claims
// the address.
func (h hostAssignmentBuilder) mayClaimFloatingAddress(addr string) bool {
	return addr == IngressAddress(h.state) && h.runsIngress() || slices.ContainsFunc(ClaimsOf(h.state), func(c Claim) bool {
		return c.Address == addr && (c.App == "" || h.hasApp(c.App))
	})
}

// NeedsPackage reports whether the assignments name a package.
func (s HostAssignments) NeedsPackage(digest string) bool {
	inAssignment := func(a Assignment) bool {
		return slices.Contains(DigestsOf(a.Spec), digest) || slices.ContainsFunc(a.Borrowed, func(b Borrowed) bool { return b.Source == digest })
	}
	return slices.ContainsFunc(s.Packages, func(p Package) bool { return p.Artifact == digest || p.Digest == digest }) ||
		slices.ContainsFunc(s.Assignments, inAssignment) ||
		slices.ContainsFunc(s.OneOffs, func(o OneOffOrder) bool { return inAssignment(o.Assignment) }) ||
		slices.ContainsFunc(s.Transfers, func(o TransferOrder) bool { return o.To == s.Host && slices.Contains(DigestsOf(o.Spec), digest) }) ||
		s.Maintenance != nil && slices.ContainsFunc(s.Maintenance.Packages, func(p AgentPackage) bool { return p.Digest == digest })
}

// withVerifiedWorkerReports returns c with each worker's report reduced to the parts that the log confirms. Otherwise a
// worker could declare apps and reflexes for all hosts. It also returns the placements that workers have lost since the
// end of the log. Workers come first in the result, so that the leases of other hosts override theirs.
func (c QuorumRecovery) withVerifiedWorkerReports(s *State) (_ QuorumRecovery, dropped []Placement) {
	var workers, others []Survivor
	for _, h := range c.Survivors {
		if !h.Worker {
			others = append(others, h)
			continue
		}

		reported, logged := h.Assignments, s.AssignmentsOf(h.Name)
		if known, _ := s.Host(h.Name); known.ID != h.ID {
			logged = HostAssignments{}
		} else if reported.Index > s.revision {
			dropped = append(dropped, slices.DeleteFunc(s.PlacementsOn(h.Name), func(p Placement) bool {
				return slices.ContainsFunc(reported.Assignments, func(a Assignment) bool { return a.Placement.Key() == p.Key() })
			})...)
		}

		leases := slices.DeleteFunc(logged.Leases, func(l HeldLease) bool { return !slices.Contains(reported.Leases, l) })
		workers = append(workers, Survivor{
			Name: h.Name, ID: h.ID, Worker: true, Running: h.Running, Arrived: h.Arrived,
			Assignments: HostAssignments{Leases: leases, Transfers: logged.Transfers},
		})
	}
	c.Survivors = append(workers, others...)
	return c, dropped
}
