package leases_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/mesh/leases"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// bug is a design that the checks below must find wrong.
type bug string

const (
	sound     bug = ""
	unasked   bug = "a host that is cut off permits itself"
	late      bug = "a permit is good for ever"
	hasty     bug = "tokens free as soon as a permit expires"
	early     bug = "freeze checked at enqueue"
	earlyGate bug = "gate looked at when it is decided"
	costless  bug = "a token comes back though it was used"
)

const tick = 5 * time.Second

// actor is a host: the real engine with its own clock, a disk, and a queue between decisions and
// actions.
type actor struct {
	name    string
	rate    float64 // of its boot clock
	boot    int
	born    time.Duration // true time of the boot
	island  int
	frozen  bool
	gate    bool
	e       *reflexes.Engine
	snap    []byte
	journal []reflexes.JournalRecord
	queue   []reflexes.Firing
	with    reflexes.SafeguardInputs // as it was when the queue was made
	due     time.Duration
	waits   *answer
}

// answer is a permit on its way to the action that waits for it.
type answer struct {
	act   reflexes.ActionID
	until time.Duration // on the host's clock
	at    time.Duration
}

// budgetMesh is a mesh of actors whose metric is bad on all hosts. Its leader comes and goes,
// and no actor knows the true time.
type budgetMesh struct {
	rnd    *rand.Rand
	bug    bug
	rule   []*reflexes.Rule
	denies bool // leaders refuse some actions
	state  *state.State
	index  uint64
	now    time.Duration
	actors []*actor
	leader *actor // nil: none
	book   leases.BudgetTokenTracker
	acts   []time.Duration
	broken string
}

func (a *actor) local(now time.Duration) time.Duration {
	return time.Duration(float64(now-a.born) * a.rate)
}

func (m *budgetMesh) apply(c state.Command) state.Result {
	m.index++
	next, res := m.state.Apply(m.index, c)
	m.state = next
	return res
}

func newBudgetMesh(rule []*reflexes.Rule, seed uint64, b bug) *budgetMesh {
	m := &budgetMesh{rnd: rand.New(rand.NewPCG(seed, 9)), bug: b, rule: rule, state: state.New(), denies: b == costless}
	hosts := []int{3, 5, 20, 45, 60}[m.rnd.IntN(5)]
	for i := range hosts {
		name := fmt.Sprintf("h%d", i)
		m.apply(state.Command{EnrolHost: &state.EnrolHost{Name: name, ID: "id-" + name}})
		if i < 5 { // the others have no rule: they make the budget larger
			a := &actor{name: name, rate: 0.9 + 0.2*m.rnd.Float64()}
			m.actors = append(m.actors, a)
			m.begin(a, nil, nil)
		}
	}
	return m
}

// begin starts an actor's agent.
func (m *budgetMesh) begin(a *actor, snap []byte, journal []reflexes.JournalRecord) {
	a.e = reflexes.NewEngine(reflexes.Config{Boot: strconv.Itoa(a.boot), Seed: uint64(a.boot)})
	a.queue, a.waits = nil, nil
	now := a.local(m.now)
	if snap != nil || journal != nil {
		if err := a.e.Restore(now, snap, journal); err != nil {
			m.broken = err.Error()
		}
	}
	a.e.SetRules(now, m.rule)
}

// trouble injects one random fault into hosts, links or the leader.
func (m *budgetMesh) trouble() {
	a := m.actors[m.rnd.IntN(len(m.actors))]
	switch m.rnd.IntN(9) {
	case 0, 1: // islands: one to five
		n := 1 + m.rnd.IntN(5)
		for _, x := range m.actors {
			x.island = m.rnd.IntN(n)
		}
	case 2: // the leader changes, or there is none for a while
		m.leader = nil
	case 3: // the agent dies, perhaps long after its last snapshot
		m.begin(a, a.snap, a.journal)
	case 4: // the host boots: its clock begins anew
		a.boot, a.born = a.boot+1, m.now
		m.begin(a, a.snap, a.journal)
	case 5, 6:
		a.frozen = !a.frozen
	case 7:
		a.gate = !a.gate
	default:
		if s, err := a.e.Snapshot(); err == nil {
			a.snap, a.journal = s, nil
		}
	}
}

// elect gives the largest island a leader, if it holds a majority of the actors.
func (m *budgetMesh) elect() {
	size := map[int]int{}
	for _, a := range m.actors {
		size[a.island]++
	}
	if m.leader != nil && size[m.leader.island]*2 > len(m.actors) {
		return
	}
	m.leader = nil
	if a := m.actors[m.rnd.IntN(len(m.actors))]; size[a.island]*2 > len(m.actors) {
		m.leader = a
		m.book.BeginTerm()
	}
}

// live is one tick of a host.
func (m *budgetMesh) live(a *actor) {
	now := a.local(m.now)
	var firings []reflexes.Firing
	for range 100 { // wake the engine on time, or it would assume a pause
		w := a.e.NextWakeTime()
		if w >= now {
			break
		}
		woken, _ := a.e.Step(w, nil)
		firings = append(firings, woken...)
	}
	bad := m.rnd.IntN(3) > 0
	fired, _ := a.e.Step(now, []reflexes.Reading{
		{Var: reflexes.DiskReadOnly, Target: reflexes.Target{Scope: reflexes.ScopeDisk, Name: "/var"}, Value: reflexes.Bool(bad), At: now},
	})
	firings = append(firings, fired...)
	defer m.receive(a)
	auth := reflexes.SafeguardInputs{Frozen: a.frozen, GateShut: a.gate, Permitted: m.rnd.IntN(3) == 0, SameRule: 1}
	if len(firings) > 0 {
		a.queue, a.with, a.due = append(a.queue[:0], firings...), auth, m.now+time.Duration(m.rnd.IntN(3))*tick
	}
	if len(a.queue) > 0 && m.rnd.IntN(8) == 0 { // between the decision and the action
		a.frozen, a.gate = m.rnd.IntN(2) == 0, m.rnd.IntN(3) == 0
		auth.Frozen, auth.GateShut = a.frozen, a.gate
	}
	if len(a.queue) == 0 || m.now < a.due {
		return
	}
	if m.bug == early {
		auth.Frozen = a.with.Frozen
	}
	if m.bug == earlyGate {
		auth.GateShut = a.with.GateShut
	}
	act, ok := a.e.Permit(now, a.queue[0], auth)
	a.queue = nil
	a.journal = append(a.journal, a.e.TakeRecords()...)
	a.e.TakeOutcomes()
	if !ok {
		return
	}
	switch {
	case a.frozen:
		m.broken = fmt.Sprintf("%s: %s acted while frozen", m.now, a.name)
	case a.gate:
		m.broken = fmt.Sprintf("%s: %s acted while the gate was shut", m.now, a.name)
	}
	m.request(a, act.ID)
}

// request asks the leader for a permit. The leader performs some actions itself; for the
// others its answer may be late, or lost.
func (m *budgetMesh) request(a *actor, act reflexes.ActionID) {
	if m.leader == nil || m.leader.island != a.island {
		if m.bug == unasked {
			m.acts = append(m.acts, m.now)
		}
		m.end(a, act, reflexes.Denied)
		return
	}
	byLeader := m.rnd.IntN(2) == 1
	grant, granted := m.lend(a)
	switch {
	case granted && byLeader && !m.commit(a, grant):
		m.apply(state.Command{SettleLoan: &state.CloseActionBudgetGrant{ID: grant, Host: a.name}})
		m.end(a, act, reflexes.NotDone)
	case !granted || m.rnd.IntN(6) == 0:
		m.end(a, act, reflexes.Denied)
	case !byLeader:
		delay := time.Duration(m.rnd.IntN(3)*(1+m.rnd.IntN(60))) * tick
		a.waits = &answer{act, a.local(m.now) + state.BudgetTokenLifetime, m.now + delay}
	default:
		m.end(a, act, reflexes.Succeeded)
	}
}

// lend is the leader's charge of the budget.
func (m *budgetMesh) lend(a *actor) (grant uint64, granted bool) {
	free := m.book.ExpiredGrants(m.state.ActionBudgetGrants(), m.leader.local(m.now))
	if m.bug == hasty && m.rnd.IntN(24) == 0 {
		for _, l := range m.state.ActionBudgetGrants() {
			free = append(free, l.ID)
		}
	}
	lend := state.GrantActionBudget{Host: a.name, Boot: strconv.Itoa(a.boot), Tokens: 1, Time: state.BudgetTokenLifetime, Returned: free}
	res := m.apply(state.Command{Lend: &lend})
	return m.index, res.Err == nil
}

// commit is an action that the leader performs. It reports whether the log accepts the action.
func (m *budgetMesh) commit(a *actor, grant uint64) bool {
	refused := m.denies && m.rnd.IntN(4) == 0
	if !refused || m.bug == costless {
		m.acts = append(m.acts, m.now)
	}
	if refused {
		return false
	}
	if res := m.apply(state.Command{NoteAct: &state.RecordReflexAction{Host: a.name, What: "drain_self", Loan: grant}}); res.Err != nil {
		m.broken = res.Err.Error()
	}
	return true
}

// receive begins an action whose permit has arrived in time.
func (m *budgetMesh) receive(a *actor) {
	w := a.waits
	if w == nil || w.at > m.now {
		return
	}
	a.waits = nil
	if a.local(m.now) >= w.until && m.bug != late {
		m.end(a, w.act, reflexes.NotDone)
		return
	}
	m.acts = append(m.acts, m.now)
	if m.rnd.IntN(4) == 0 { // the agent dies before it knows the result
		m.begin(a, a.snap, a.journal)
		return
	}
	m.end(a, w.act, reflexes.Succeeded)
}

func (m *budgetMesh) end(a *actor, act reflexes.ActionID, r reflexes.Result) {
	a.e.RecordActionResult(a.local(m.now), act, r, "")
	a.journal = append(a.journal, a.e.TakeRecords()...)
}

// run simulates most of an hour, and returns the violation, if any.
func (m *budgetMesh) run() string {
	calm := []int{6, 6, 100}[m.rnd.IntN(3)] // tokens return only under a leader that lasts
	for m.now = 0; m.now < 50*time.Minute && m.broken == ""; m.now += tick {
		if m.rnd.IntN(calm) == 0 {
			m.trouble()
		}
		m.elect()
		for _, a := range m.actors {
			m.live(a)
		}
	}
	allowed := state.MaxActionsPerWindow(len(m.state.Hosts()))
	for i := allowed; i < len(m.acts); i++ {
		if m.acts[i]-m.acts[i-allowed] < state.BudgetWindow {
			return fmt.Sprintf("%d actions between %s and %s, %d are allowed", allowed+1, m.acts[i-allowed], m.acts[i], allowed)
		}
	}
	return m.broken
}

func fleeRule(t testing.TB) []*reflexes.Rule {
	t.Helper()
	c, err := reflexes.NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	r, err := c.Compile(intent.Reflex{
		Name: "flee", When: "disk.read_only", Scope: "disk:/var", Act: []intent.Action{{Op: "drain_self"}}, Cooldown: intent.Second, Limit: "100/10m",
	}, "")
	if err != nil {
		t.Fatal(err)
	}
	return []*reflexes.Rule{r}
}

// A rule fires on every host at once, with partitions, changing leaders and dying agents. No
// window exceeds the action budget (S7), and no host acts during a freeze (S8) or while the
// failure gate (S9) is shut.
func TestActionBudgetAndFreezeHoldUnderFaults(t *testing.T) {
	rule := fleeRule(t)
	acts := 0
	seeds := tiertest.Seeds(t, 1000)
	for _, seed := range seeds {
		m := newBudgetMesh(rule, seed, sound)
		if broken := m.run(); broken != "" {
			t.Fatalf("seed %d: %s", seed, broken)
		}
		acts += len(m.acts)
	}
	t.Logf("%d actions in %d histories", acts, len(seeds))
	if acts < len(seeds) {
		t.Errorf("%d actions in %d histories: nothing was tested", acts, len(seeds))
	}
}

// A token that is returned because its action was refused pays for one other action.
func TestRefusedActionReturnsItsBudgetToken(t *testing.T) {
	rule := fleeRule(t)
	acts := 0
	seeds := tiertest.Seeds(t, 200)
	for _, seed := range seeds {
		m := newBudgetMesh(rule, seed, sound)
		m.denies = true
		if broken := m.run(); broken != "" {
			t.Fatalf("seed %d: %s", seed, broken)
		}
		acts += len(m.acts)
	}
	if acts < len(seeds)/2 {
		t.Errorf("%d actions in all: nothing was tested", acts)
	}
}

func TestSimulationCatchesEachBugSeededIntoTheActionBudget(t *testing.T) {
	tiertest.Slow(t, "searches all seeds for each seeded bug")
	rule := fleeRule(t)
	for _, b := range []bug{unasked, late, hasty, early, earlyGate, costless} {
		caught := false
		for seed := uint64(0); seed < 500 && !caught; seed++ {
			caught = newBudgetMesh(rule, seed, b).run() != ""
		}
		if !caught {
			t.Errorf("%s: not caught", b)
		}
	}
}
