package planner

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// rebootSim is a mesh whose hosts obey a maintenance, in steps of one second.
type rebootSim struct {
	*World
	rnd         *rand.Rand
	now         int
	hosts       []*rebootHost
	leader      *rebootHost
	office      int    // when the leader was elected
	since       uint64 // Maintenance.Since at sinceAt
	sinceAt     int
	freeze      Freeze
	neverReturn *rebootHost
	log         []string
}

type rebootHost struct {
	name     string
	votes    bool
	boots    int // the boot id
	reboots  int // by an order
	upAt     int // it is off, or cut off, before this
	downAt   int
	caughtUp int // its Raft server is behind before this
	seen     HostAssignments
	copies   map[CopyKey]*rebootCopy
}

type rebootCopy struct {
	Placement
	readyAt, goneAt int // goneAt 0: it runs
	selected        Selection
}

func newRebootSim(t *testing.T, seed uint64, hosts int) *rebootSim {
	s := &rebootSim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(seed, 1))}
	for i := range hosts {
		s.hosts = append(s.hosts, &rebootHost{name: fmt.Sprint("h", i+1), votes: i < TargetVoters(hosts), copies: map[CopyKey]*rebootCopy{}})
		s.Enrol(s.hosts[i].name)
	}
	s.leader = s.hosts[s.rnd.IntN(TargetVoters(hosts))]
	return s
}

func (s *rebootSim) fatalf(format string, args ...any) {
	s.T.Helper()
	s.T.Fatalf("%s\nat %d: %s", strings.Join(s.log, "\n"), s.now, fmt.Sprintf(format, args...))
}

func (s *rebootSim) up(h *rebootHost) bool { return s.now >= h.upAt }

func (h *rebootHost) boot() string { return fmt.Sprint(h.name, "-", h.boots) }

func (s *rebootSim) voters(match func(*rebootHost) bool) []*rebootHost {
	return slices.DeleteFunc(slices.Clone(s.hosts), func(h *rebootHost) bool { return !h.votes || !match(h) })
}

func (s *rebootSim) hasQuorum() bool {
	return 2*len(s.voters(s.up)) > TargetVoters(len(s.hosts))
}

func (s *rebootSim) elect() {
	if able := s.voters(func(h *rebootHost) bool { return s.up(h) && !s.State.Maintenance().Vacates(h.name) }); len(able) > 0 {
		s.leader, s.office = able[s.rnd.IntN(len(able))], s.now
	}
}

func (s *rebootSim) observe() Observations {
	if m := s.State.Maintenance(); m.Since != s.since {
		s.since, s.sinceAt = m.Since, s.now
	}
	obs := Observations{
		Hosts: map[string]HostObs{}, Voters: map[string]bool{}, Settled: s.now > s.office, Leader: s.leader.name,
		Maintained: seconds(s.now - s.sinceAt), Freeze: s.freeze,
	}
	for _, h := range s.hosts {
		o := HostObs{
			Alive: s.up(h), Reported: true,
			HostFacts: HostFacts{Kernel: h.boot(), SliceIndex: h.seen.Index, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20100, Maintenance: &MaintenanceReport{Behind: s.now < h.caughtUp}},
			Copies:    map[CopyKey]CopyObs{}, WellFor: seconds(s.now - max(h.upAt, s.office)),
		}
		if !o.Alive {
			o.ReportAge, o.DownFor = seconds(s.now-h.downAt), seconds(s.now-h.downAt)
		}
		for key, c := range h.copies {
			seen := CopyObs{CopyFacts: CopyFacts{Version: c.Version, Generation: c.Generation, State: CopyStarting}}
			if c.goneAt > 0 {
				seen.State = CopyStopping
			} else if s.now >= c.readyAt {
				seen.State, seen.Ready, seen.ReadyFor, seen.Selected = CopyRunning, true, seconds(s.now-c.readyAt), c.selected
			}
			o.Copies[key] = seen
		}
		if obs.Hosts[h.name] = o; h.votes {
			obs.Voters[h.name] = s.up(h)
		}
	}
	obs.Leases = simulatedLeases(s.State, obs)
	return obs
}

func (s *rebootSim) tick() {
	s.now++
	if !s.hasQuorum() {
		s.office = s.now + 1
		return
	}
	if !s.up(s.leader) || s.State.Maintenance().Vacates(s.leader.name) && s.rnd.IntN(10) == 0 {
		s.elect()
	}
	obs := s.observe()
	commands := Decide(s.State, obs).Commands
	if set := Maintain(s.State, obs).Set; set != nil {
		s.log = append(s.log, fmt.Sprintf("%4d %+v", s.now, *set))
		s.checkStep(*set)
		s.Must(Command{SetMaintenance: set})
		s.Refuse(RejectConflict, Command{SetMaintenance: set}) // a retry
		commands = nil
	}
	for _, c := range commands {
		s.log = append(s.log, fmt.Sprintf("%4d %s", s.now, describe(c)))
		s.Must(c)
	}
	for _, h := range s.hosts {
		if s.up(h) {
			s.work(h)
		}
	}
}

func (s *rebootSim) checkStep(set SetMaintenance) {
	h := s.hosts[slices.IndexFunc(s.hosts, func(h *rebootHost) bool { return h.name == set.Progress.Host })]
	m := s.State.Maintenance()
	switch {
	case set.Outcome != "":
	case set.Progress.Phase == HostMoving && h == s.leader && len(m.Pending()) > 1:
		s.fatalf("the leader %s is not last", h.name)
	case set.Progress.Phase == HostFinished && (h.reboots != 1 || h.votes && s.now < h.caughtUp):
		s.fatalf("%s is finished after %d reboots; it catches up at %d", h.name, h.reboots, h.caughtUp)
	}
}

// work lets a host follow its assignments. It sometimes keeps the old ones, also after a boot.
func (s *rebootSim) work(h *rebootHost) {
	if s.rnd.IntN(4) > 0 {
		h.seen = s.State.AssignmentsOf(h.name)
	}
	wanted := map[CopyKey]Placement{}
	for _, a := range h.seen.Assignments {
		if p := a.Placement; !p.Stopped && !h.seen.Maintenance.KeepsAppStopped(p.App, h.boot()) {
			wanted[p.Key()] = p
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(h.copies), CompareKeys) {
		switch c := h.copies[key]; {
		case c.goneAt == 0 && wanted[key].Generation != c.Generation:
			c.goneAt = s.now + 1 + s.rnd.IntN(4)
			if key.App == "db" && len(s.running(h, "front")) > 0 {
				s.fatalf("%s stops before front on %s", key, h.name)
			}
		case c.goneAt > 0 && s.now >= c.goneAt:
			delete(h.copies, key)
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(wanted), CompareKeys) {
		if h.copies[key] == nil {
			h.copies[key] = &rebootCopy{Placement: wanted[key], readyAt: s.now + 1 + s.rnd.IntN(8)}
		}
	}
	if h.seen.Maintenance.MustRebootOrUpgradeNow(h.boot(), "") {
		s.reboot(h)
	}
}

func (s *rebootSim) reboot(h *rebootHost) {
	h.boots, h.reboots, h.downAt, h.upAt = h.boots+1, h.reboots+1, s.now, s.now+5+s.rnd.IntN(100)
	if h.caughtUp = h.upAt + s.rnd.IntN(40); h == s.neverReturn {
		h.upAt = 1 << 30
	}
	switch sole := TargetVoters(len(s.hosts)) == 1; {
	case len(h.copies) > 0 || h.reboots > 1:
		s.fatalf("reboot %d of %s finds %d copies", h.reboots, h.name, len(h.copies))
	case !sole && (!s.hasQuorum() || h == s.leader):
		s.fatalf("the reboot of %s costs the quorum or the leader", h.name)
	}
}

func (s *rebootSim) running(h *rebootHost, app string) (list []*rebootCopy) {
	for _, c := range h.copies { // order does not matter
		if c.App == app {
			list = append(list, c)
		}
	}
	return list
}

// ready counts the ready copies of an app by host.
func (s *rebootSim) ready(app string) map[string]int {
	out := map[string]int{}
	for _, h := range s.hosts {
		for _, c := range s.running(h, app) {
			if c.goneAt == 0 && s.now >= c.readyAt {
				out[h.name]++
			}
		}
	}
	return out
}

func (s *rebootSim) run(d time.Duration) {
	for range d / time.Second {
		s.tick()
	}
}

func (s *rebootSim) begin() {
	c := BeginMaintenance{Step: StepReboot, Timeout: 5 * intent.Minute}
	for _, h := range s.hosts {
		c.Hosts = append(c.Hosts, h.name)
	}
	s.Must(Command{BeginMaintenance: &c})
}

// declare starts an app of each kind. The first three have several copies on several hosts.
func (s *rebootSim) declare() {
	data := func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {OnLoss: intent.OnLossEmpty}} }
	s.Put(
		NewApp("web", 2+s.rnd.IntN(5)),
		NewApp("numbered", 2, func(a *intent.App) { a.Run.Env = map[string]string{"N": "${copy.n}"} }),
		NewApp("db", 2, data),
		NewApp("front", 1, func(a *intent.App) { a.Count, a.PerHost, a.After = nil, true, []string{"db"} }),
		NewApp("single", 1, func(a *intent.App) { a.Count, a.Singleton = nil, true }),
	)
	s.run(time.Minute)
}

// disturb changes the leader, or cuts another host off for a while.
func (s *rebootSim) disturb() {
	m, h := s.State.Maintenance(), s.hosts[s.rnd.IntN(len(s.hosts))]
	switch event := s.rnd.IntN(60); {
	case event == 0:
		s.elect()
	case event == 1 && m.Phase != HostOrdered && h.name != m.Host && len(s.hosts) > 2 &&
		!slices.ContainsFunc(s.hosts, func(h *rebootHost) bool { return !s.up(h) }):
		s.log = append(s.log, fmt.Sprintf("%4d %s is cut off", s.now, h.name))
		h.downAt, h.upAt = s.now, s.now+1+s.rnd.IntN(4) // less than the grace, so no copy is replaced
	}
}

func TestRollingRebootsUnderRandomFaults(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 42) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := newRebootSim(t, seed, 1+int(seed%7))
			s.declare()
			before, db := map[string]map[string]int{}, s.App("db").Homes
			for _, app := range []string{"web", "numbered", "db", "front"} {
				before[app] = s.ready(app)
			}
			for s.begin(); s.State.Maintenance().Active(); s.tick() {
				s.disturb()
				for _, app := range []string{"web", "numbered", "db"} {
					if len(s.hosts) > 1 && len(s.ready(app)) == 0 {
						s.fatalf("%s has no ready copy", app)
					}
				}
			}
			if m := s.State.Maintenance(); m.Outcome != MaintenanceDone || len(m.Done) != len(s.hosts) {
				s.fatalf("%+v", m)
			}
			s.run(time.Minute)
			for app, was := range before {
				if now := s.ready(app); !maps.Equal(now, was) {
					s.fatalf("%s was ready on %v, and is on %v", app, was, now)
				}
			}
			if !slices.EqualFunc(db, s.App("db").Homes, func(a, b Home) bool { return a.Host == b.Host && a.Data == b.Data }) || len(s.ready("single")) != 1 {
				s.fatalf("the data was %+v, and is %+v; the singleton runs on %v", db, s.App("db").Homes, s.ready("single"))
			}
		})
	}
}

func TestRollingRebootReportsWhyItStoppedEarly(t *testing.T) {
	for name, c := range map[string]struct {
		before  func(*rebootSim)
		reboots int
		want    string
	}{
		"a host stays away": {func(s *rebootSim) { s.neverReturn = s.hosts[2] }, 2, "reboot of h3 (2 of 3) failed: after 5m, it has not returned"},
		"a voter is lost": {
			func(s *rebootSim) { s.hosts[2].upAt = 1 << 30 }, 0,
			"reboot of h2 (1 of 3) failed: after 5m, without it only 1 of 3 voters would answer, which is no quorum (ganglion peers)",
		},
		"the other copy is not ready": {
			func(s *rebootSim) { s.hosts[0].copies[CopyKey{App: "db"}].readyAt = 1 << 30 }, 0,
			"reboot of h2 (1 of 3) failed: after 5m, too few other copies of db are well for db/1 to stop",
		},
		"a host is removed": {
			func(s *rebootSim) {
				s.hosts[1].upAt = 1 << 30
				s.Must(Command{RemoveHost: &RemoveHost{Name: "h2", ID: "id-h2"}})
			}, 0, "reboot of h2 (1 of 3) failed: it was removed from the mesh",
		},
		"a freeze": {func(s *rebootSim) { s.freeze.All = true }, 0, "reboot of h2 (1 of 3): the mesh is frozen (ganglion thaw)"},
		"a restore": {
			func(s *rebootSim) {
				s.run(2 * time.Second)
				s.Must(Command{Restore: new(s.State.ToRestoreCommand())})
			}, 0,
			"reboot of h2 (1 of 3) was cancelled: the mesh was restored or recovered",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newRebootSim(t, 1, 3)
			s.leader = s.hosts[0]
			s.declare()
			s.begin()
			c.before(s)
			s.run(20 * time.Minute)
			if got, n := DescribeMaintenance(s.State, s.observe()).String(), s.hosts[0].reboots+s.hosts[1].reboots+s.hosts[2].reboots; got != c.want || n != c.reboots {
				s.fatalf("%d reboots: %s", n, got)
			}
		})
	}
}

func TestDrainedHostStaysDrainedAfterARollingReboot(t *testing.T) {
	s := newRebootSim(t, 1, 4)
	s.Must(Command{SetDrain: &SetDrain{Host: "h4", Drain: DrainDraining}})
	s.declare()
	s.begin()
	s.run(20 * time.Minute)
	for _, h := range s.State.Hosts() {
		if m := s.State.Maintenance(); m.Outcome != MaintenanceDone || (h.Drain == DrainDrained) != (h.Name == "h4") || h.Drain == DrainDraining {
			s.fatalf("%+v after %+v", h, m)
		}
	}
}
