package topology

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/radix"
)

// LabelWorker is "true" in the labels of every worker, whatever the worker reports.
const LabelWorker = "worker"

func kindOfHost(worker bool) string {
	if worker {
		return "a worker"
	}
	return "a host with all rights"
}

// checkKind rejects a new host whose kind is not that of its token. It also keeps a worker from
// choosing a name that others trust.
func checkKind(s *State, c EnrolHost) *Rejected {
	t, ok := s.Token(c.Token)
	former, removed := s.RevokedName(c.Name)
	const remedy = "set another name, or make a token for this one: ganglion token create --role worker --host"
	switch {
	case !ok || t.OfOperator(): // spending it fails
	case t.ForWorkers() != c.Worker:
		return reject(RejectInvalid, "enrol host %s: token %s is for %s", c.Name, t.ID, kindOfHost(t.ForWorkers()))
	case !c.Worker || t.terms().Host != "":
	case s.ingress.names(c.Name):
		return reject(RejectConflict, "enrol worker %s: ingress.hosts has this name; %s %s", c.Name, remedy, c.Name)
	case removed && !former.Worker:
		return reject(RejectConflict, "enrol worker %s: a host with all rights had this name; %s %s", c.Name, remedy, c.Name)
	}
	return nil
}

// ConfineWorkers removes from obs what workers report of copies, addresses and an ingress that are
// not theirs. It changes no map or list of a HostObs, which reports share.
func ConfineWorkers(s *State, obs Observations) {
	for e := range radix.Values(s.hosts) {
		if !e.Worker {
			continue
		}
		if o, ok := obs.Hosts[e.Name]; ok {
			obs.Hosts[e.Name] = hostShare{s, e.Name}.confine(o)
		}
	}
}

func (h hostShare) confine(o HostObs) HostObs {
	labels := make(map[string]string, len(o.Labels)+1)
	maps.Copy(labels, o.Labels)
	labels[LabelWorker] = "true"
	o.Labels, o.Copies = labels, maps.Clone(o.Copies)
	maps.DeleteFunc(o.Copies, func(key CopyKey, _ CopyObs) bool { return !MayRun(h.state, h.host, key) })
	if !h.runsIngress() {
		o.Ingress, o.Trials, o.OwnsAddress = false, nil, false
	}
	o.Wants = slices.DeleteFunc(slices.Clone(o.Wants), func(addr string) bool { return !h.mayClaim(addr) })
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

// mayClaim reports whether the host has the ingress or a rule that claims an address.
func (h hostShare) mayClaim(addr string) bool {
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

// doubtWorkers returns c with only those claims of workers that the log confirms: anything else
// could declare apps and reflexes for all hosts. It also returns the placements that workers have
// lost since the end of the log. Workers come first, so that the leases of other hosts prevail.
func (c QuorumRecovery) doubtWorkers(s *State) (_ QuorumRecovery, dropped []Placement) {
	var workers, others []Survivor
	for _, h := range c.Survivors {
		if !h.Worker {
			others = append(others, h)
			continue
		}
		said, logged := h.Assignments, s.AssignmentsOf(h.Name)
		if known, _ := s.Host(h.Name); known.ID != h.ID {
			logged = HostAssignments{}
		} else if said.Index > s.revision {
			dropped = append(dropped, slices.DeleteFunc(s.PlacementsOn(h.Name), func(p Placement) bool {
				return slices.ContainsFunc(said.Assignments, func(a Assignment) bool { return a.Placement.Key() == p.Key() })
			})...)
		}
		leases := slices.DeleteFunc(logged.Leases, func(l HeldLease) bool { return !slices.Contains(said.Leases, l) })
		workers = append(workers, Survivor{
			Name: h.Name, ID: h.ID, Worker: true, Running: h.Running, Arrived: h.Arrived,
			Assignments: HostAssignments{Leases: leases, Transfers: logged.Transfers},
		})
	}
	c.Survivors = append(workers, others...)
	return c, dropped
}
