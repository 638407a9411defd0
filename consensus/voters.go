package consensus

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// Thresholds of the voter policy, similar to those of Raft autopilots.
const (
	freshContact = 2 * time.Second // a server heard within this is in contact
	caughtUpLag  = 250             // entries a server may trail and still be promoted
)

// Candidate is a host that may carry a voter. The caller lists every enrolled host of the
// mesh exactly once, alive or not: the number of hosts decides the number of voters, so
// the list must come from the committed roster and not from the current view of gossip.
type Candidate struct {
	ID    string    // of the host's server; empty while it runs none
	Addr  string    // mesh address of the server
	Host  string    // unique name of the host
	Alive bool      // by gossip
	Since time.Time // since when Alive has had its value, on the caller's clock
	// Leaving means that the host has asked to leave and is waiting. It no longer counts as a
	// host. Its server is replaced or removed at once, without the delay that a silent host
	// gets.
	Leaving bool
	// Drained means that the host is to be empty, or is cordoned. Its server keeps its vote, but does
	// not lead if another can.
	Drained bool
	// Unreachable is since when other hosts cannot reach its mesh port, or it theirs;
	// zero: they can. It gets no server, and another host gets its vote if one can.
	Unreachable time.Time
	// Level is the level that the host's agent understands, see topology.Level. A host that
	// could not read the log gets no server.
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
	StepAdd       StepKind = "add"       // as non-voter, to be caught up
	StepPromote   StepKind = "promote"   // non-voter to voter: one, or two together
	StepDemote    StepKind = "demote"    // voter to non-voter
	StepRemove    StepKind = "remove"    // out of the configuration
	StepReaddress StepKind = "readdress" // the same server, at a new address
	StepTransfer  StepKind = "transfer"  // leadership goes to another voter
)

// Step is one change of the Raft configuration.
type Step struct {
	Kind    StepKind
	Servers []string      // ids
	Addrs   []string      // of Servers, for those kinds that set one
	Why     string        // for the log and for users
	Hold    time.Duration // do it only if it stays the next step for so long
}

// VoterPlan is the result of the voter policy: at most one step of the configuration, and
// which hosts should start or stop a server.
type VoterPlan struct {
	Target int // number of voters for this number of hosts
	Voters int // voters now, dead ones included
	Step   Step
	Done   bool     // whether Tend executed Step
	Start  []string // hosts that should start a server, to be added later
	Stop   []string // hosts whose server is in no configuration and not needed
	Level  uint     // highest level that all servers understand
}

// server is a member of the Raft configuration.
type server struct {
	id, addr string
	voter    bool
}

// contact is the leader's view of another server, from replication.
type contact struct {
	silence  time.Duration // since its last answer, or since the term began
	steady   time.Duration // for how long it has answered without a gap
	unlisted time.Duration // for how long no candidate has had its id
	lag      uint64        // entries it trails
	synced   bool          // it holds the present configuration
}

// policyInput is the input of the voter policy.
type policyInput struct {
	self       string
	now        time.Time
	stability  time.Duration // how long a state must last before a server is replaced
	level      uint          // of the mesh
	servers    []server
	candidates []Candidate
	contacts   map[string]contact // by server id; self is not in it
}

// member is a server with all that is known of it.
type member struct {
	server
	contact
	cand *Candidate // nil if no candidate has this id
	self bool
}

// heard reports whether the server answers.
func (m member) heard() bool { return m.self || m.silence <= freshContact }

// aliveFor reports whether gossip has seen the host alive for at least d.
func (m member) aliveFor(now time.Time, d time.Duration) bool {
	return m.cand != nil && m.cand.Alive && now.Sub(m.cand.Since) >= d
}

// ready reports whether the server may be promoted now.
func (m member) ready(now time.Time) bool {
	return !m.voter && !m.leaving() && !m.unreachable() && m.heard() && m.synced && m.lag <= caughtUpLag && m.aliveFor(now, 0) && !m.cand.LacksKeys
}

// leaving reports whether the host has asked to leave.
func (m member) leaving() bool { return m.cand != nil && m.cand.Leaving }

func (m member) drained() bool { return m.cand != nil && m.cand.Drained }

// unreachable reports whether the host and the others cannot reach each other.
func (m member) unreachable() bool { return m.cand != nil && !m.cand.Unreachable.IsZero() }

// unreachableFor reports whether the host has been unreachable for at least d.
func (m member) unreachableFor(now time.Time, d time.Duration) bool {
	return m.unreachable() && now.Sub(m.cand.Unreachable) >= d
}

// lost reports whether the server needs a replacement: its host leaves, gossip and the
// leader's own contact agree that it is gone, other hosts have not reached it for a while,
// or the roster has not named it for a while. The leader itself is not lost to gossip:
// with the only vote it can hand over to nobody until another has one.
func (m member) lost(now time.Time, stability time.Duration) bool {
	if m.cand == nil {
		return m.unlisted >= stability
	}
	if m.cand.Leaving {
		return true
	}
	if m.unreachableFor(now, stability) {
		return true
	}
	return !m.self && !m.cand.Alive && now.Sub(m.cand.Since) >= stability && m.silence >= stability
}

// quorum is the majority of n voters.
func quorum(n int) int { return n/2 + 1 }

// voterPolicy is a policyInput with its servers sorted and counted.
type voterPolicy struct {
	policyInput
	target  int
	spare   int      // non-voters beyond the target
	members []member // by host and id
	voters  int
	healthy int // voters that answer
	living  int // voters not lost
	waiting int // non-voters not lost
	leaving int // voters whose hosts leave
}

func newVoterPolicy(e policyInput) voterPolicy {
	b := voterPolicy{policyInput: e}
	byID := map[string]*Candidate{}
	hosts := map[string]bool{}
	b.candidates = slices.Clone(e.candidates)
	slices.SortFunc(b.candidates, func(x, y Candidate) int {
		return cmp.Or(cmp.Compare(x.Host, y.Host), cmp.Compare(x.ID, y.ID))
	})
	for i := range b.candidates {
		c := &b.candidates[i]
		if !c.Leaving {
			hosts[c.Host] = true
		}
		if c.ID != "" {
			byID[c.ID] = c
		}
	}
	b.target = topology.TargetVoters(len(hosts))
	if len(hosts) == 2 && e.level >= topology.RetentionLevel {
		b.spare = 1 // the second host follows the log, so that it can recover the mesh
	}
	for _, s := range e.servers {
		m := member{server: s, contact: e.contacts[s.id], cand: byID[s.id], self: s.id == e.self}
		b.members = append(b.members, m)
		b.count(m)
	}
	slices.SortFunc(b.members, func(x, y member) int {
		return cmp.Or(cmp.Compare(x.host(), y.host()), cmp.Compare(x.id, y.id))
	})
	return b
}

func (m member) host() string {
	if m.cand == nil {
		return ""
	}
	return m.cand.Host
}

func (b *voterPolicy) count(m member) {
	lost := m.lost(b.now, b.stability)
	switch {
	case m.voter:
		b.voters++
		if m.heard() {
			b.healthy++
		}
		if m.leaving() {
			b.leaving++
		}
		if !lost {
			b.living++
		}
	case !lost:
		b.waiting++
	}
}

// planVoters is the voter policy. It is pure: the same input, in any
// order, gives the same plan. Its rules, in order of precedence:
//
//   - a leader that leaves, is drained, cannot be reached, or is off the roster, hands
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
//   - no demotion leaves fewer answering voters than the quorum that was, unless
//     the mesh has shrunk so far that the target itself is smaller.
func planVoters(e policyInput) VoterPlan {
	b := newVoterPolicy(e)
	plan := VoterPlan{Target: b.target, Voters: b.voters}
	if len(b.candidates) == 0 || !b.hasSelf() {
		return plan // an empty list means that the caller has no roster yet
	}
	plan.Level = b.commonLevel()
	for _, rule := range []func() Step{b.handOver, b.supersede, b.readdress, b.release, b.demote, b.promote, b.replace, b.remove, b.add} {
		if plan.Step = rule(); plan.Step.Kind != StepNone {
			break
		}
	}
	plan.Start, plan.Stop = b.startStop()
	return plan
}

// commonLevel is the level that every server understands, dead ones included: they
// may come back as they were.
func (b *voterPolicy) commonLevel() uint {
	least := uint(math.MaxUint)
	for _, m := range b.members {
		if m.cand == nil {
			return 0
		}
		least = min(least, m.cand.Level)
	}
	return least
}

func (b *voterPolicy) hasSelf() bool {
	return slices.ContainsFunc(b.members, func(m member) bool { return m.self })
}

func (b *voterPolicy) handOver() Step {
	i := slices.IndexFunc(b.members, func(m member) bool { return m.self })
	why := ""
	switch self := b.members[i]; {
	case self.leaving():
		why = "the leader's host leaves"
	case self.drained():
		why = "the leader's host is drained or cordoned"
	case self.unreachable():
		why = "the leader's host and other hosts cannot reach each other"
	case self.cand == nil && self.unlisted >= b.stability:
		why = "the leader's host is no longer on the roster"
	default:
		return Step{}
	}
	for _, m := range b.members {
		if m.voter && !m.self && !m.leaving() && !m.drained() && !m.unreachable() && m.heard() && m.aliveFor(b.now, 0) {
			return Step{Kind: StepTransfer, Servers: []string{m.id}, Addrs: []string{m.addr}, Why: why}
		}
	}
	return Step{}
}

// supersede removes a server whose address now belongs to another. That is how a wiped
// host comes back, with a new id at the old address, and how a dead one is replaced by a
// new machine.
func (b *voterPolicy) supersede() Step {
	for _, c := range b.candidates {
		if c.ID == "" || !c.Alive || b.isMember(c.ID) {
			continue
		}
		for _, m := range b.members {
			if m.addr != c.Addr || m.self || m.silence < b.stability || m.cand != nil && !m.lost(b.now, b.stability) {
				continue
			}
			if !m.voter || b.healthy >= quorum(b.voters) {
				return Step{Kind: StepRemove, Servers: []string{m.id}, Why: "its address belongs to server " + c.ID + " now"}
			}
		}
	}
	return Step{}
}

func (b *voterPolicy) isMember(id string) bool {
	return slices.ContainsFunc(b.members, func(m member) bool { return m.id == id })
}

func (b *voterPolicy) addrTaken(addr string) bool {
	return slices.ContainsFunc(b.members, func(m member) bool { return m.addr == addr })
}

func (b *voterPolicy) readdress() Step {
	for _, m := range b.members {
		if m.cand == nil || !m.cand.Alive || m.cand.Addr == "" || m.cand.Addr == m.addr || b.addrTaken(m.cand.Addr) {
			continue
		}
		return Step{Kind: StepReaddress, Servers: []string{m.id}, Addrs: []string{m.cand.Addr}, Why: "its address was " + m.addr}
	}
	return Step{}
}

// release removes a non-voter whose host leaves. It comes before the steps that are held
// for a while.
func (b *voterPolicy) release() Step {
	if m, ok := b.find(func(m member) bool { return !m.voter && !m.self && m.leaving() }); ok {
		return Step{Kind: StepRemove, Servers: []string{m.id}, Why: "it leaves, and has no vote"}
	}
	return Step{}
}

// demote takes the vote from a surplus voter. An even number of voters tolerates only as
// many failures as the odd number below it, so a lost voter is then always demoted.
func (b *voterPolicy) demote() Step {
	if b.voters <= b.target && b.voters%2 == 1 {
		return Step{}
	}
	lost := func(m member) bool { return m.lost(b.now, b.stability) }
	for _, pass := range []func(member) bool{
		func(m member) bool { return lost(m) && !m.heard() },
		lost,
		func(m member) bool { return !m.heard() }, // costs no answering voter
		func(m member) bool { return m.cand == nil },
		func(member) bool { return true },
	} {
		for _, m := range slices.Backward(b.members) {
			if m.self || !m.voter || !pass(m) || !b.canDemote(m) {
				continue
			}
			if lost(m) {
				return Step{Kind: StepDemote, Servers: []string{m.id}, Hold: b.demoteDelay(m), Why: "it is lost, unreachable or leaves, and the others are enough"}
			}
			if b.voters > b.target {
				return Step{Kind: StepDemote, Servers: []string{m.id}, Hold: b.stability,
					Why: fmt.Sprintf("%d voters are enough for this number of hosts", b.target)}
			}
		}
	}
	return Step{}
}

// demoteDelay returns how long a lost voter keeps its vote. A voter that answers the leader
// but not the others may be needed for the quorum if another has just died.
func (b *voterPolicy) demoteDelay(m member) time.Duration {
	if m.unreachable() && m.heard() && !m.leaving() {
		return b.stability
	}
	return 0
}

// canDemote reports whether m may lose its vote. The voters that still answer must reach the
// old quorum, or the target if that is smaller. They must always reach the new quorum.
func (b *voterPolicy) canDemote(m member) bool {
	left := b.healthy - answers(m)
	return left >= min(quorum(b.voters), b.target) && left >= quorum(b.voters-1)
}

func answers(m member) int {
	if m.heard() {
		return 1
	}
	return 0
}

func (b *voterPolicy) find(ok func(member) bool) (member, bool) {
	if i := slices.IndexFunc(b.members, ok); i >= 0 {
		return b.members[i], true
	}
	return member{}, false
}

// promote fills up to the target.
func (b *voterPolicy) promote() Step {
	if b.voters >= b.target {
		return Step{}
	}
	need := 1 + b.voters%2
	step := Step{Kind: StepPromote, Why: fmt.Sprintf("caught up; %d of %d voters", b.voters, b.target)}
	for _, m := range b.members {
		if m.ready(b.now) && len(step.Servers) < need {
			step.Servers = append(step.Servers, m.id)
			step.Addrs = append(step.Addrs, m.addr)
		}
	}
	if len(step.Servers) < need {
		return Step{}
	}
	return step
}

// replace promotes one server for a lost voter, which is demoted next.
func (b *voterPolicy) replace() Step {
	if b.living == b.voters || b.voters%2 == 0 {
		return Step{}
	}
	for _, m := range b.members {
		if m.ready(b.now) && m.steady >= b.minAlive() && m.aliveFor(b.now, b.minAlive()) {
			return Step{Kind: StepPromote, Servers: []string{m.id}, Addrs: []string{m.addr}, Why: "replaces a voter that is lost, unreachable or leaves"}
		}
	}
	return Step{}
}

// remove removes non-voters that are lost or not needed.
func (b *voterPolicy) remove() Step {
	if m, ok := b.find(func(m member) bool { return !m.voter && !m.self && m.lost(b.now, b.stability) }); ok {
		return Step{Kind: StepRemove, Servers: []string{m.id}, Why: "it is lost and has no vote"}
	}
	if b.waiting <= max(0, b.target+b.spare-b.living) {
		return Step{}
	}
	for _, m := range slices.Backward(b.members) {
		if !m.voter && !m.self {
			return Step{Kind: StepRemove, Servers: []string{m.id}, Hold: b.stability, Why: "there are enough voters"}
		}
	}
	return Step{}
}

// minAlive returns how long a host must have been alive to become a server. It is zero
// while the voters that stay are fewer than the servers that are wanted. Otherwise the server would replace
// a voter that may still come back.
func (b *voterPolicy) minAlive() time.Duration {
	if b.voters-b.leaving < b.target+b.spare {
		return 0
	}
	return b.stability
}

// missing is how many more servers are wanted.
func (b *voterPolicy) missing() int { return b.target + b.spare - b.living - b.waiting }

// eligible reports whether a host may run a server.
func (b *voterPolicy) eligible(c Candidate) bool {
	return c.Alive && !c.Leaving && c.Unreachable.IsZero() && c.Level >= b.level
}

func (b *voterPolicy) addable(c Candidate) bool {
	return c.ID != "" && b.eligible(c) && c.Addr != "" && !b.addrTaken(c.Addr) && !b.isMember(c.ID) && b.now.Sub(c.Since) >= b.minAlive()
}

func (b *voterPolicy) add() Step {
	if b.missing() <= 0 {
		return Step{}
	}
	for _, c := range b.candidates {
		if b.addable(c) {
			return Step{Kind: StepAdd, Servers: []string{c.ID}, Addrs: []string{c.Addr}, Why: "to be caught up"}
		}
	}
	return Step{}
}

// rank ranks idle servers: first those that add takes next.
func (b *voterPolicy) rank(c Candidate) int {
	switch {
	case b.addable(c):
		return 2
	case c.Alive:
		return 1
	}
	return 0
}

// startStop returns the hosts that should start a server, and those whose server is not
// needed.
func (b *voterPolicy) startStop() (start, stop []string) {
	want := b.missing()
	var idle []Candidate // run a server that is in no configuration
	for _, c := range b.candidates {
		if c.ID != "" && !b.isMember(c.ID) {
			idle = append(idle, c)
		}
	}
	slices.SortStableFunc(idle, func(x, y Candidate) int { return b.rank(y) - b.rank(x) })
	for _, c := range idle {
		if want > 0 && b.eligible(c) {
			want--
		} else {
			stop = append(stop, c.Host)
		}
	}
	for _, c := range b.candidates {
		if want > 0 && c.ID == "" && b.eligible(c) && b.now.Sub(c.Since) >= b.minAlive() {
			start = append(start, c.Host)
			want--
		}
	}
	return start, stop
}
