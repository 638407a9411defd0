package leases

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// mutant is a defect that is put into the simulated mesh, to see it caught.
type mutant string

const (
	sound       mutant = ""
	noKeeper    mutant = "no keeper"                // the agent itself ends its copies
	noWait      mutant = "new leader does not wait" // it treats leases as lapsed until it sees a renewal
	fromReceipt mutant = "deadline from receipt"
)

// sim is a mesh in virtual time. The hosts' clocks run at different rates. An agent may stall or
// die; a keeper never does. The network loses and delays messages, and the log commits for the
// leader that a majority follows. The topology, RenewalTracker and Holder are real.
type sim struct {
	rnd    *rand.Rand
	bug    mutant
	timers state.Timers

	now   time.Duration // true time
	state *state.State
	index uint64
	hosts []*host
	msgs  []message

	drawn  uint64           // the highest token that a copy ran under
	owners map[uint64]*host // the host that ran the copy under each token

	leader    *host // followed by a majority; nil during an election
	office    time.Duration
	book      RenewalTracker
	elected   time.Duration // when the next leader takes office
	batch     []waiting
	inherited uint64 // index of the renewal that the leader found when it took office
	calm      bool   // the network delays nothing for long
	mistakes  []string
	figures   figures
	log       []string
}

type figures struct{ elections, fenced, starts, grants, paused int }

type host struct {
	name           string
	rate           float64
	offset         time.Duration
	boot           int
	dead, cut      bool // the agent; the network
	paused         time.Duration
	holder         *Holder
	next           time.Duration // tick, true time
	slice          state.HostAssignments
	gave           uint64        // the highest token given back: on disk
	until          time.Duration // deadline of the assigned lease, boot clock
	token          uint64        // of until
	run            *run
	starting       *run
	report         *report       // last that the leader has
	reported, seen time.Duration // by the leader, true time
	told           time.Duration // of the last report sent
}

// run is a copy under a keeper.
type run struct {
	token, generation uint64
	until             time.Duration // as the keeper holds it
	slack             time.Duration // of the kill: the keeper's worst, up to K
	at                time.Duration // of a start: when it happens, true time
	stopAt            time.Duration // when a requested stop completes; 0: none
}

type report struct {
	boot  string
	slice uint64
	runs  *run
	ended uint64
}

type message struct {
	at time.Duration
	to *host // nil: the leader at the time of arrival
	do func()
}

// waiting is a renewal that waits for its commit.
type waiting struct {
	ref      state.LeaseRef
	ack      func()
	inMemory bool // it waits only for the majority
}

func newSim(seed uint64, bug mutant, timers state.Timers) *sim {
	s := &sim{rnd: rand.New(rand.NewPCG(seed, 4)), bug: bug, timers: timers, state: state.New(), owners: map[uint64]*host{}}
	s.commit(state.Command{Found: &state.InitializeMesh{MeshID: "m", Name: "main"}})
	for i := range 5 {
		h := &host{name: fmt.Sprintf("h%d", i+1), offset: time.Duration(s.rnd.IntN(1000)) * time.Second, rate: 0.9 + 0.2*s.rnd.Float64(), holder: &Holder{}}
		if s.rnd.IntN(2) == 0 { // at the edge
			h.rate = []float64{0.9, 1.1}[s.rnd.IntN(2)]
		}
		s.hosts = append(s.hosts, h)
		s.commit(state.Command{EnrolHost: &state.EnrolHost{Name: h.name, ID: "id-" + h.name}})
	}
	s.declare("1")
	s.elected = 500 * time.Millisecond
	return s
}

func (s *sim) declare(version string) {
	a := intent.App{Name: "db", Singleton: true, Run: intent.Run{Command: []string{"/bin/db", version}}}.WithDefaults()
	s.commit(state.Command{PutIntents: &state.PutIntents{Intents: intent.Intents{Apps: []intent.App{a}}}})
}

func (s *sim) commit(c state.Command) *topology.Rejected {
	s.index++
	next, res := s.state.Apply(s.index, c)
	s.state = next
	return res.Err
}

func (s *sim) say(format string, args ...any) {
	s.log = append(s.log, fmt.Sprintf("%8.3f ", s.now.Seconds())+fmt.Sprintf(format, args...))
}

func (s *sim) mistake(format string, args ...any) {
	s.say("MISTAKE "+format, args...)
	s.mistakes = append(s.mistakes, fmt.Sprintf(format, args...))
}

func (s *sim) clock(h *host) time.Duration {
	return h.offset + time.Duration(float64(s.now)*h.rate)
}

func (s *sim) awake(h *host) bool { return !h.dead && s.now >= h.paused }

// serves reports whether a host takes part in the majority.
func (s *sim) serves(h *host) bool { return s.awake(h) && !h.cut }

func (s *sim) majority() bool {
	n := 0
	for _, h := range s.hosts {
		if s.serves(h) {
			n++
		}
	}
	return 2*n > len(s.hosts)
}

// delay is how long a message takes: mostly nothing, sometimes seconds.
func (s *sim) delay() time.Duration {
	d := time.Duration(s.rnd.IntN(30)) * time.Millisecond
	switch n := s.rnd.IntN(20); {
	case s.calm:
	case n == 0:
		d += time.Duration(s.rnd.IntN(3000)) * time.Millisecond
	case n == 1:
		d += time.Duration(s.rnd.IntN(400)) * time.Millisecond
	}
	return d
}

const step = 20 * time.Millisecond

func (s *sim) tick() {
	s.now += step
	s.deliver()
	s.elect()
	if s.leader != nil && s.now%(100*time.Millisecond) == 0 {
		s.renew()
	}
	if s.leader != nil && s.now%(200*time.Millisecond) == 0 {
		s.decide()
	}
	for _, h := range s.hosts {
		s.keep(h)
		if s.awake(h) && s.now >= h.next {
			s.work(h)
		}
	}
	s.check()
}

func (s *sim) deliver() {
	var later []message
	for _, m := range s.msgs {
		to := m.to
		if to == nil {
			to = s.leader
		}
		switch {
		case m.at > s.now:
			later = append(later, m)
		case to == nil || to.dead || to.cut: // lost
		case !s.awake(to): // waits in a buffer of the kernel
			later = append(later, m)
		default:
			m.do()
		}
	}
	s.msgs = later
}

// elect keeps a leader whom a majority follows.
func (s *sim) elect() {
	if s.leader != nil && s.serves(s.leader) && s.majority() {
		s.elected = s.now + time.Second + time.Duration(s.rnd.IntN(1000))*time.Millisecond
		return
	}
	if s.leader != nil && s.now < s.elected || !s.majority() || s.now < s.elected {
		return
	}
	if s.rnd.IntN(2) == 0 { // the old leader's last batch commits without an acknowledgement
		s.commit(state.Command{RenewLeases: &state.RenewLeases{Leases: refs(s.batch)}})
	}
	for { // any that serves
		if h := s.hosts[s.rnd.IntN(len(s.hosts))]; s.serves(h) {
			s.leader = h
			break
		}
	}
	s.batch, s.office, s.book = nil, s.now, RenewalTracker{}
	s.book.BeginTerm()
	if l, ok := s.state.Lease("db"); ok {
		s.inherited = l.Renewed
	}
	for _, h := range s.hosts {
		h.report, h.reported = nil, s.now
	}
	s.figures.elections++
	s.say("%s leads", s.leader.name)
}

func refs(batch []waiting) (out []state.LeaseRef) {
	for _, r := range batch {
		if !r.inMemory {
			out = append(out, r.ref)
		}
	}
	return out
}

// renew commits the renewals that have come in, and acknowledges them.
func (s *sim) renew() {
	if len(s.batch) == 0 || !s.majority() || !s.serves(s.leader) {
		return
	}
	s.commit(state.Command{RenewLeases: &state.RenewLeases{Leases: refs(s.batch)}})
	for _, r := range s.batch {
		if l, ok := s.state.Lease(r.ref.App); ok && l.Token == r.ref.Token && !l.Over {
			r.ack()
		}
	}
	s.batch = nil
}

// decide is one step of the leader's loop. Its commands are committed if a majority still
// follows.
func (s *sim) decide() {
	if !s.serves(s.leader) {
		return
	}
	obs := s.observe()
	d := planner.Decide(s.state, obs)
	if !s.majority() {
		return
	}
	for _, c := range d.Commands {
		if r := s.commit(c); r == nil && c.Place != nil && len(c.Place.Grant) > 0 {
			s.figures.grants++
			l, _ := s.state.Lease("db")
			s.say("granted to %s, token %d", l.Host, l.Token)
		}
	}
}

func (s *sim) observe() state.Observations {
	obs := state.Observations{Settled: s.now-s.office > time.Second || s.bug == noWait, Hosts: map[string]state.HostObs{}, Timers: s.timers}
	obs.Leases = s.book.ObserveAges(s.state.Leases(), s.clock(s.leader))
	if o, ok := obs.Leases["db"]; ok && s.bug == noWait && o.Renewed == s.inherited {
		o.Age = s.timers.Grace
		obs.Leases["db"] = o
	}
	for _, h := range s.hosts {
		o := state.HostObs{
			Alive: s.now-h.seen < 1500*time.Millisecond, Reported: h.report != nil, ReportAge: s.now - h.reported,
			HostFacts: state.HostFacts{CPU: 4, Memory: 1 << 30, PortMin: 1, PortMax: 9},
			Copies:    map[topology.CopyKey]state.CopyObs{},
		}
		if r := h.report; r != nil {
			o.Kernel, o.SliceIndex = r.boot, r.slice
			if c := r.runs; c != nil {
				o.Copies[topology.CopyKey{App: "db"}] = state.CopyObs{
					CopyFacts: state.CopyFacts{Version: s.version(), Generation: c.generation, State: topology.CopyRunning, Ready: true},
					ReadyFor:  time.Minute,
				}
			}
			if l := obs.Leases["db"]; r.ended != 0 && r.ended >= l.Token {
				l.Ended = l.Token != 0
				obs.Leases["db"] = l
			}
		}
		obs.Hosts[h.name] = o
	}
	return obs
}

func (s *sim) version() string {
	a, _ := s.state.App("db")
	return a.Version
}

func (h *host) bootID() string { return fmt.Sprintf("%s-%d", h.name, h.boot) }

// keep is the keeper's work: it needs no agent.
func (s *sim) keep(h *host) {
	if s.bug == noKeeper && !s.awake(h) {
		return
	}
	if c := h.starting; c != nil && s.now >= c.at {
		h.starting = nil
		// It never starts a copy without a live deadline.
		if s.bug == noKeeper || (workload.Lease{Deadline: c.until, Fence: s.timers.MaxShutdownTime()}).Live(s.clock(h)) {
			h.run = c
			s.started(h)
		}
	}
	if c := h.run; c != nil && (c.stopAt != 0 && s.now >= c.stopAt || s.clock(h) >= c.until+c.slack) {
		if c.stopAt == 0 {
			s.figures.fenced++
		}
		s.say("%s ends it, token %d", h.name, c.token)
		h.run = nil
	}
}

// started notes that a copy runs.
func (s *sim) started(h *host) {
	s.figures.starts++
	s.say("%s runs it, token %d", h.name, h.run.token)
	if h.run.token < s.drawn {
		s.mistake("%s starts it under token %d after one under %d", h.name, h.run.token, s.drawn)
	}
	if by := s.owners[h.run.token]; by != nil && by != h {
		s.mistake("token %d is that of %s and of %s", h.run.token, by.name, h.name)
	}
	s.drawn, s.owners[h.run.token] = max(s.drawn, h.run.token), h
}

// check verifies that at most one copy of the singleton (S4) runs at this instant.
func (s *sim) check() {
	var on []string
	for _, h := range s.hosts {
		if h.run != nil {
			on = append(on, fmt.Sprintf("%s under %d", h.name, h.run.token))
		}
	}
	if len(on) > 1 {
		s.mistake("it runs on %v at once", on)
	}
}

// lease returns the host's assigned lease, if it is of this boot and was not given back.
func (h *host) lease() (state.HeldLease, bool) {
	for _, l := range h.slice.Leases {
		if l.Boot == h.bootID() && l.Token > h.gave {
			return l, true
		}
	}
	return state.HeldLease{}, false
}

// wants is the copy that the host is to run under its lease.
func (h *host) wants() (state.Placement, bool) {
	for _, a := range h.slice.Assignments {
		if _, ok := h.lease(); ok && !a.Placement.Stopped {
			return a.Placement, true
		}
	}
	return state.Placement{}, false
}

// work is one tick of an agent. It renews its lease, reconciles its copy with its assignments,
// returns an unneeded lease, and reports.
func (s *sim) work(h *host) {
	var held []state.HeldLease
	if l, ok := h.lease(); ok {
		if _, wanted := h.wants(); wanted || h.run != nil || h.starting != nil {
			held = append(held, l)
		}
	}
	tick := h.holder.PlanRenewals(s.clock(h), held)
	if tick.Paused { // kill the copy before any renewal
		s.figures.paused++
		h.run, h.starting, h.until, h.next = nil, nil, 0, s.now
		return
	}
	h.next = s.now + 200*time.Millisecond
	if len(held) > 0 {
		h.next = s.now + min(tick.Next, 200*time.Millisecond)
	}
	for _, ref := range tick.Ask {
		s.askFor(h, held[0], ref, tick.Sent)
	}
	s.reconcile(h)
	s.fetch(h)
	if s.now-h.told >= 500*time.Millisecond {
		h.told = s.now
		s.tell(h)
	}
}

func (s *sim) askFor(h *host, l state.HeldLease, ref state.LeaseRef, sent RenewalAttempt) {
	if h.cut {
		return
	}
	life, boot := h.holder, h.bootID()
	s.msgs = append(s.msgs, message{at: s.now + s.delay(), do: func() {
		now, ok := s.state.Lease(ref.App)
		if !ok || now.Token != ref.Token || now.Host != h.name || now.Boot != boot {
			return
		}
		s.batch = append(s.batch, waiting{ref: ref, inMemory: s.book.RenewInMemory(now, s.inherited, 0, s.clock(s.leader)), ack: func() {
			s.msgs = append(s.msgs, message{at: s.now + s.delay(), to: h, do: func() { s.acked(h, life, l, sent) }})
		}})
	}})
}

// acked handles an acknowledgement, if it is for the agent's current run.
func (s *sim) acked(h *host, life *Holder, l state.HeldLease, sent RenewalAttempt) {
	until, ok := h.holder.Deadline(sent, l.Hold)
	if s.bug == fromReceipt {
		until = s.clock(h) + l.Hold
	}
	if now, mine := h.lease(); h.holder != life || !ok || !mine || now.Token != l.Token {
		return
	}
	if h.token != l.Token {
		h.token, h.until = l.Token, 0
	}
	h.until = max(h.until, until)
	if h.run != nil && h.run.token == l.Token && s.clock(h) < h.run.until {
		h.run.until = max(h.run.until, until)
	}
}

func (s *sim) reconcile(h *host) {
	p, wanted := h.wants()
	l, leased := h.lease()
	if c := h.run; c != nil && c.stopAt == 0 && (!wanted || c.generation != p.Generation) {
		c.stopAt = s.now + time.Duration(100+s.rnd.IntN(1500))*time.Millisecond
	}
	live := workload.Lease{Deadline: h.until, Fence: s.timers.MaxShutdownTime()}.Live(s.clock(h))
	if h.run == nil && h.starting == nil && wanted && h.token == l.Token && live {
		slow := time.Duration(s.rnd.IntN(60)) * time.Millisecond
		if s.rnd.IntN(20) == 0 && !s.calm {
			slow = time.Duration(s.rnd.IntN(4000)) * time.Millisecond // stalled between the check and the start
		}
		slack := s.timers.Kill - step
		if s.rnd.IntN(2) == 0 {
			slack = time.Duration(s.rnd.Int64N(int64(slack)))
		}
		h.starting = &run{token: l.Token, generation: p.Generation, until: h.until, slack: slack, at: s.now + slow}
	}
	if leased && !wanted && h.run == nil && h.starting == nil {
		h.gave = l.Token
	}
}

// fetch reads the assignments from any voter.
func (s *sim) fetch(h *host) {
	if h.cut || s.leader == nil || h.slice.Index == s.state.AssignmentsOf(h.name).Index {
		return
	}
	slice := s.state.AssignmentsOf(h.name)
	s.msgs = append(s.msgs, message{at: s.now + s.delay(), to: h, do: func() {
		if slice.Index > h.slice.Index {
			h.slice = slice // on disk before it is acted on
		}
	}})
}

// tell reports to the leader.
func (s *sim) tell(h *host) {
	if h.cut {
		return
	}
	r := &report{boot: h.bootID(), slice: h.slice.Index}
	if h.run != nil {
		c := *h.run
		r.runs = &c
	}
	for _, l := range h.slice.Leases {
		if l.Boot != h.bootID() || l.Token <= h.gave {
			r.ended = l.Token
		}
	}
	s.msgs = append(s.msgs, message{at: s.now + s.delay(), do: func() { h.report, h.reported, h.seen = r, s.now, s.now }})
}

// trouble is one random event.
func (s *sim) trouble() {
	h := s.hosts[s.rnd.IntN(len(s.hosts))]
	if l, ok := s.state.Lease("db"); ok && s.rnd.IntN(2) == 0 { // the holder more often than others
		for _, x := range s.hosts {
			if x.name == l.Host {
				h = x
			}
		}
	}
	what := s.rnd.IntN(16)
	switch what {
	case 0, 1:
		h.cut = true
	case 2, 3, 4:
		h.cut = false
		s.revive(h)
	case 5, 6, 7:
		h.paused = s.now + time.Duration(300+s.rnd.IntN(6000))*time.Millisecond
	case 8:
		h.dead = true
	case 9:
		s.reboot(h)
	case 10:
		s.leader, s.elected = nil, s.now+time.Duration(s.rnd.IntN(1500))*time.Millisecond
	case 11:
		h.run = nil // it crashes
	default:
		s.user(what, h)
	}
	s.say("trouble %d at %s", what, h.name)
}

func (s *sim) user(what int, h *host) {
	if !s.majority() {
		return
	}
	switch what {
	case 12:
		drain := []topology.Drain{topology.DrainDraining, topology.DrainNone}[s.rnd.IntN(2)]
		s.commit(state.Command{SetDrain: &state.SetDrain{Host: h.name, Drain: drain}})
	case 13:
		s.commit(state.Command{SetRunning: &state.SetRunning{App: "db", Stopped: s.rnd.IntN(2) == 0}})
	case 14:
		s.commit(state.Command{RestartApp: &state.RestartApp{App: "db"}})
	case 15:
		if s.rnd.IntN(2) == 0 {
			s.commit(state.Command{DeleteApp: &state.DeleteApp{Name: "db"}})
		}
		s.declare(fmt.Sprint(s.rnd.IntN(3)))
	}
}

// revive starts a dead agent. It finds its copy as the keeper has it, and knows
// no deadline of its own.
func (s *sim) revive(h *host) {
	if h.dead {
		h.dead, h.holder, h.until, h.paused = false, &Holder{}, 0, 0
	}
}

// reboot ends all that runs on a host, and its clock begins anew.
func (s *sim) reboot(h *host) {
	h.run, h.starting, h.dead = nil, nil, true
	h.boot++
	h.offset = -time.Duration(float64(s.now) * h.rate)
	s.revive(h)
}

// heal ends all trouble.
func (s *sim) heal() {
	for _, h := range s.hosts {
		h.cut, h.paused = false, 0
		s.revive(h)
		s.commit(state.Command{SetDrain: &state.SetDrain{Host: h.name, Drain: topology.DrainNone}})
	}
	s.commit(state.Command{SetRunning: &state.SetRunning{App: "db"}})
}

func (s *sim) running() *host {
	for _, h := range s.hosts {
		if h.run != nil && h.run.stopAt == 0 {
			return h
		}
	}
	return nil
}

// pass advances time until cond holds, and returns how long that took. It returns false after
// most.
func (s *sim) pass(most time.Duration, cond func() bool) (time.Duration, bool) {
	for begun := s.now; ; s.tick() {
		if cond() {
			return s.now - begun, true
		}
		if s.now-begun >= most {
			return most, false
		}
	}
}
