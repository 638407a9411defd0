package integration

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var crowdSizes = flag.String("crowds", "500,1000,5000", "the sizes of the meshes of BenchmarkCrowd")

// BenchmarkCrowd prints what real agents cost in real time in a mesh of thousands: five voters and
// four other agents, among light hosts with two copies each. CPU is a share of one core.
func BenchmarkCrowd(b *testing.B) {
	if flag.Lookup("test.bench").Value.String() == "." {
		b.Skip("takes half an hour: make scale runs it")
	}
	for size := range strings.SplitSeq(*crowdSizes, ",") {
		b.Run(size, func(b *testing.B) {
			for b.Loop() {
				measureCrowd(b, must(strconv.Atoi(size)))
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

// Of the real agents, the first seven may vote, the next is measured, and the last is asked.
const (
	mayVote    = 7
	realAgents = mayVote + 2
)

// crowdRun is one mesh of BenchmarkCrowd.
type crowdRun struct {
	b     *testing.B
	rig   *rig.Rig
	light int
	plain *rig.Host // an agent without a vote
	table *tabwriter.Writer
}

// startCrowdRun starts the real agents of a mesh that is to have size hosts.
func startCrowdRun(b *testing.B, size int, binary string) *crowdRun {
	r := rig.New(b, realAgents+1)
	for _, h := range r.Hosts {
		h.Binary = binary
	}
	other := r.Hosts[realAgents]
	r.Hosts = r.Hosts[:realAgents]
	for _, h := range r.Hosts[mayVote:] {
		h.Flags = []string{"--voter", "never"}
	}
	r.Start()
	r.Hosts = append(r.Hosts, other)
	rig.Await(b, func() error { return hasVoters(r.Hosts[0], 5) })
	return &crowdRun{b: b, rig: r, light: size - realAgents, plain: r.Hosts[mayVote], table: tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)}
}

// joinLightHosts starts the light hosts, and waits for their reports.
func (s *crowdRun) joinLightHosts() {
	other := s.rig.Hosts[realAgents]
	args := []string{"-n", "-20", must(os.Executable()), other.Addr, strconv.Itoa(s.light), s.rig.Token()}
	for _, h := range s.rig.Hosts[:realAgents] {
		args = append(args, h.Addr)
	}
	other.Start([]string{"GANGLION_TEST_HELPER=crowd"}, "agent.log", "nice", args...) // the priority that agents have
	s.await(func() error { return s.allReport(s.light + realAgents) })
}

// joinGossip is how long memberlist gossips the joins, for each host.
const joinGossip = 400 * time.Millisecond

func measureCrowd(b *testing.B, size int) {
	s := startCrowdRun(b, size, rig.Binary(b))
	defer s.table.Flush()
	fmt.Fprintf(s.table, "%d hosts\ttook\tleader\t\tvoter\t\tagent\t\n", size)

	s.phase("join storm", 0, s.joinLightHosts)
	joined := time.Now()
	s.phase("two copies a host start", 0, func() { s.deploy("1") })
	s.phase("rolling update, a tenth at a time", 0, func() { s.deploy("2") })
	if size <= 1000 { // the wait is too long in a larger mesh
		pause(time.Until(joined.Add(time.Duration(size) * joinGossip)))
	}
	s.phase("a minute without a change", 0, func() { pause(time.Minute) })
	s.rig.Leader().Kill()
	s.phase("loss of the leader", 1, func() { s.await(func() error { return s.allReport(size - 1) }) })
}

// phase prints the cost of step to the leader, to the dearest other voter and to an agent. The
// load must cause no election beyond those expected.
func (s *crowdRun) phase(name string, elections int, step func()) {
	hosts := slices.DeleteFunc(slices.Clone(s.rig.Hosts[:mayVote+1]), func(h *rig.Host) bool { return !h.Running() })
	earlier := electionsWon(s.rig.Hosts[:mayVote])

	before, begun := map[*rig.Host]time.Duration{}, time.Now()
	for _, h := range hosts {
		before[h] = rig.CPUTime(s.b, h.Pid())
	}
	step()
	took := time.Since(begun)

	var cpu, rss [3]float64
	leader := s.rig.Leader()
	if won := electionsWon(s.rig.Hosts[:mayVote]) - earlier; won > elections {
		s.b.Errorf("%s: %d elections, want %d", name, won, elections)
	}
	for _, h := range hosts {
		role := 1
		if h == leader {
			role = 0
		} else if h == s.plain {
			role = 2
		}
		cpu[role] = max(cpu[role], 100*float64(rig.CPUTime(s.b, h.Pid())-before[h])/float64(took))
		rss[role] = max(rss[role], resident(s.b, h.Pid(), "VmRSS"))
	}

	fmt.Fprintf(s.table, "%s\t%.0f s", name, took.Seconds())
	for role := range cpu {
		fmt.Fprintf(s.table, "\t%.2f %%\t%.0f MB", cpu[role], rss[role])
	}
	fmt.Fprintln(s.table)
}

// electionsWon counts the elections that the hosts have logged as won.
func electionsWon(hosts []*rig.Host) (n int) {
	for _, h := range hosts {
		n += strings.Count(h.Log(), "msg=leading")
	}
	return n
}

// await polls seldom, because an answer about the whole mesh adds to the cost of the leader.
func (s *crowdRun) await(cond func() error) {
	s.b.Helper()
	waittest.Within(s.b, 5*time.Minute, "the crowd settles", func() error {
		pause(2 * time.Second)
		return cond()
	})
}

func (s *crowdRun) allReport(want int) error {
	ctx, cancel := context.WithTimeout(s.b.Context(), 10*time.Second)
	defer cancel()
	var hosts []api.Host
	c := s.rig.Hosts[realAgents-1].Client()
	defer c.CloseIdle()
	if err := c.Get(ctx, "/v1/hosts", nil, &hosts); err != nil {
		return err
	}
	hosts = slices.DeleteFunc(hosts, func(h api.Host) bool { return h.Status != "alive" || strings.Contains(h.Note, "does not report") })
	if len(hosts) < want {
		return fmt.Errorf("%d of %d hosts are alive and report", len(hosts), want)
	}
	return nil
}

// deploy waits until all copies run a version. One in a hundred has a port, and so is in the
// names table of every host.
func (s *crowdRun) deploy(version string) {
	all := 2 * (s.light + realAgents)
	counts, text := map[string]int{"web": all / 100, "work": all - all/100}, ""
	for app, n := range counts {
		port := map[string]string{"web": `port "http" {}`}[app]
		text += fmt.Sprintf("app %q {\n count = %d\n run { command = [\"/bin/sleep\", %q] }\n %s\n"+
			" update { parallel = %d }\n place { require = [\"light == 'yes'\"] }\n}\n", app, n, version, port, n/10)
	}
	h := s.rig.Hosts[realAgents-1]
	h.Must("apply", "--detach", h.File("apps.hcl", text))
	s.await(func() error {
		for _, app := range []string{"web", "work"} {
			st, err := status(h, app)
			// A light host cannot refute a suspicion, so gossip calls a few failed for a minute.
			behind := slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool {
				return (c.Version != st.Version || !c.Ready) && c.State != topology.CopyLost
			})
			if err != nil || st.Ready < counts[app]*99/100 || len(st.Copies) != counts[app] || behind {
				return fmt.Errorf("%s: %d of %d ready, some behind: %t: %w", app, st.Ready, len(st.Copies), behind, err)
			}
		}
		return nil
	})
}
