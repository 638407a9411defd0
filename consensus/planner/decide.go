// Package planner turns a state and observations into the leader's next commands, with reasons.
// It also derives statuses and previews from them. DESIGN.md lists the file for each decision.
//
// The planner only proposes commands, and topology.Apply checks each one. The planner's logic may therefore change in any
// release without making voters diverge. It reads no clock, random source, file or network, and no result depends on map
// iteration order.
package planner

import (
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Decide returns the next changes as a pure function of the state and the observations:
// placements, steps of rollouts and restarts, and drains. It returns no commands when there is
// nothing to do.
//
// It begins no automatic change to a frozen app; see Freeze.
//
// It moves as few copies as possible: a copy stays unless its host is lost, is draining, or no
// longer satisfies the app's requirements.
func Decide(s *state.State, obs state.Observations) Decision {
	return newPlanner(s, obs).decide()
}

// planner holds the state of one Decide call. Each topic has its own sub-planner, which reads the view and records its
// changes in the draft.
type planner struct {
	view      *meshView
	scheduler *scheduler
	draft     *decisionBuilder

	stagedRules  *stagePlanner
	addresses    *floatingAddressPlanner
	transfers    *transferPlanner
	antiAffinity *antiAffinityPlanner
	recoveries   *recoveryPlanner
	proofs       *proofPlanner
	mirrors      *mirrorPlanner
	surge        *surgePlanner
	replacements *replacementPlanner
	balance      *balancePlanner
	moves        *movePlanner
	leases       *leasePlanner
	placements   *placementPlanner
	lostHosts    *lostHostPlanner
	cordons      *cordonPlanner
	jobs         *jobPlanner
	rollouts     *rolloutPlanner
	groups       *groupPlanner
}

func newPlanner(s *state.State, obs state.Observations) *planner {
	return newPlannerFor(newMeshView(s, obs))
}

func newPlannerFor(view *meshView) *planner {
	gate := newMassFailureGate(view)
	sc, d := &scheduler{view, gate}, newDecisionBuilder(view, gate)
	p := &planner{view: view, scheduler: sc, draft: d}

	p.stagedRules = &stagePlanner{view, gate, d}
	p.addresses = &floatingAddressPlanner{view, d}
	p.transfers = &transferPlanner{view, d}
	p.antiAffinity = &antiAffinityPlanner{view, sc, d}
	p.recoveries = &recoveryPlanner{view, gate, sc, d}
	p.mirrors = &mirrorPlanner{view: view, gate: gate, draft: d}
	p.proofs = &proofPlanner{view: view, draft: d}
	p.surge = &surgePlanner{view, gate, sc, d}
	p.replacements = &replacementPlanner{view, gate, sc, d}
	p.balance = &balancePlanner{view, gate, d, p.replacements}
	p.moves = &movePlanner{view, gate, sc, d, p.replacements}
	p.leases = &leasePlanner{view, gate, sc, d, p.moves}
	p.placements = &placementPlanner{view, sc, d, p.surge, p.leases}
	p.lostHosts = &lostHostPlanner{gate, sc, d, p.leases, p.placements}
	p.cordons = &cordonPlanner{view, gate, sc, d, p.replacements, p.moves}
	p.jobs = &jobPlanner{view, gate, sc, d, p.moves, p.placements, p.lostHosts}
	p.rollouts = &rolloutPlanner{view, sc, d, p.surge, p.moves}
	p.groups = &groupPlanner{view, gate, sc, d, p.jobs}

	return p
}

// decide runs the steps of one decision in their fixed order.
func (p *planner) decide() Decision {
	p.scheduler.markCopiesWithNoHost()
	if !p.view.obs.Settled {
		p.draft.out.Held = "waiting until the hosts have reported to the new leader"
		return p.draft.out
	}

	// These commands come first. They change the revision, so placements that were decided without them are rejected.
	p.draft.out.Commands = p.view.ruleStopsToCommit()

	p.stagedRules.plan()
	p.antiAffinity.plan()
	p.groups.plan()
	p.proofs.plan()

	// The first pass handles existing copies: failures, surplus copies, lost hosts and moves under way.
	for _, a := range p.view.apps {
		if a.isGroupStopping() {
			continue
		}
		p.recoveries.plan(a)
		p.mirrors.plan(a)
		if a.IsJob() {
			p.jobs.watchRun(a)
			p.transfers.plan(a)
			continue
		}
		p.rollouts.holdRollbackAtChangedData(a)
		p.rollouts.returnRefusedCopies(a)
		if !a.frozen {
			p.replacements.plan(a)
			p.rollouts.resumeIfHealthy(a)
			p.rollouts.begin(a)
			p.rollouts.checkForFailure(a)
		}
		p.placements.removeSurplus(a)
		p.placements.recordEndedRuns(a)
		if !a.frozen {
			p.surge.removeObsoleteCopies(a)
		}
		p.moves.returnFailedCopies(a)
		p.transfers.plan(a)
		p.lostHosts.replace(a)
		p.cordons.plan(a)
		p.moves.finishMoves(a)
	}

	// New copies are placed in a second pass, so that they cannot take the capacity that the copies of lost hosts
	// need.
	for _, a := range p.view.sortGroupsTogether(p.view.appsInPlacementOrder()) {
		if a.isGroupStopping() {
			continue
		}
		if a.IsJob() {
			p.jobs.beginOrPlaceRun(a)
			p.jobs.recordUnblockedVersion(a)
			p.jobs.deleteIfExpired(a)
			continue
		}
		p.placements.placeMissing(a)
		if !a.frozen {
			p.placements.repairPorts(a)
			p.surge.addMissingCopies(a)
		}
		p.rollouts.step(a)
		if a.mayContinueRollout() {
			p.rollouts.advance(a)
			p.rollouts.awaitCapacity(a)
		}
	}

	if p.view.only != nil { // the remaining steps concern the whole mesh
		return p.draft.out
	}
	p.moves.stopUnmovable()
	p.addresses.plan()
	p.draft.out.YieldsAddress = p.view.hostToReleaseIngressAddress()
	p.leases.endLeases()
	p.balance.plan()
	p.draft.deleteLeftSecrets()
	return p.draft.build()
}

// Decision is the result of Decide: commands to propose in order, and reasons to report.
// Decide is level-triggered, so the proposer may drop any command and decide again. It must
// decide again after a Place, because a large change takes several decisions.
type Decision struct {
	Commands []state.Command
	Moves    []topology.Move
	Unplaced []topology.Unplaced
	Stays    []topology.Unplaced // copies on draining hosts that no other host takes; they stay, or stop if a user agreed
	Withheld []topology.Unplaced // copies that may not leave their lost hosts yet, each with the reason
	Held     string              // why the copies of a seemingly lost host are not moved; empty if nothing blocks that
	Stages   []RuleRolloutWait   // why the staged rollouts of new reflex rules are waiting
	Balance  string              // the current rebalancing move, or why that move waits; empty if there is none
	GateShut bool                // automatic moves are paused after a mass failure; pass it back in Observations
	Calm     bool                // enough hosts are healthy for paused automatic moves to resume after a delay
	// OpensIn is the time until automatic moves resume after a mass failure, provided that the hosts stay healthy. It is 0
	// if moves are not paused, or if too many hosts are still unhealthy.
	OpensIn time.Duration
	Wake    time.Duration // decide again after this delay even if nothing changes; 0: no need

	Rounds map[string][]state.CopyRest // stopped copies whose mirrors need a final update, by the mirror's host

	YieldsAddress string // the cordoned host that is to give up the address of the ingress

	Withdrawn []topology.CopyKey // ready copies that are about to be changed, and should get no new connections

	// updateWaits lists the running copies whose update is blocked by min_ready. They also appear in Unplaced, but only so
	// that the reason is reported.
	updateWaits []topology.CopyKey
}
