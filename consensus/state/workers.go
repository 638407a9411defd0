package state

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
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

// checkWorkerEnrolment keeps workers, the less trusted hosts, from gaining privileges when they join. A joining host's role
// must match that of its token. A worker also must not pick the name of an ingress host, or of a removed fully trusted host.
// It may use such a name only if its token was issued for exactly that name.
func checkWorkerEnrolment(s *State, c EnrolHost) *topology.Rejected {
	t, ok := s.Token(c.Token)
	former, removed := s.RevocationByHostName(c.Name)
	const remedy = "set another name, or make a token for this one: ganglion token create --role worker --host"
	switch {
	case !ok || t.IsOperatorToken(): // consumeTokenUse rejects such a token later
	case t.ForWorkers() != c.Worker:
		return reject(topology.RejectInvalid, "enrol host %s: token %s is for %s", c.Name, t.ID, describeHostKind(t.ForWorkers()))
	case !c.Worker || t.limitsAndUsage().Host != "":
	case s.ingress.listsHost(c.Name):
		return reject(topology.RejectConflict, "enrol worker %s: ingress.hosts has this name; %s %s", c.Name, remedy, c.Name)
	case removed && !former.Worker:
		return reject(topology.RejectConflict, "enrol worker %s: a host with all rights had this name; %s %s", c.Name, remedy, c.Name)
	}
	return nil
}

// SanitizeWorkerReports removes from obs whatever a worker reports about copies, addresses or an ingress that it was not assigned.
// It replaces the maps and slices of a HostObs rather than modifying them, because the hosts' reports share those.
func SanitizeWorkerReports(s *State, obs Observations) {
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
	maps.DeleteFunc(o.Copies, func(key topology.CopyKey, _ CopyObs) bool { return !MayRun(h.state, h.host, key) })
	if !h.runsIngress() {
		o.Ingress, o.Trials, o.OwnsAddress = false, nil, false
	}
	o.Wants = slices.DeleteFunc(slices.Clone(o.Wants), func(addr string) bool { return !h.mayClaimFloatingAddress(addr) })
	return o
}

// MayRun reports whether a host could legitimately have a process of the copy. That is true if the copy is placed there, or
// if it was removed from there and its exit is not yet confirmed.
func MayRun(s *State, host string, key topology.CopyKey) bool {
	if p, ok := s.Placement(key); ok && p.Host == host {
		return true
	}
	_, orphan := s.orphans.tree.Get(orphanKey(key, host))
	return orphan
}

// mayClaimFloatingAddress reports whether the host is entitled to a floating IP. The ingress's IP may go to any ingress
// host. Other IPs need a rule that asks for them, either mesh-wide or in an app that this host runs.
func (h hostAssignmentBuilder) mayClaimFloatingAddress(addr string) bool {
	return addr == IngressAddress(h.state) && h.runsIngress() || slices.ContainsFunc(AllFloatingIPClaims(h.state), func(c FloatingIPClaim) bool {
		return c.Address == addr && (c.App == "" || h.hasApp(c.App))
	})
}

// NeedsPackage reports whether the assignments name a package.
func (h HostAssignments) NeedsPackage(digest string) bool {
	inAssignment := func(a Assignment) bool {
		return slices.Contains(DigestsOf(a.Spec), digest) || slices.ContainsFunc(a.Borrowed, func(b Borrowed) bool { return b.Source == digest })
	}
	return slices.ContainsFunc(h.Packages, func(p Package) bool { return p.Artifact == digest || p.Digest == digest }) ||
		slices.ContainsFunc(h.Assignments, inAssignment) ||
		slices.ContainsFunc(h.OneOffs, func(o OneOffOrder) bool { return inAssignment(o.Assignment) }) ||
		slices.ContainsFunc(h.Transfers, func(o TransferOrder) bool { return o.To == h.Host && slices.Contains(DigestsOf(o.Spec), digest) }) ||
		h.Maintenance != nil && slices.ContainsFunc(h.Maintenance.Packages, func(p topology.AgentPackage) bool { return p.Digest == digest })
}

// withVerifiedWorkerReports sanitises the input of a quorum recovery. Workers are not trusted, so only what the Raft log
// confirms is kept from their reports. Otherwise a worker could inject apps and rules for all hosts. Workers are also moved
// to the front of the list, because later entries win conflicts over leases. The second result lists the copies that the log
// places on a worker, but that the worker says have since been taken away.
func (r QuorumRecovery) withVerifiedWorkerReports(s *State) (_ QuorumRecovery, dropped []Placement) {
	var workers, others []Survivor
	for _, h := range r.Survivors {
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
	r.Survivors = append(workers, others...)
	return r, dropped
}
