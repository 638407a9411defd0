package state

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
)

// RollbackVersion returns the version to which a user's rollback takes an app by default, or "" if there is none.
//
// A scheduled job proves a version only by a run, so its last proved version may be many releases old. It returns to its
// previous version instead, unless that is known to have failed. The leader must name this version in the command, because
// the state machine's own default is App.DefaultRollbackVersion.
func (s *State) RollbackVersion(a App) string {
	if a.Spec.Kind() != intent.KindSchedule {
		return a.DefaultRollbackVersion()
	}
	for _, h := range slices.Backward(a.History) {
		if h.Version != a.Version && !a.isCertificateRenewalOf(h.Version) && (h.Outcome == topology.OutcomeDone || s.isUntriedJobVersion(a, h)) {
			return h.Version
		}
	}
	return a.DefaultRollbackVersion()
}

// isUntriedJobVersion reports whether a scheduled job's version was replaced before any sign of a failure: the job's last run
// has not failed with it, and the other apps of the same apply have proved their versions.
func (s *State) isUntriedJobVersion(job App, entry Applied) bool {
	lastRunFailed := job.Job.Last.Version == entry.Version && job.Job.Last.Outcome == topology.RunFailed
	if entry.Outcome != topology.OutcomeSuperseded || lastRunFailed || job.Versions[entry.Version].Kind() != intent.KindSchedule {
		return false
	}
	isUnproved := func(h Applied) bool { return h.Index == entry.Index && h.Outcome != topology.OutcomeDone }
	for other := range radix.Values(s.apps) {
		if other.Set == job.Set && other.Spec.Schedule == "" && slices.ContainsFunc(other.History, isUnproved) {
			return false
		}
	}
	return true
}
