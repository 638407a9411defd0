package peerapi

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/wire/names"
)

// ageToleranceMS limits the drift of durations such as a copy's age. Hosts send only changes, so the leader advances these
// durations by the time between reports. If the real value differs by more than this, the host sends the copy's report
// again.
const ageToleranceMS = 100

// ReportChanges is the body of POST /v1/report/changes: the difference between a host's Report
// and the last one that the leader has accepted. Without a difference it is the host's heartbeat.
type ReportChanges struct {
	Host      string `json:"host"`
	Boot      string `json:"boot"`
	Base      uint64 `json:"base"`       // sequence number of the accepted report to which the changes apply
	ElapsedMS int64  `json:"elapsed_ms"` // milliseconds since the base report was made

	// The following four fields replace those of the same names in the Report.
	Seq     uint64     `json:"seq"`
	Clock   int64      `json:"clock,omitempty"`
	EveryMS int64      `json:"every_ms,omitempty"`
	Vitals  api.Vitals `json:"vitals,omitzero"`

	// Rest holds all other fields of the Report except Copies and Services.Ready. It is nil if none of them has changed.
	Rest    *Report            `json:"rest,omitempty"`
	Copies  []CopyReport       `json:"copies,omitempty"` // reports of the copies that are new or have changed
	Gone    []string           `json:"gone,omitempty"`   // ids of the copies that are no longer in the report
	Ready   []names.Ready      `json:"ready,omitempty"`  // entries of Services.Ready that are new or have changed
	Unready []topology.CopyKey `json:"unready,omitempty"`
}

// ChangesSince returns the changes that turn base into r. elapsed is the time since base was made.
func (r Report) ChangesSince(base Report, elapsed time.Duration) ReportChanges {
	c := ReportChanges{
		Host: r.Host, Boot: r.Boot, Base: base.Seq, ElapsedMS: elapsed.Milliseconds(),
		Seq: r.Seq, Clock: r.Clock, EveryMS: r.EveryMS, Vitals: r.Vitals,
	}
	if rest := r.withoutDiffedFields(); !reflect.DeepEqual(rest, base.withoutDiffedFields()) {
		c.Rest = &rest
	}
	c.Copies, c.Gone = diffByKey(base.Copies, r.Copies, copyID, func(old, now CopyReport) bool { return old.agedBy(c.ElapsedMS).nearlyEqual(now) })
	c.Ready, c.Unready = diffByKey(base.readyCopies(), r.readyCopies(), readyKey, names.Ready.Equal)
	return c
}

// With returns r with the changes c applied. r must be the base of c. The copies in the result are ordered by id.
func (r Report) With(c ReportChanges) Report {
	next := r.withoutDiffedFields()
	if c.Rest != nil {
		next = c.Rest.withoutDiffedFields()
	}
	next.Host, next.HostID, next.Boot = r.Host, r.HostID, r.Boot
	next.Seq, next.Clock, next.EveryMS, next.Vitals = c.Seq, c.Clock, c.EveryMS, c.Vitals
	aged := make([]CopyReport, len(r.Copies))
	for i, one := range r.Copies {
		aged[i] = one.agedBy(c.ElapsedMS)
	}
	next.Copies = applyDifference(aged, c.Copies, c.Gone, copyID, cmp.Compare[string])
	if next.Services != nil {
		next.Services.Ready = applyDifference(r.readyCopies(), c.Ready, c.Unready, readyKey, func(a, b topology.CopyKey) int {
			return cmp.Or(cmp.Compare(a.App, b.App), cmp.Compare(a.N, b.N))
		})
	}
	return next
}

// withoutDiffedFields returns r without the fields that ReportChanges carries separately.
func (r Report) withoutDiffedFields() Report {
	r.Seq, r.Clock, r.EveryMS, r.Vitals, r.Copies = 0, 0, 0, api.Vitals{}, nil
	if r.Services != nil {
		r.Services = new(*r.Services)
		r.Services.Ready = nil
	}
	return r
}

func (r Report) readyCopies() []names.Ready {
	if r.Services == nil {
		return nil
	}
	return r.Services.Ready
}

func copyID(c CopyReport) string              { return c.ID }
func readyKey(r names.Ready) topology.CopyKey { return r.Copy }

// agedBy returns the report that an unchanged copy would give ms milliseconds later.
func (c CopyReport) agedBy(ms int64) CopyReport {
	if c.AgeMS > 0 {
		c.AgeMS += ms
	}
	if c.Ready {
		c.ReadyMS += ms
		c.BestMS = max(c.BestMS, c.ReadyMS)
	} else {
		c.UnreadyMS += ms
	}
	return c
}

// nearlyEqual reports whether two reports of a copy are the same, with durations within ageToleranceMS.
func (c CopyReport) nearlyEqual(o CopyReport) bool {
	for _, d := range []int64{c.AgeMS - o.AgeMS, c.ReadyMS - o.ReadyMS, c.BestMS - o.BestMS, c.UnreadyMS - o.UnreadyMS} {
		if max(d, -d) > ageToleranceMS {
			return false
		}
	}
	if !sameTime(c.Since, o.Since) || !sameTime(c.DataWritten, o.DataWritten) {
		return false
	}
	c.AgeMS, c.ReadyMS, c.BestMS, c.UnreadyMS, c.Since, c.DataWritten = o.AgeMS, o.ReadyMS, o.BestMS, o.UnreadyMS, o.Since, o.DataWritten
	return c == o
}

func sameTime(a, b *time.Time) bool { return a == b || a != nil && b != nil && a.Equal(*b) }

// diffByKey compares two versions of a list. It returns the elements that were added or changed, and the keys of those that
// were removed.
func diffByKey[T any, K comparable](before, after []T, key func(T) K, same func(old, now T) bool) (changed []T, gone []K) {
	left := make(map[K]int, len(before))
	for i, old := range before {
		left[key(old)] = i
	}
	for _, one := range after {
		if i, known := left[key(one)]; !known || !same(before[i], one) {
			changed = append(changed, one)
		}
		delete(left, key(one))
	}
	for _, old := range before {
		if _, missing := left[key(old)]; missing {
			gone = append(gone, key(old))
		}
	}
	return changed, gone
}

// applyDifference applies a result of diffByKey to an earlier list, and returns the new list sorted by key. It does not
// modify the earlier list.
func applyDifference[T any, K comparable](before, changed []T, gone []K, key func(T) K, compare func(a, b K) int) []T {
	replaced := make(map[K]bool, len(changed)+len(gone))
	for _, one := range changed {
		replaced[key(one)] = true
	}
	for _, k := range gone {
		replaced[k] = true
	}
	out := append(slices.DeleteFunc(slices.Clone(before), func(old T) bool { return replaced[key(old)] }), changed...)
	slices.SortFunc(out, func(a, b T) int { return compare(key(a), key(b)) })
	return out
}
