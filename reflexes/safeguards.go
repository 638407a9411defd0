package reflexes

import (
	"slices"
	"time"
)

// safeguards checks actions against the limits of the host and of the mesh, and
// charges the permitted ones.
type safeguards struct {
	journal *journal
	targets *targetTable
	guard   *guard

	mutes muteTable
	host  spends // under hostLimit
	needs needs
}

// needs are the requests that the owner has yet to send for pending actions.
type needs struct {
	announce bool // see Engine.AnnounceDue
	lease    bool // see Engine.Unleased
}

// checkLocal checks an action against this host's own limits. It returns the reason of a
// refusal and the time to retry.
func (sg *safeguards) checkLocal(now Boot, in *instance, ts *targetState) (Reason, Boot) {
	rung := in.rung()
	if r := sg.journal.checkCause(in, in.cause(now)); r != ReasonNone {
		return r, now + settle
	}
	if r, until := sg.mutes.find(now, in, ts.target); r != ReasonNone {
		return r, until
	}
	if in.acted != unset && now < in.acted+in.rule.cooldown {
		return ReasonCooldown, in.acted + in.rule.cooldown
	}
	if l := in.rule.limit; l.N > 0 {
		if at := in.shared.spent.next(l); at > now {
			return ReasonLimit, at
		}
	}
	if !rung.occupies() {
		return ReasonNone, 0
	}
	if r, until := sg.targets.blocked(now, in, ts); r != ReasonNone {
		return r, until
	}
	if !rung.revives {
		if at := sg.host.next(hostLimit); at > now {
			return ReasonHostLimit, at
		}
	}
	return ReasonNone, 0
}

// checkMesh checks an action against the safeguards of the mesh.
func (sg *safeguards) checkMesh(now Boot, in *instance, a Authority) Reason {
	rung := in.rung()
	if rung.op.class == ClassTell {
		return ReasonNone
	}
	frozen := a.Frozen || slices.Contains(a.FrozenApps, in.on.target.app()) && in.on.target.app() != ""
	switch {
	case frozen && (a.Hard || !rung.revives):
		return ReasonFrozen
	case rung.revives:
		return ReasonNone // nothing that runs is disturbed
	case rung.op.leased:
		return sg.checkMeshWide(now, in, a)
	}

	// A dry run reports what would block it, and keeps no other host waiting.
	turn := &in.shared.turn
	if !in.rule.Observe && !a.Needless {
		sg.notePending(now, in.shared)
	}
	turn.hear(in, a)
	if why := turn.checkCommonCause(in, a.Others); why != ReasonNone && !a.Needless {
		return why
	}
	if a.Scarce {
		return ReasonDisruption
	}
	if rung.op.class == ClassB {
		if why := sg.checkMeshWide(now, in, a); why != ReasonNone {
			return why
		}
	}
	if in.rule.Observe {
		return ReasonNone
	}

	if why := turn.checkQueue(now, in, a); why != ReasonNone {
		return why
	}
	if a.Listening || rung.op.class == ClassB && now < in.shared.since+listen {
		return ReasonListening
	}
	return ReasonNone
}

// checkMeshWide checks self-doubt, the failure gate, and the permit or the lease. A local repair needs
// none of them: it must work on a host that is cut off.
func (sg *safeguards) checkMeshWide(now Boot, in *instance, a Authority) Reason {
	switch {
	case a.Repair:
		return ReasonNone
	case now < sg.guard.doubtUntil && !in.needsOnlyLease():
		return ReasonDoubt
	case a.GateShut && !in.needsOnlyLease():
		return ReasonGate
	case a.Needless:
		return ReasonNeedless
	case in.rule.Observe:
		return ReasonNone // a dry run needs no permit
	case in.rung().op.leased:
		return sg.checkLease(a)
	case now < in.shared.since+listen:
		return ReasonNone // checkMesh listens first; a leader may answer by then
	}
	return checkPermit(a)
}

// needsOnlyLease reports whether the action is leased, by a rule that reads nothing about other
// hosts. Self-doubt and the failure gate guard against a wrong view of those, and the lease proves
// that the address is free.
func (in *instance) needsOnlyLease() bool {
	return in.rung().op.leased && !slices.ContainsFunc(in.rule.reads, aboutPeers)
}

// checkLease checks the lease that an action needs, which also counts as a fresh permit. It
// comes last, so that no lease is requested in vain.
func (sg *safeguards) checkLease(a Authority) Reason {
	switch {
	case a.Leased:
		return ReasonNone
	case a.Asking:
		sg.needs.lease = true
		return ReasonAsking
	}
	sg.needs.lease = true
	return ReasonLease
}

// checkPermit checks whether a mesh-wide action may ask for its permit.
func checkPermit(a Authority) Reason {
	switch {
	case a.Permitted:
		return ReasonNone
	case a.NoToken:
		return ReasonTokens
	}
	return ReasonDeadMan
}

// notePending records that a rule wants a disruptive action.
func (sg *safeguards) notePending(now Boot, s *ruleState) {
	if s.wanted == unset || now-s.wanted >= time.Minute {
		s.since = now
	}
	s.wanted = now
	if s.shown == unset || now-s.shown >= announceEvery {
		s.shown, sg.needs.announce = now, true
	}
}

// charge counts an action against the rule's limit, the host's limit and the target's back-off.
func (sg *safeguards) charge(now Boot, s *ruleState, ts *targetState, rung *Rung) {
	if s != nil && s.rule.limit.N > 0 {
		s.spent.spend(s.rule.limit, now)
	}
	if !rung.occupies() {
		return
	}
	if !rung.revives {
		sg.host.spend(hostLimit, now)
	}
	ts.count(now, sg.targets.seed)
}
