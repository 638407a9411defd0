package workload

import (
	"cmp"
	"slices"
)

// Desired is a copy that this host should have.
type Desired struct {
	ID         CopyID
	Version    string
	Generation uint64
	Stopped    bool // placed here, but asked not to run
	Continues  ReloadPolicy
}

// Observed is a running copy, as a driver reports it. A crash of the agent can leave duplicates, so several may have the
// same ID.
type Observed struct {
	ID         CopyID
	Version    string
	Generation uint64
	Pid        int
}

// OpKind is the kind of an operation on a copy.
type OpKind string

// The operations. OpKeep leaves a running copy as it is. OpStop stops a copy, and also removes it if it is no longer
// assigned to this host.
const (
	OpStart   OpKind = "start"
	OpKeep    OpKind = "keep"
	OpReplace OpKind = "replace" // stop, then start
	OpStop    OpKind = "stop"
)

// Op is one operation on a copy. Pid identifies the running instance, if there is one.
type Op struct {
	Kind OpKind
	ID   CopyID
	Pid  int
	Why  string
}

// Plan compares the desired copies with the running ones. Each running instance gets exactly one operation, and so does each
// copy that should run but does not. If a copy has several instances, the duplicates get an OpStop. The result is ordered by
// copy, with duplicates first so that they stop first.
func Plan(desired []Desired, observed []Observed) []Op {
	running := map[CopyID][]Observed{}
	for _, o := range observed {
		running[o.ID] = append(running[o.ID], o)
	}

	var ops []Op
	for _, d := range desired {
		ops = append(ops, planCopy(d, running[d.ID])...)
		delete(running, d.ID)
	}

	for id, rest := range running {
		for _, o := range rest {
			ops = append(ops, Op{Kind: OpStop, ID: id, Pid: o.Pid, Why: "the leader has moved or removed it"})
		}
	}

	slices.SortStableFunc(ops, func(a, b Op) int {
		return cmp.Or(a.ID.Compare(b.ID), executionOrder(a)-executionOrder(b), a.Pid-b.Pid)
	})
	return ops
}

func executionOrder(op Op) int {
	if op.Kind == OpStop {
		return 0
	}
	return 1
}

// planCopy plans one desired copy. It keeps the matching instance, or else replaces the
// one with the lowest pid. It stops the others as duplicates.
func planCopy(d Desired, running []Observed) []Op {
	if d.Stopped {
		var ops []Op
		for _, o := range running {
			ops = append(ops, Op{Kind: OpStop, ID: d.ID, Pid: o.Pid, Why: "asked to stop"})
		}
		return ops
	}
	if len(running) == 0 {
		return []Op{{Kind: OpStart, ID: d.ID, Why: "not running"}}
	}

	main := slices.MinFunc(running, func(a, b Observed) int {
		return cmp.Or(boolRank(d.matches(b))-boolRank(d.matches(a)), a.Pid-b.Pid)
	})
	op := Op{Kind: OpKeep, ID: d.ID, Pid: main.Pid}
	switch {
	case d.matches(main):
	case main.Version != d.Version:
		op.Kind, op.Why = OpReplace, "runs version "+main.Version+", not "+d.Version
	default:
		op.Kind, op.Why = OpReplace, "placed or asked to restart since"
	}

	ops := []Op{op}
	for _, o := range running {
		if o.Pid != main.Pid {
			ops = append(ops, Op{Kind: OpStop, ID: d.ID, Pid: o.Pid, Why: "a duplicate of this copy"})
		}
	}
	return ops
}

func (d Desired) matches(o Observed) bool {
	return o.Version == d.Version && o.Generation == d.Generation || d.Continues.Allows(o.Generation, d.Generation)
}

func boolRank(b bool) int {
	if b {
		return 1
	}
	return 0
}
