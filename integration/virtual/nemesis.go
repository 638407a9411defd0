package virtual

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Nemesis injects random faults, from a seed, while it changes the intents of a mesh. It then
// ends all faults and requires the mesh to converge.
type Nemesis struct {
	m      *Mesh
	rng    *rand.Rand
	counts map[string]int    // the last requested count of each app; 0: deleted
	zones  map[string]string // the zone that each app was last asked to run in; empty: any
	drains map[string]bool   // hosts that may be drained
	// Done counts the completed operations by kind.
	Done map[string]int
}

// maxApps bounds how many apps a Nemesis has at once.
const maxApps = 4

// NewNemesis makes a Nemesis for a mesh that has been formed.
func NewNemesis(m *Mesh, seed uint64) *Nemesis {
	return &Nemesis{
		m: m, rng: rand.New(rand.NewPCG(seed, 99)),
		counts: map[string]int{}, zones: map[string]string{}, drains: map[string]bool{}, Done: map[string]int{},
	}
}

// Rage injects a fault or makes a change every few seconds, for d. The first fault is always
// the loss of the leader.
func (n *Nemesis) Rage(d time.Duration) {
	n.m.t.Helper()
	for range 2 {
		n.apply()
	}
	n.calm()

	n.Done = map[string]int{}
	until := time.Now().Add(d)

	leader := n.m.Leader()
	n.do([]string{"kill", "stop", "crash", "isolate"}[n.rng.IntN(4)], leader)
	for time.Now().Before(until) {
		Sleep(time.Duration(1+n.rng.IntN(9)) * time.Second)
		acts := []string{
			"kill", "stop", "crash", "start", "start", "start", "isolate", "halve", "cutlink", "heal", "heal",
			"apply", "apply", "apply", "delete", "elsewhere", "lie", "lie", "drain", "undrain", "exit", "exit",
		}
		n.do(acts[n.rng.IntN(len(acts))], n.m.Hosts[n.rng.IntN(len(n.m.Hosts))])
	}

	for n.m.Net.Stopped() == 0 { // no fault has blocked a message yet
		n.do("isolate", leader)
		Sleep(5 * time.Second)
	}
	for n.m.Lied() == 0 { // no host has received stale assignments yet
		n.m.Heal()
		n.startOne()
		n.do("lie", leader)
		n.do("apply", leader)
		Sleep(5 * time.Second)
	}
	for n.changes() == 0 { // the faults have prevented every change so far
		n.m.Heal()
		n.startOne()
		n.do("apply", leader)
	}
}

// changes counts the changes that the mesh has accepted.
func (n *Nemesis) changes() int {
	return n.Done["apply"] + n.Done["delete"] + n.Done["elsewhere"] + n.Done["drain"] + n.Done["undrain"]
}

// do applies one operation to a host, if the host's state allows it.
func (n *Nemesis) do(act string, h *Host) {
	m := n.m
	done := true
	switch act {
	case "kill":
		if done = h.Up(); done {
			h.Kill()
		}
	case "stop":
		if done = h.Up(); done {
			h.Stop()
		}
	case "crash":
		if done = h.On(); done {
			h.Crash()
		}
	case "start":
		done = n.startOne()
	case "isolate":
		m.Isolate(h)
	case "halve":
		m.Isolate(h, m.Hosts[n.rng.IntN(len(m.Hosts))])
	case "cutlink":
		other := m.Hosts[n.rng.IntN(len(m.Hosts))]
		m.CutLinks(func(from, to string) bool { return from == h.Name && to == other.Name })
	case "heal":
		m.Heal()
	case "apply":
		done = n.apply()
	case "delete":
		done = n.delete()
	case "elsewhere":
		done = n.elsewhere(n.names()...)
	case "lie":
		m.Lie(3)
	case "drain", "undrain":
		done = n.drain(h, act == "undrain")
	case "exit":
		done = n.exit(h)
	}
	if done {
		n.Done[act]++
		m.log.note(act, "to", h.Name)
	}
}

func (n *Nemesis) startOne() bool {
	for _, i := range n.rng.Perm(len(n.m.Hosts)) {
		if h := n.m.Hosts[i]; !h.Up() {
			h.Start()
			return true
		}
	}
	return false
}

// exit makes a running copy of a host exit.
func (n *Nemesis) exit(h *Host) bool {
	running := n.m.History().On(h.Name)
	if !h.Up() || len(running) == 0 {
		return false // an exit without an agent would fail the check of agent neutrality
	}
	return h.Kernel().Exit(running[n.rng.IntN(len(running))].Copy, 1)
}

// ask gives a request some seconds, and reports whether it succeeded.
func (n *Nemesis) ask(f func(ctx context.Context) error) bool {
	ctx, cancel := context.WithTimeout(n.m.t.Context(), 6*time.Second)
	defer cancel()
	return n.m.accepted(f(ctx))
}

// apply makes an app or changes the number of its copies.
func (n *Nemesis) apply() bool {
	name := fmt.Sprintf("app%d", n.rng.IntN(maxApps))
	n.counts[name] = 1 + n.rng.IntN(6)
	return n.ask(func(ctx context.Context) error { return n.m.TryApply(ctx, []intent.App{n.app(name)}) })
}

// app returns an app as it was last requested. Some apps are slow to stop.
func (n *Nemesis) app(name string) intent.App {
	a := App(name, n.counts[name])
	if name[len(name)-1]%2 == 0 {
		a = Stubborn(name, n.counts[name], 3*time.Second)
	}
	if zone := n.zones[name]; zone != "" {
		a.Place.Require = []string{"zone == '" + zone + "'"}
	}
	return a
}

// calm runs before any fault, because faults excuse duplicate copies. It deletes an app that
// is slow to stop and declares it again for other hosts, both just after its declaration and
// while it runs. No copy may run twice.
func (n *Nemesis) calm() {
	n.m.t.Helper()
	const name = "app0"
	for range 3 {
		n.counts[name] = 3
		n.m.Apply(n.app(name))
		for range 2 {
			n.moment()
			if !n.elsewhere(name) {
				n.m.t.Errorf("%s could not be moved with nothing broken", name)
			}
			n.m.AwaitReady(60*time.Second, name, 3)
		}
		if err := n.m.Delete(n.m.t.Context(), name); err != nil {
			n.m.t.Errorf("%s could not be deleted with nothing broken: %v", name, err)
		}
		n.m.Await(30*time.Second, "gone", func(ctx context.Context) error { return n.m.Gone(ctx, name) })
	}
	n.counts[name] = 0
}

// elsewhere deletes the first existing app of names, and declares it again for the other zone
// at once or a moment later. This may happen before any host has reported on its assignments.
// Without zones, the app may run on any host.
func (n *Nemesis) elsewhere(names ...string) bool {
	for _, name := range names {
		if n.counts[name] == 0 {
			continue
		}
		if !n.ask(func(ctx context.Context) error { return n.m.Delete(ctx, name) }) {
			return false
		}
		n.zones[name] = map[string]string{"": "a", "a": "b", "b": "a"}[n.zones[name]]
		n.moment()
		return n.ask(func(ctx context.Context) error { return n.m.TryApply(ctx, []intent.App{n.app(name)}) })
	}
	return false
}

// moment sleeps so briefly that the next change usually precedes all host reports on the
// previous one.
func (n *Nemesis) moment() {
	Sleep(time.Duration([]int{0, 1, 2, 3, 4, 6, 20, 40}[n.rng.IntN(8)]) * time.Millisecond)
}

func (n *Nemesis) delete() bool {
	for _, name := range n.names() {
		if n.counts[name] > 0 {
			n.counts[name] = 0
			return n.ask(func(ctx context.Context) error { return n.m.Delete(ctx, name) })
		}
	}
	return false
}

func (n *Nemesis) names() []string {
	var out []string
	for name := range n.counts {
		out = append(out, name)
	}
	slices.Sort(out)
	n.rng.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out
}

func (n *Nemesis) drain(h *Host, undo bool) bool {
	if !undo && len(n.drains) > 1 {
		return false // leave room for all copies
	}
	n.drains[h.Name] = true
	ok := n.ask(func(ctx context.Context) error { return n.m.Drain(ctx, h.Name, undo) })
	if ok && undo {
		delete(n.drains, h.Name)
	}
	return ok
}

// Fix ends all faults, repeats the requests whose outcome is unknown, and waits until all
// hosts are members and the running copies match the intents. It returns how long that took.
func (n *Nemesis) Fix(within time.Duration) time.Duration {
	m := n.m
	m.t.Helper()
	m.log.note("fix")
	m.Heal()
	for _, h := range m.Hosts {
		if !h.Up() {
			h.Start()
		}
	}

	begun := time.Now()
	m.AwaitMembers(within, len(m.Hosts))
	m.must("settle", n.settle(m.t.Context()))
	settled := time.Since(begun)

	return settled + m.Await(within-settled, "all is as it should be", func(ctx context.Context) error {
		if err := m.members(ctx, len(m.Hosts)); err != nil {
			return err
		}
		about, err := m.About(ctx)
		if err == nil && len(about.Voters) != targetVoters(len(m.Hosts)) {
			err = fmt.Errorf("voters %v", about.Voters)
		}
		for name, count := range n.counts {
			switch {
			case err != nil:
			case count == 0:
				err = m.Gone(ctx, name)
			default:
				err = m.Ready(ctx, name, count)
			}
		}
		return err
	})
}

// settle sends the last requests once more, because a fault may have hidden their outcome.
func (n *Nemesis) settle(ctx context.Context) error {
	for host := range n.drains {
		if err := n.m.Drain(ctx, host, true); err != nil {
			return fmt.Errorf("undrain %s: %w", host, err)
		}
		delete(n.drains, host)
	}
	for name, count := range n.counts {
		if count == 0 {
			if err := n.m.Delete(ctx, name); err != nil && api.CodeOf(err) != api.CodeNotFound {
				return fmt.Errorf("delete %s: %w", name, err)
			}
			continue
		}
		if err := n.m.TryApply(ctx, []intent.App{n.app(name)}); err != nil {
			return fmt.Errorf("apply %s: %w", name, err)
		}
	}
	return nil
}

// Bit returns an error if the faults were too weak for the run to prove anything: there were
// too few, no message was blocked, no leader was lost or no copy was restarted.
func (n *Nemesis) Bit() error {
	var errs []error
	faults := 0
	for _, act := range []string{"kill", "stop", "crash", "isolate", "halve", "cutlink", "exit"} {
		faults += n.Done[act]
	}

	if faults < 4 {
		errs = append(errs, fmt.Errorf("only %d faults", faults))
	}
	if n.changes() == 0 {
		errs = append(errs, errors.New("no change was accepted meanwhile"))
	}
	if n.m.Net.Stopped() == 0 {
		errs = append(errs, errors.New("nothing was held up"))
	}
	if n.m.Lied() == 0 {
		errs = append(errs, errors.New("no host was told anything older"))
	}
	if n.m.Elections() < 2 {
		errs = append(errs, errors.New("no leader was replaced"))
	}

	begun := map[string]int{}
	for _, s := range n.m.History().Spans {
		begun[s.Copy.String()]++
	}
	again := 0
	for _, k := range begun {
		again += k - 1
	}
	if again == 0 {
		errs = append(errs, errors.New("no copy began again"))
	}

	return errors.Join(errs...)
}
