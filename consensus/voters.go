package consensus

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// Thresholds of the voter policy, similar to those of Raft autopilots.
const (
	freshContact = 2 * time.Second // a server counts as responsive if it has answered within this time
	caughtUpLag  = 250             // how many log entries a non-voter may lag behind and still be promoted
)

// Candidate is a host that may run a voter. The caller lists every enrolled host of the mesh exactly once, alive or
// not. The number of hosts decides the number of voters, so the list must come from the committed state and not from
// gossip.
type Candidate struct {
	ID    string    // id of the host's Raft server; empty if the host runs none
	Addr  string    // mesh address of the server
	Host  string    // unique name of the host
	Alive bool      // gossip reports the host as alive
	Since time.Time // when Alive last changed, by the caller's clock
	// Leaving means that the host has asked to leave the mesh, and waits for that. It no longer counts toward the size of
	// the mesh. Its Raft server is replaced or removed at once, without the delay that a silent host gets.
	Leaving bool
	// Drained means that the host is drained or cordoned. Its server keeps its vote, but does not lead if another
	// server can.
	Drained bool
	// Unreachable is when this host and the others lost the ability to connect to each other; zero if they can connect. An
	// unreachable host is not added to Raft. If it is already a voter, another host replaces it if possible.
	Unreachable time.Time
	// Level is the highest mesh level that the host's agent supports; see state.Level. A host below the mesh's level
	// could not read the log, so it gets no Raft server.
	Level uint
	// LacksKeys means that the host has not yet fetched the keys of the secrets. It gets no vote
	// before that, so the keys survive the replacement of all voters.
	LacksKeys bool
}

// StepKind is the kind of a Step.
type StepKind string

// The steps of the voter policy.
const (
	StepNone      StepKind = ""
	StepAdd       StepKind = "add"       // add a server as a non-voter, so that it can catch up
	StepPromote   StepKind = "promote"   // turn one non-voter, or two together, into voters
	StepDemote    StepKind = "demote"    // voter to non-voter
	StepRemove    StepKind = "remove"    // remove a server from the Raft configuration
	StepReaddress StepKind = "readdress" // the same server, at a new address
	StepTransfer  StepKind = "transfer"  // leadership goes to another voter
)

// MembershipStep is one change of the Raft configuration.
type MembershipStep struct {
	Kind    StepKind
	Servers []string      // ids of the Raft servers that the step applies to
	Addrs   []string      // the address of each entry in Servers; empty for a demotion or a removal
	Why     string        // reason for the step, for the agent's log and for users
	Hold    time.Duration // execute the step only after it has been planned for this long
}

// VoterPlan says what to do next to reach the right set of voters. It holds at most one Raft membership change, and the
// hosts that should start or stop their Raft server.
type VoterPlan struct {
	Target int // desired number of voters for a mesh of this size
	Voters int // voters now, dead ones included
	Step   MembershipStep
	Done   bool     // true if the membership change has been carried out
	Start  []string // hosts that should start a server, to be added later
	Stop   []string // hosts that should stop their Raft server, which is neither a member nor needed
	Level  uint     // highest mesh level (log format version) that every server supports
}

// server is a member of the Raft configuration.
type server struct {
	id, addr string
	voter    bool
}

// replicationStatus is the leader's view of another server, based on replication traffic.
type replicationStatus struct {
	silence       time.Duration // time since the server's last answer, or since the term began
	steady        time.Duration // how long the server has been answering without a gap
	unenrolledFor time.Duration // how long the server's id has belonged to no enrolled host
	lag           uint64        // number of log entries by which the server is behind the leader
	synced        bool          // the server has replicated the current Raft configuration
}

// policyInput is the input of the voter policy.
type policyInput struct {
	self       string
	now        time.Time
	stability  time.Duration // Config.Stability: how long a failure must last before a server is replaced
	level      uint          // the current mesh level
	floor      uint          // the level that the mesh must reach
	servers    []server
	candidates []Candidate
	contacts   map[string]replicationStatus // replication status of the other servers, by server id
}

// member is a server in the Raft configuration, with its replication status and its host.
type member struct {
	server
	replicationStatus
	candidate *Candidate // the server's host; nil if no enrolled host has this server id
	self      bool
}

// isResponsive reports whether the server answers.
func (m member) isResponsive() bool { return m.self || m.silence <= freshContact }

// aliveFor reports whether gossip has seen the host alive for at least d.
func (m member) aliveFor(now time.Time, d time.Duration) bool {
	return m.candidate != nil && m.candidate.Alive && now.Sub(m.candidate.Since) >= d
}

// isPromotable reports whether the server may be promoted now.
func (m member) isPromotable(now time.Time) bool {
	return !m.voter && !m.isLeaving() && !m.isUnreachable() && m.isResponsive() && m.synced && m.lag <= caughtUpLag && m.aliveFor(now, 0) && !m.candidate.LacksKeys
}

// isLeaving reports whether the host has asked to leave.
func (m member) isLeaving() bool { return m.candidate != nil && m.candidate.Leaving }

func (m member) isHostDrained() bool { return m.candidate != nil && m.candidate.Drained }

// isUnreachable reports whether the host and the others cannot reach each other.
func (m member) isUnreachable() bool { return m.candidate != nil && !m.candidate.Unreachable.IsZero() }

// unreachableFor reports whether the host has been unreachable for at least d.
func (m member) unreachableFor(now time.Time, d time.Duration) bool {
	return m.isUnreachable() && now.Sub(m.candidate.Unreachable) >= d
}

// isLost reports whether the server needs a replacement. That is true at once if its host is leaving. It is also true once
// the host has been unenrolled, cut off from other hosts, or dead for the given duration. Dead means both down in gossip and
// silent to the leader. The leader never considers itself dead.
func (m member) isLost(now time.Time, stability time.Duration) bool {
	if m.candidate == nil {
		return m.unenrolledFor >= stability
	}
	if m.candidate.Leaving {
		return true
	}
	if m.unreachableFor(now, stability) {
		return true
	}
	return !m.self && !m.candidate.Alive && now.Sub(m.candidate.Since) >= stability && m.silence >= stability
}

// quorum is the majority of n voters.
func quorum(n int) int { return n/2 + 1 }

// voterPolicy holds a policyInput with its servers sorted and counted. Its methods are the rules that choose the next
// step.
type voterPolicy struct {
	policyInput
	target           int
	spare            int      // non-voters wanted in addition to the target
	members          []member // all servers in the Raft configuration, sorted by host name and id
	voters           int
	healthy          int // voters that answer
	votersNotLost    int // number of voters that need no replacement; see member.isLost
	nonVotersNotLost int // number of non-voters that need no replacement; see member.isLost
	leaving          int // voters whose hosts leave
}

func newVoterPolicy(input policyInput) voterPolicy {
	policy := voterPolicy{policyInput: input}

	byID := map[string]*Candidate{}
	hosts := map[string]bool{}
	policy.candidates = slices.Clone(input.candidates)
	slices.SortFunc(policy.candidates, func(x, y Candidate) int {
		return cmp.Or(cmp.Compare(x.Host, y.Host), cmp.Compare(x.ID, y.ID))
	})
	for i := range policy.candidates {
		c := &policy.candidates[i]
		if !c.Leaving {
			hosts[c.Host] = true
		}
		if c.ID != "" {
			byID[c.ID] = c
		}
	}

	policy.target = state.TargetVoters(len(hosts))
	if len(hosts) == 2 {
		// A two-host mesh has one voter. Run a non-voter on the other host, so that a copy of the log survives the loss of
		// the voter.
		policy.spare = 1
	}

	for _, s := range input.servers {
		m := member{server: s, replicationStatus: input.contacts[s.id], candidate: byID[s.id], self: s.id == input.self}
		policy.members = append(policy.members, m)
		policy.countMember(m)
	}
	slices.SortFunc(policy.members, func(x, y member) int {
		return cmp.Or(cmp.Compare(x.host(), y.host()), cmp.Compare(x.id, y.id))
	})
	return policy
}

func (m member) host() string {
	if m.candidate == nil {
		return ""
	}
	return m.candidate.Host
}

func (policy *voterPolicy) countMember(m member) {
	lost := m.isLost(policy.now, policy.stability)
	switch {
	case m.voter:
		policy.voters++
		if m.isResponsive() {
			policy.healthy++
		}
		if m.isLeaving() {
			policy.leaving++
		}
		if !lost {
			policy.votersNotLost++
		}
	case !lost:
		policy.nonVotersNotLost++
	}
}

// planVoters is the voter policy. It is pure: the same input, in any
// order, gives the same plan. Its rules, in order of precedence:
//
//   - a leader that leaves, is drained, cannot be reached, or is no longer enrolled, hands
//     over;
//   - an id whose address now belongs to another server is removed: its disk is
//     gone, and the address is needed;
//   - surplus voters are demoted, lost ones first, and surplus or lost
//     non-voters are removed;
//   - the second host of two runs a non-voter;
//   - below the target, ready non-voters are promoted at once, two together if
//     the number of voters is odd, so that it stays odd;
//   - a lost voter is demoted only after a caught-up and stable replacement was
//     promoted; one that leaves by its own will is replaced by a caught-up one;
//   - a silent voter whose host is being removed needs no replacement;
//   - no demotion leaves fewer answering voters than the quorum that was, unless
//     the mesh has shrunk so far that the target itself is smaller.
func planVoters(input policyInput) VoterPlan {
	policy := newVoterPolicy(input)
	plan := VoterPlan{Target: policy.target, Voters: policy.voters}
	if len(policy.candidates) == 0 || !policy.hasSelf() {
		return plan // an empty list means that no host is enrolled yet
	}

	plan.Level = policy.commonMeshLevel()
	for _, rule := range []func() MembershipStep{
		policy.planHandOver, policy.planRemoveSuperseded, policy.planAddressChange, policy.planRemoveLeaving,
		policy.planDemotion, policy.planPromotion, policy.planReplacement, policy.planRemoveNonVoter, policy.planAddition,
		policy.planDemotionWithoutReplacement,
	} {
		if plan.Step = rule(); plan.Step.Kind != StepNone {
			break
		}
	}
	plan.Start, plan.Stop = policy.raftServersToStartAndStop()
	return plan
}

// commonMeshLevel returns the highest level that every server supports. Dead servers count, because they may return with
// the same release.
func (policy *voterPolicy) commonMeshLevel() uint {
	least := uint(math.MaxUint)
	for _, m := range policy.members {
		if m.candidate == nil {
			return 0
		}
		least = min(least, m.candidate.Level)
	}
	return least
}

func (policy *voterPolicy) hasSelf() bool {
	return slices.ContainsFunc(policy.members, func(m member) bool { return m.self })
}

func (policy *voterPolicy) planHandOver() MembershipStep {
	i := slices.IndexFunc(policy.members, func(m member) bool { return m.self })
	why := ""
	switch self := policy.members[i]; {
	case self.isLeaving():
		why = "the leader's host leaves"
	case self.isHostDrained():
		why = "the leader's host is drained or cordoned"
	case self.isUnreachable():
		why = "the leader's host and other hosts cannot reach each other"
	case self.candidate == nil && self.unenrolledFor >= policy.stability:
		why = "the leader's host is no longer on the roster"
	default:
		return MembershipStep{}
	}

	for _, m := range policy.members {
		if m.voter && !m.self && !m.isLeaving() && !m.isHostDrained() && !m.isUnreachable() && m.isResponsive() && m.aliveFor(policy.now, 0) {
			return MembershipStep{Kind: StepTransfer, Servers: []string{m.id}, Addrs: []string{m.addr}, Why: why}
		}
	}
	return MembershipStep{}
}

// planRemoveSuperseded plans the removal of a server whose address now belongs to another server. That happens when a
// wiped host returns with a new id at its old address, or when a new machine replaces a dead one.
func (policy *voterPolicy) planRemoveSuperseded() MembershipStep {
	for _, c := range policy.candidates {
		if c.ID == "" || !c.Alive || policy.isMember(c.ID) {
			continue
		}
		for _, m := range policy.members {
			if m.addr != c.Addr || m.self || m.silence < policy.stability || m.candidate != nil && !m.isLost(policy.now, policy.stability) {
				continue
			}
			if !m.voter || policy.healthy >= quorum(policy.voters) {
				return MembershipStep{Kind: StepRemove, Servers: []string{m.id}, Why: "its address belongs to server " + c.ID + " now"}
			}
		}
	}
	return MembershipStep{}
}

func (policy *voterPolicy) isMember(id string) bool {
	return slices.ContainsFunc(policy.members, func(m member) bool { return m.id == id })
}

func (policy *voterPolicy) addrTaken(addr string) bool {
	return slices.ContainsFunc(policy.members, func(m member) bool { return m.addr == addr })
}

func (policy *voterPolicy) planAddressChange() MembershipStep {
	for _, m := range policy.members {
		if m.candidate == nil || !m.candidate.Alive || m.candidate.Addr == "" || m.candidate.Addr == m.addr || policy.addrTaken(m.candidate.Addr) {
			continue
		}
		return MembershipStep{Kind: StepReaddress, Servers: []string{m.id}, Addrs: []string{m.candidate.Addr}, Why: "its address was " + m.addr}
	}
	return MembershipStep{}
}

// planRemoveLeaving plans the removal of a non-voter whose host is leaving. This rule comes before those whose steps
// are delayed.
func (policy *voterPolicy) planRemoveLeaving() MembershipStep {
	if m, ok := policy.find(func(m member) bool { return !m.voter && !m.self && m.isLeaving() }); ok {
		return MembershipStep{Kind: StepRemove, Servers: []string{m.id}, Why: "it leaves, and has no vote"}
	}
	return MembershipStep{}
}

// planDemotion plans the demotion of a surplus voter. If the number of voters is even, it demotes a lost voter even below
// the target, because one voter fewer tolerates just as many failures.
func (policy *voterPolicy) planDemotion() MembershipStep {
	if policy.voters <= policy.target && policy.voters%2 == 1 {
		return MembershipStep{}
	}

	lost := func(m member) bool { return m.isLost(policy.now, policy.stability) }
	for _, pass := range []func(member) bool{
		func(m member) bool { return lost(m) && !m.isResponsive() },
		lost,
		func(m member) bool { return !m.isResponsive() }, // demoting a silent voter does not reduce the number of working votes
		func(m member) bool { return m.candidate == nil },
		func(member) bool { return true },
	} {
		for _, m := range slices.Backward(policy.members) {
			if m.self || !m.voter || !pass(m) || !policy.canDemote(m) {
				continue
			}
			if lost(m) {
				return MembershipStep{
					Kind: StepDemote, Servers: []string{m.id}, Hold: policy.demoteDelay(m),
					Why: "it is lost, unreachable or leaves, and the others are enough",
				}
			}
			if policy.voters > policy.target {
				return MembershipStep{Kind: StepDemote, Servers: []string{m.id}, Hold: policy.stability,
					Why: fmt.Sprintf("%d voters are enough for this number of hosts", policy.target)}
			}
		}
	}
	return MembershipStep{}
}

// planDemotionWithoutReplacement plans the demotion of a silent voter whose host is being removed. Its vote will not
// return, and the hosts that could replace it may be lost too.
func (policy *voterPolicy) planDemotionWithoutReplacement() MembershipStep {
	m, ok := policy.find(func(m member) bool {
		return m.voter && !m.self && m.isLeaving() && m.silence >= policy.stability && policy.canDemote(m)
	})
	if !ok {
		return MembershipStep{}
	}
	return MembershipStep{Kind: StepDemote, Servers: []string{m.id}, Why: "it is lost, and its host is being removed"}
}

// demoteDelay returns how long to wait before demoting a voter that is being replaced. Normally there is no delay. The
// exception is a voter that is cut off from other hosts but still answers the leader. The quorum may need its vote if
// another voter has just died.
func (policy *voterPolicy) demoteDelay(m member) time.Duration {
	if m.isUnreachable() && m.isResponsive() && !m.isLeaving() {
		return policy.stability
	}
	return 0
}

// canDemote reports whether enough responsive voters would remain after demoting the member. They must satisfy the quorum
// size both before and after the change. To let the mesh shrink, the old quorum size is capped at the desired number of
// voters.
func (policy *voterPolicy) canDemote(m member) bool {
	left := policy.healthy - oneIfResponsive(m)
	return left >= min(quorum(policy.voters), policy.target) && left >= quorum(policy.voters-1)
}

func oneIfResponsive(m member) int {
	if m.isResponsive() {
		return 1
	}
	return 0
}

func (policy *voterPolicy) find(ok func(member) bool) (member, bool) {
	if i := slices.IndexFunc(policy.members, ok); i >= 0 {
		return policy.members[i], true
	}
	return member{}, false
}

// planPromotion plans the promotion of ready non-voters while there are fewer voters than the target. It promotes two
// together if needed to keep the number odd.
func (policy *voterPolicy) planPromotion() MembershipStep {
	if policy.voters >= policy.target {
		return MembershipStep{}
	}
	need := 1 + policy.voters%2
	step := MembershipStep{Kind: StepPromote, Why: fmt.Sprintf("caught up; %d of %d voters", policy.voters, policy.target)}
	for _, m := range policy.members {
		if m.isPromotable(policy.now) && len(step.Servers) < need {
			step.Servers = append(step.Servers, m.id)
			step.Addrs = append(step.Addrs, m.addr)
		}
	}
	if len(step.Servers) < need {
		return MembershipStep{}
	}
	return step
}

// planReplacement plans the promotion of one server to replace a lost voter. A later step demotes the lost voter.
func (policy *voterPolicy) planReplacement() MembershipStep {
	if policy.votersNotLost == policy.voters || policy.voters%2 == 0 {
		return MembershipStep{}
	}
	for _, m := range policy.members {
		if m.isPromotable(policy.now) && m.steady >= policy.requiredHostUptime() && m.aliveFor(policy.now, policy.requiredHostUptime()) {
			return MembershipStep{Kind: StepPromote, Servers: []string{m.id}, Addrs: []string{m.addr}, Why: "replaces a voter that is lost, unreachable or leaves"}
		}
	}
	return MembershipStep{}
}

// planRemoveNonVoter plans the removal of a non-voter that is lost or not needed.
func (policy *voterPolicy) planRemoveNonVoter() MembershipStep {
	if m, ok := policy.find(func(m member) bool { return !m.voter && !m.self && m.isLost(policy.now, policy.stability) }); ok {
		return MembershipStep{Kind: StepRemove, Servers: []string{m.id}, Why: "it is lost and has no vote"}
	}

	if policy.nonVotersNotLost <= max(0, policy.target+policy.spare-policy.votersNotLost) {
		return MembershipStep{}
	}
	for _, m := range slices.Backward(policy.members) {
		if !m.voter && !m.self {
			return MembershipStep{Kind: StepRemove, Servers: []string{m.id}, Hold: policy.stability, Why: "there are enough voters"}
		}
	}
	return MembershipStep{}
}

// requiredHostUptime returns how long a host must have been alive before it is added to Raft. There is no wait while the
// mesh has too few voters. Otherwise the wait is Config.Stability, because the host would replace a voter that may still
// return.
func (policy *voterPolicy) requiredHostUptime() time.Duration {
	if policy.voters-policy.leaving < policy.target+policy.spare {
		return 0
	}
	return policy.stability
}

// missingServers returns how many more servers the mesh needs.
func (policy *voterPolicy) missingServers() int {
	return policy.target + policy.spare - policy.votersNotLost - policy.nonVotersNotLost
}

// isEligible reports whether a host may run a server.
func (policy *voterPolicy) isEligible(c Candidate) bool {
	return c.Alive && !c.Leaving && c.Unreachable.IsZero() && c.Level >= max(policy.level, policy.floor)
}

func (policy *voterPolicy) canAdd(c Candidate) bool {
	return c.ID != "" && policy.isEligible(c) && c.Addr != "" && !policy.addrTaken(c.Addr) &&
		!policy.isMember(c.ID) && policy.now.Sub(c.Since) >= policy.requiredHostUptime()
}

func (policy *voterPolicy) planAddition() MembershipStep {
	if policy.missingServers() <= 0 {
		return MembershipStep{}
	}
	for _, c := range policy.candidates {
		if policy.canAdd(c) {
			return MembershipStep{Kind: StepAdd, Servers: []string{c.ID}, Addrs: []string{c.Addr}, Why: "to be caught up"}
		}
	}
	return MembershipStep{}
}

// priorityToAdd scores a server that is not in the configuration. Servers that can be added next get the highest score.
func (policy *voterPolicy) priorityToAdd(c Candidate) int {
	switch {
	case policy.canAdd(c):
		return 2
	case c.Alive:
		return 1
	}
	return 0
}

// raftServersToStartAndStop returns the hosts that should start a Raft server, and those whose Raft server is not needed.
func (policy *voterPolicy) raftServersToStartAndStop() (startOnHosts, stopOnHosts []string) {
	want := policy.missingServers()
	var nonMembers []Candidate // hosts that run a Raft server which is not in the configuration
	for _, c := range policy.candidates {
		if c.ID != "" && !policy.isMember(c.ID) {
			nonMembers = append(nonMembers, c)
		}
	}
	slices.SortStableFunc(nonMembers, func(x, y Candidate) int { return policy.priorityToAdd(y) - policy.priorityToAdd(x) })

	for _, c := range nonMembers {
		if want > 0 && policy.isEligible(c) {
			want--
		} else {
			stopOnHosts = append(stopOnHosts, c.Host)
		}
	}

	for _, c := range policy.candidates {
		if want > 0 && c.ID == "" && policy.isEligible(c) && policy.now.Sub(c.Since) >= policy.requiredHostUptime() {
			startOnHosts = append(startOnHosts, c.Host)
			want--
		}
	}
	return startOnHosts, stopOnHosts
}
