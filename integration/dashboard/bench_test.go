package dashboard

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

func report(b *testing.B, unit string, value, most float64) {
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(value, unit)
	if b.Logf("%.2f %s", value, unit); value > most { // a failed benchmark prints no metrics
		b.Errorf("want at most %g", most)
	}
}

// BenchmarkPageLatency measures how long the dashboard takes to say what has happened: from the kill of a
// copy, and from the moment at which the API has a held version or a lost host.
func BenchmarkPageLatency(b *testing.B) {
	r := newMesh(b, 3)
	h1, page := r.Hosts[0], newBrowser(b)
	apply(h1, app("web", 3, goodScript, ""))
	page.open(startUI(b, at(h1.Socket())).url)
	page.await("#troubles", "Any one host may be lost.")

	syscall.Kill(status(b, h1, "web").Copies[1].Pid, syscall.SIGKILL)
	report(b, "killed-s", page.await("#troubles", "web/1 exited").Seconds(), 2)

	apply(h1, app("web", 3, badScript, ""), "--detach")
	rig.Await(b, func() error { return shows("status", string(status(b, h1, "web").State), []string{"held"}) })
	report(b, "held-s", page.await("#troubles", "is held", "reading shop.conf").Seconds(), 2)

	crashed := time.Now()
	r.Hosts[2].Crash()
	rig.Await(b, func() error {
		var hosts []api.Host
		h1.Get("/v1/hosts", &hosts)
		return shows("hosts", fmt.Sprint(hosts), []string{"failed"})
	})
	report(b, "lost-s", page.await("#troubles", "Host h3 is lost.").Seconds(), 2)
	b.ReportMetric(time.Since(crashed).Seconds(), "lost-since-crash-s")
}

// firstPaint returns the median of the seconds from the navigation to the frame that shows the apps. Each try has a new ui.
func firstPaint(page *browser, socket string) float64 {
	took := make([]float64, 11)
	for i := range took {
		u := startUI(page, at(socket))
		page.open(u.url)
		took[i] = eval[float64](page, `new Promise(function wait(done) {
			requestAnimationFrame(() => document.querySelector('#apps tbody') ? setTimeout(() => done(performance.now() / 1000)) : wait(done));
		})`)
		page.leave()
		u.stop()
	}
	slices.Sort(took)
	return took[len(took)/2]
}

const (
	leakRule = "reflex \"leak\" {\nwhen = \"app.mem_bytes > 2GiB\"\nact = [restart()]\n}"
	// The rule "greet" acts, so the dashboard has an outcome to show.
	hostRules = "reflex \"short\" {\nwhen = \"host.memory.available_ratio < 0.001\"\nact = [emit(\"short\")]\n}\n" +
		"reflex \"greet\" {\nwhen = \"host.name == 'h2'\"\nact = [emit(\"greet\")]\n}\n"
)

// BenchmarkPageOfFiftyHosts measures the first paint and the traffic of the dashboard, and the CPU time that
// it costs its agent, in a mesh of 50 real agents with 200 apps, 10 projects and 12 rules. That agent is also the leader.
func BenchmarkPageOfFiftyHosts(b *testing.B) {
	r := newMesh(b, 50)
	for project := range 10 {
		var apps strings.Builder
		for i := range 20 {
			apps.WriteString(app(fmt.Sprint("app-", 20*project+i), 1+i%2, goodScript, map[int]string{0: leakRule}[i]))
		}
		apply(r.Hosts[0], apps.String(), "--set", fmt.Sprint("project-", project))
	}
	apply(r.Hosts[0], hostRules)
	h, page := r.Leader(), newBrowser(b)
	share := func() float64 {
		const settle, window = 10 * time.Second, time.Minute
		time.Sleep(settle)
		before := rig.CPUTime(b, h.Pid())
		time.Sleep(window)
		return 100 * float64(rig.CPUTime(b, h.Pid())-before) / float64(window)
	}
	page.leave() // starts the browser
	idle := share()
	report(b, "first-paint-s", firstPaint(page, h.Socket()), 1)
	page.open(startUI(b, at(h.Socket())).url)
	first, later := share(), share() // the first minute includes the plans for the loss of each host
	page.await("#troubles", "All 200 apps are well. Any one host may be lost.")
	page.await("#reflexes", "acted on h2")
	page.await("#releases", "release 1 done")
	page.leave()
	closed := share()
	b.ReportMetric(idle, "idle-cpu-%")
	b.ReportMetric(closed-idle, "closed-extra-cpu-%")
	report(b, "first-minute-extra-cpu-%", first-idle, 1)
	report(b, "open-extra-cpu-%", later-idle, 1)
}

// BenchmarkPageFirstPaint looks at ten times the size, with a simulated agent.
func BenchmarkPageFirstPaint(b *testing.B) {
	page := newBrowser(b)
	for _, hosts := range []int{50, 500} {
		agent := newSimulation(b, hosts, 4*hosts)
		agent.addRulesAndProjects()
		report(b, fmt.Sprint(hosts, "-hosts-s"), firstPaint(page, agent.socket), float64(hosts)/50)
	}
}
