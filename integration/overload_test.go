package integration

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var (
	overloadHosts = flag.Int("overload", 12, "the hosts of TestMeshKeepsCopiesRunningUnderCPUStarvationAndRecovers")
	overloadFor   = flag.Duration("overload-for", 30*time.Second, "how long TestMeshKeepsCopiesRunningUnderCPUStarvationAndRecovers starves them")
)

// A mesh gets half the CPU time that it uses when idle, and is then asked for ten copies a host.
// Its copies keep running, a killed one is restarted, and the agents slow down. Once the load is
// gone, the new copies start, and the mesh is whole within a minute after that.
func TestMeshKeepsCopiesRunningUnderCPUStarvationAndRecovers(t *testing.T) {
	tiertest.Timed(t)
	hosts := *overloadHosts
	r, w := rig.New(t, hosts), newWitness(t)
	formUnderLoad(t, r)
	first := r.Hosts[0]
	rig.Await(t, func() error { return hasVoters(first, 5) })
	first.Must("apply", "--detach", first.File("old.hcl", w.app("old", hosts)))
	before, _ := awaitReady(t, first, "old", hosts)

	limit := r.LimitCPU()
	wanted := coresUsed(t, r, 5*time.Second+time.Duration(hosts)*100*time.Millisecond)
	first.Must("apply", "--detach", first.File("new.hcl", w.app("new", 10*hosts)))
	limit.Set(wanted / 2)
	killed := before.Copies[0]
	if err := syscall.Kill(killed.Pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	early, late := coresUsed(t, r, *overloadFor/2), coresUsed(t, r, *overloadFor/2)
	home := r.Hosts[slices.IndexFunc(r.Hosts, func(h *rig.Host) bool { return h.Name == killed.Host })]
	waittest.Within(t, 2*time.Minute, "the killed copy runs", func() error { // a new process competes with the higher priority of all agents
		if pause(time.Second); !runsCopy(home, "old") {
			return fmt.Errorf("%s was killed, and does not run again while the mesh is starved", killed.ID)
		}
		return nil
	})
	slowed, terms := 0, electionsWon(r.Hosts)
	for _, h := range r.Hosts {
		if strings.Contains(h.Log(), "lacks CPU time") {
			slowed++
		}
	}
	limit.Set(0)

	// On one machine, the starts of a large mesh are an overload of their own.
	started := waittest.Within(t, time.Minute+time.Duration(hosts)*time.Second/2, "all copies start", func() error {
		pause(time.Second)
		return copiesRun(r, 10*hosts)
	})
	took := waittest.Within(t, time.Minute, "the mesh is whole", func() error {
		pause(time.Second)
		return meshIsWhole(first, hosts)
	})
	t.Logf("%d hosts used %.1f %% of a core when idle, and %.1f %% then %.1f %% in %s of the limit; %d slowed down; %d terms; "+
		"all copies started %s after the limit, and the mesh was whole %s later",
		hosts, 100*wanted, 100*early, 100*late, *overloadFor, slowed, terms, started.Round(time.Second), took.Round(time.Second))
	if slowed < hosts/2 {
		t.Errorf("only %d of %d agents slowed down", slowed, hosts)
	}
	after, _ := awaitReady(t, first, "old", hosts)
	for i, c := range before.Copies[1:] {
		if now := after.Copies[i+1]; now.Pid != c.Pid {
			t.Errorf("%s was pid %d on %s, and is pid %d on %s", c.ID, c.Pid, c.Host, now.Pid, now.Host)
		}
	}
	w.check(t)
}

// formUnderLoad is rig.Start for a mesh whose joins alone can overload the machine and cause an election.
func formUnderLoad(t *testing.T, r *rig.Rig) {
	for _, h := range r.Hosts {
		h.StartAgent()
	}
	first := r.Hosts[0]
	first.Must("init", "--name", "test")
	token := r.Token()
	for _, h := range r.Hosts[1:] {
		rig.Await(t, func() error { return first.Get("/v1/sets", new(any)) }) // needs a leader
		h.Must("join", first.Addr, "--token", token)
	}
	r.AwaitHosts(len(r.Hosts))
}

// coresUsed measures the agents of a rig for a time.
func coresUsed(t *testing.T, r *rig.Rig, d time.Duration) float64 {
	total := func() (sum time.Duration) {
		for _, h := range r.Hosts {
			sum += rig.CPUTime(t, h.Pid())
		}
		return sum
	}
	before, begun := total(), time.Now()
	pause(d)
	return float64(total()-before) / float64(time.Since(begun))
}

// runsCopy asks the kernel, because a starved agent answers late.
func runsCopy(h *rig.Host, app string) bool {
	return slices.ContainsFunc(h.Pids(), func(pid int) bool {
		env, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
		return strings.Contains(string(env), "GANGLION_APP="+app+"\x00")
	})
}

func copiesRun(r *rig.Rig, want int) error {
	started := 0
	for _, h := range r.Hosts {
		started += strings.Count(h.Log(), `msg="new/`)
	}
	if started < want {
		return fmt.Errorf("%d of %d new copies have started", started, want)
	}
	return nil
}

// meshIsWhole returns an error unless all hosts report without a note, and all new copies are ready.
func meshIsWhole(h *rig.Host, hosts int) error {
	var all []api.Host
	if err := h.Get("/v1/hosts", &all); err != nil {
		return err
	}
	if i := slices.IndexFunc(all, func(h api.Host) bool { return h.Status != "alive" || h.Note != "" }); i >= 0 {
		return fmt.Errorf("host %s is %s: %s", all[i].Name, all[i].Status, all[i].Note)
	}
	st, err := status(h, "new")
	if err == nil && st.Ready != 10*hosts {
		err = fmt.Errorf("%d of %d new copies are ready", st.Ready, 10*hosts)
	}
	return err
}
