package integration

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/eventlog"
)

var (
	costRows     = flag.String("cost-rows", "", "an expression that chooses the rows of BenchmarkCostOfCommands by name")
	costApps     = flag.Int("cost-apps", 2000, "the apps without copies in the old mesh of BenchmarkCostOfCommands")
	costEventsMB = flag.Int("cost-events-mb", eventlog.DefaultMaxBytes>>20, "the MiB of events that each host of that mesh has recorded")
	costNoisy    = flag.Int("cost-noisy", 40, "the noisy copies in that mesh")
	costOutputMB = flag.Int("cost-output-mb", 8, "the MB that each noisy copy has written")
	costReleases = flag.Int("cost-releases", 100, "the releases of a project in that mesh")
	costRequests = flag.Int("cost-requests", 10000, "the requests that the ingress of that mesh has answered")
	costFiles    = flag.Int("cost-files", 5000, "the files that cp copies and that a package has, in both meshes")
)

// BenchmarkCostOfCommands runs each row of costOperations on a new small mesh and on an old large one, and prints a table.
// Then it measures stalled readers of logs, and updates.
func BenchmarkCostOfCommands(b *testing.B) {
	rows, err := regexp.Compile(*costRows)
	if err != nil {
		b.Fatalf("-cost-rows: %v", err)
	}
	operations := slices.DeleteFunc(costOperations(), func(op operation) bool { return !rows.MatchString(op.name()) })
	young := startCostMesh(b, meshSize{noisy: 2, outputBytes: 100e3, releases: 3, requests: 20})

	if stalled := rows.MatchString("stalled readers"); stalled || len(operations) > 0 {
		old := startCostMesh(b, meshSize{
			apps: *costApps, eventBytes: *costEventsMB << 20, noisy: *costNoisy, outputBytes: *costOutputMB * 1e6,
			releases: *costReleases, requests: *costRequests,
		})
		compareMeshes(operations, young, old)
		if stalled {
			old.measureStalledReaders()
		}
	}
	if rows.MatchString("updates") {
		young.measureUpdates()
	}
	b.ReportMetric(0, "ns/op")
}

// comparison is one line of the table.
type comparison struct {
	op         operation
	way        string
	young, old cost
	floor      cost // in the old mesh; zero if the operation has none
}

const costColumns = "%-44s %-7s %8s %8s %9s   %8s %8s %9s   %7s   %s\n"

func (c comparison) print() {
	floor := ""
	if c.floor.cpu > 0 {
		floor = fmt.Sprintf("%s, %s; old/floor %.1f, %.1f", millis(c.floor.cpu), millis(c.floor.wall),
			ratioOf(c.old.cpu, c.floor.cpu), ratioOf(c.old.wall, c.floor.wall))
	}
	fmt.Printf(costColumns, c.op.name(), c.way,
		millis(c.young.cpu), millis(c.young.wall), fmt.Sprint(c.young.answerBytes),
		millis(c.old.cpu), millis(c.old.wall), fmt.Sprint(c.old.answerBytes),
		fmt.Sprintf("%.1f", ratioOf(c.old.cpu, c.young.cpu)), floor)
}

// excess is the growth of the CPU time beyond the growth of the answer. Only the answer of a read may grow.
func (c comparison) excess() float64 {
	if c.op.writes {
		return ratioOf(c.old.cpu, c.young.cpu)
	}
	return ratioOf(c.old.cpu, c.young.cpu) / max(1, ratioOf(c.old.answerBytes+1, c.young.answerBytes+1))
}

func ratioOf[N ~int64](a, b N) float64 { return float64(a) / float64(b) }

func millis(d time.Duration) string { return fmt.Sprintf("%.1f", d.Seconds()*1e3) }

// compareMeshes prints each line as soon as it is measured, and at the end the worst ones again.
func compareMeshes(operations []operation, young, old *costMesh) {
	fmt.Printf(costColumns, "times in ms, answers in bytes", "by", "new: CPU", "wall", "answer", "old: CPU", "wall", "answer", "old/new", "floor: CPU, wall")
	var all []comparison
	for _, op := range operations {
		var floor cost
		if op.floor != "" {
			floor = old.measure(op, old.runFloor)
		}
		for _, way := range op.ways() {
			c := comparison{op: op, way: way.name, floor: floor}
			c.young = young.measure(op, func(op operation) (cost, error) { return way.run(young, op) })
			c.old = old.measure(op, func(op operation) (cost, error) { return way.run(old, op) })
			if c.young.cpu > 0 && c.old.cpu > 0 { // a run that fails has no cost
				c.print()
				all = append(all, c)
			}
		}
	}

	fmt.Println("\nThe CPU time that has grown most beyond its answer:")
	slices.SortFunc(all, func(a, b comparison) int { return cmp.Compare(b.excess(), a.excess()) })
	for _, c := range all[:min(len(all), 15)] {
		c.print()
	}
	fmt.Println()
}

// measureStalledReaders prints how the agents grow for readers of logs that stop after the first byte, as pagers do.
func (m *costMesh) measureStalledReaders() {
	m.host.StopAgent() // the readers would reuse the garbage of earlier rows
	m.host.StartAgent()
	m.AwaitHosts(len(m.Rig.Hosts))
	awaitReady(m.b, m.host, "noisy", m.size.noisy)
	anonymousMB := func() (asked, others float64) {
		m.awaitIdle()
		for _, h := range m.Rig.Hosts[1:] {
			others += resident(m.b, h.Pid(), "RssAnon")
		}
		return resident(m.b, m.host.Pid(), "RssAnon"), others
	}

	asked, others := anonymousMB()
	for readers := 1; readers <= 3; readers++ {
		cmd := m.command(m.host.Binary, "logs", "noisy")
		out := must(cmd.StdoutPipe())
		m.check(cmd.Start())
		defer func() { cmd.Process.Kill(); cmd.Wait() }()
		_, err := io.ReadFull(out, make([]byte, 1))
		m.check(err)

		askedNow, othersNow := anonymousMB()
		fmt.Printf("stalled readers of %d copies: %d; the agent that they ask has grown from %.0f to %.0f MB, the two others from %.0f to %.0f MB\n",
			m.size.noisy, readers, asked, askedNow, others, othersNow)
	}
}

// measureUpdates prints the wall time of updates with the default settings. They mostly wait, so they run side by side.
func (m *costMesh) measureUpdates() {
	var updates sync.WaitGroup
	for _, copies := range []int{3, 12} {
		name := fmt.Sprint("rolling", copies)
		first := m.host.File(name+"-1.hcl", sleepers(name, copies))
		second := m.host.File(name+"-2.hcl", strings.Replace(sleepers(name, copies), "100000", "100001", 1))
		updates.Go(func() {
			_, err := runProcess(m.command(m.host.Binary, "apply", first), 0)
			begun := time.Now()
			if err == nil {
				_, err = runProcess(m.command(m.host.Binary, "apply", second), 0)
			}
			if err != nil {
				m.b.Errorf("update of %d copies: %v", copies, err)
				return
			}
			fmt.Printf("update of %d copies: %.1f s\n", copies, time.Since(begun).Seconds())
		})
	}
	updates.Wait()
}

func TestEachCommandIsInTheBenchmarkOrHasAReason(t *testing.T) {
	reference, err := os.ReadFile("../docs/commands.md") // generated from the program
	if err != nil {
		t.Fatal(err)
	}
	var commands []string
	for _, found := range regexp.MustCompile("(?m)^- \\*\\*`([a-z]+(?: [a-z]+)?)").FindAllSubmatch(reference, -1) {
		commands = append(commands, string(found[1]))
	}

	reasons := map[string]string{}
	for reason, list := range unmeasuredCommands {
		for _, command := range list {
			reasons[command] = reason
			if !slices.Contains(commands, command) {
				t.Errorf("unmeasuredCommands has %q, which is no command", command)
			}
		}
	}
	measured := map[string]bool{}
	for _, op := range costOperations() {
		words := strings.Fields(op.command)
		for n := min(len(words), 2); n > 0; n-- { // "mesh set" is no row of "mesh"
			if command := strings.Join(words[:n], " "); slices.Contains(commands, command) {
				measured[command] = true
				break
			}
		}
	}

	for _, command := range commands {
		switch reason := reasons[command]; {
		case !measured[command] && reason == "":
			t.Errorf("the command %q is not measured; add a row to costOperations, or a reason to unmeasuredCommands", command)
		case measured[command] && reason != "":
			t.Errorf("the command %q has a row; remove it from unmeasuredCommands", command)
		}
	}
}
