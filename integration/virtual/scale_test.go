package virtual

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var scaleHosts = flag.Int("scale", 0, "run TestLargeMeshSurvivesJoinStormRolloutAndRackLoss with so many hosts and with a tenth of them, and print the growth")

const (
	copiesPerHost = 10
	racks         = 10
	stormTime     = 10 * time.Second // within which all hosts ask to join
)

// phase is the result of one step of the scale test.
type phase struct {
	name      string
	took, cpu time.Duration // virtual time, and CPU time of all agents
}

// A mesh of whole agents goes through a join storm, a rolling update, and the loss of a rack and
// of its leader. make scale runs it with 100 and 1,000 hosts.
func TestLargeMeshSurvivesJoinStormRolloutAndRackLoss(t *testing.T) {
	tiertest.Slow(t, "takes seconds of CPU time for one history")
	if *scaleHosts == 0 {
		runScale(t, 20)
		return
	}
	small, large := *scaleHosts/10, *scaleHosts
	before, after := runScale(t, small), runScale(t, large)
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintf(w, "virtual time\t%d hosts\t%d hosts\tgrowth\tCPU a host, %d\t%d\tgrowth\n", small, large, small, large)
	for i, b := range before[:min(len(before), len(after))] {
		a := after[i]
		bCPU, aCPU := b.cpu/time.Duration(small), a.cpu/time.Duration(large)
		fmt.Fprintf(w, "%s\t%.1f s\t%.1f s\t%.1f ×\t%.1f ms\t%.1f ms\t%.1f ×\n", a.name, b.took.Seconds(), a.took.Seconds(),
			a.took.Seconds()/b.took.Seconds(), 1e3*bCPU.Seconds(), 1e3*aCPU.Seconds(), aCPU.Seconds()/bCPU.Seconds())
	}
}

func runScale(t *testing.T, hosts int) (phases []phase) {
	Run(t, Config{Hosts: hosts, Seed: 1, Surge: hosts}, func(t *testing.T, m *Mesh) {
		s := &scaleRun{t: t, m: m}
		for _, step := range []struct {
			name string
			run  func()
		}{
			{"join storm", s.joinStorm},
			{"gossip of the joins ends", func() { Sleep(max(time.Duration(hosts)*400*time.Millisecond, 10*time.Second)) }},
			{"ten copies a host start", func() { s.deploy("1") }},
			{"a minute without a change", s.steady},
			{"rolling update, a tenth at a time", func() { s.deploy("2") }},
			{"loss of a tenth of the hosts", s.loseRack},
			{"loss of the leader", s.loseLeader},
		} {
			begun, cpu := time.Now(), processCPU()
			step.run()
			p := phase{step.name, time.Since(begun), processCPU() - cpu}
			t.Logf("%d hosts: %s: %s, %s of CPU", hosts, p.name, p.took, p.cpu)
			phases = append(phases, p)
		}
	})
	return phases
}

func processCPU() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for a wrong argument
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

type scaleRun struct {
	t *testing.T
	m *Mesh
}

// await polls seldom, because an answer about the whole mesh costs more than the mesh itself.
func (s *scaleRun) await(within time.Duration, what string, cond func(context.Context) error) {
	s.t.Helper()
	s.m.Await(within, what, func(ctx context.Context) error {
		err := cond(ctx)
		if err != nil {
			Sleep(time.Second - pollEvery)
		}
		return err
	})
}

func (s *scaleRun) get(ctx context.Context, path string, out any) error {
	return s.m.Up()[0].Get(ctx, path, nil, out)
}

// joinStorm ends when every host sees every other, and all report to the leader.
func (s *scaleRun) joinStorm() {
	m := s.m
	m.Found()

	var joins sync.WaitGroup
	for _, h := range m.Hosts[1:] {
		h.Start()
		joins.Go(func() {
			if err := h.Post(s.t.Context(), "/v1/join", nil, api.JoinRequest{Seeds: []string{m.Hosts[0].Addr}, Token: m.token}, nil); err != nil {
				s.t.Errorf("join %s: %v", h.Name, err)
			}
		})
		Sleep(stormTime / time.Duration(len(m.Hosts)))
	}
	joins.Wait()

	left := m.Hosts
	s.await(5*time.Minute, "all hosts see each other", func(ctx context.Context) error {
		for ; len(left) > 0; left = left[1:] {
			var hosts []struct{ Status string }
			if err := left[0].Get(ctx, "/v1/local/hosts", nil, &hosts); err != nil || len(hosts) != len(m.Hosts) {
				return fmt.Errorf("%s sees %d: %w", left[0].Name, len(hosts), err)
			}
		}
		return s.allReport(ctx)
	})

	m.AwaitVoters(time.Minute, targetVoters(len(m.Hosts)))
}

// allReport returns an error unless the leader hears from exactly the hosts that are up.
func (s *scaleRun) allReport(ctx context.Context) error {
	var hosts []api.Host
	if err := s.get(ctx, "/v1/hosts", &hosts); err != nil {
		return err
	}
	hosts = slices.DeleteFunc(hosts, func(h api.Host) bool { return h.Status != "alive" || h.Note != "" })
	if up := len(s.m.Up()); len(hosts) != up {
		return fmt.Errorf("%d of %d hosts are alive and report", len(hosts), up)
	}
	return nil
}

// apps returns ten copies a host. One in a hundred has a port, and so is in the names table of
// every host.
func (s *scaleRun) apps(version string) []intent.App {
	all := copiesPerHost * len(s.m.Hosts)
	apps := []intent.App{App("web", all/100), App("work", all-all/100)}
	apps[0].Ports = map[string]intent.Port{"http": {}}
	for i := range apps {
		apps[i].Run.Env = map[string]string{"VERSION": version}
		apps[i].Update.Parallel = max(apps[i].Copies()/10, 1)
	}
	return apps
}

func (s *scaleRun) deploy(version string) {
	s.m.Apply(s.apps(version)...)
	s.await(10*time.Minute, "version "+version, s.allReady)
}

// allReady returns an error unless all copies are ready in their app's version, and the kernels run
// as many.
func (s *scaleRun) allReady(ctx context.Context) error {
	running := 0
	for _, span := range s.m.History().Spans {
		if !span.Ended() {
			running++
		}
	}
	if want := copiesPerHost * len(s.m.Hosts); running != want {
		return fmt.Errorf("%d copies run, want %d", running, want)
	}
	for _, a := range s.apps("") {
		st, err := s.m.Status(ctx, a.Name)
		if err != nil {
			return err
		}
		old := slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Version != st.Version })
		if st.Ready != a.Copies() || len(st.Copies) != a.Copies() || old {
			return fmt.Errorf("%s: %d of %d ready, old ones: %t", a.Name, st.Ready, len(st.Copies), old)
		}
	}
	return nil
}

func (s *scaleRun) steady() {
	before := s.m.History()
	Sleep(time.Minute)
	if after := s.m.History(); len(after.Spans) != len(before.Spans) || len(after.Reigns) != len(before.Reigns) {
		s.t.Errorf("without a change, %d copies started and %d leaders were elected", len(after.Spans)-len(before.Spans), len(after.Reigns)-len(before.Reigns))
	}
}

// loseRack ends when the copies of the lost hosts are ready on others.
func (s *scaleRun) loseRack() {
	voters := s.m.AwaitVoters(time.Minute, targetVoters(len(s.m.Hosts)))
	for i, h := range s.m.Hosts {
		if i%racks == racks-1 && !slices.Contains(voters, h.Name) {
			h.Crash()
		}
	}
	s.await(2*time.Minute, "copies of the rack run elsewhere", s.allReady)
}

// loseLeader ends when all hosts report to a new leader, and the copies of the old one are ready
// on other hosts.
func (s *scaleRun) loseLeader() {
	s.m.Leader().Crash()
	s.await(2*time.Minute, "a new leader has the whole mesh", func(ctx context.Context) error {
		if err := s.allReady(ctx); err != nil {
			return err
		}
		return s.allReport(ctx)
	})
}
