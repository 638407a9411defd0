package dashboard

import (
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// faultyAgent is a simulation that can hang. Each of its apps has an earlier version.
type faultyAgent struct {
	*simulation
	socket string

	gate    sync.Mutex
	hanging string        // requests whose path begins so wait, even if their client has gone
	resumed chan struct{} // closed when hanging changes
}

func newFaultyAgent(t *testing.T, hosts, apps int) *faultyAgent {
	s := newSimulation(t, hosts, apps)
	a := &faultyAgent{simulation: s, socket: s.socket + "-faulty"}
	l, err := net.Listen("unix", a.socket)
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: a}
	go srv.Serve(l)
	t.Cleanup(func() { a.hang(""); srv.Close() })
	return a
}

// hang holds the requests whose path has a prefix, and lets all others go on. An empty prefix holds none.
func (a *faultyAgent) hang(prefix string) {
	a.gate.Lock()
	defer a.gate.Unlock()
	if a.resumed != nil {
		close(a.resumed)
	}
	a.hanging, a.resumed = prefix, make(chan struct{})
}

func (a *faultyAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for hangs := true; hangs; {
		a.gate.Lock()
		resumed := a.resumed
		hangs = a.hanging != "" && strings.HasPrefix(r.URL.Path, a.hanging)
		if a.gate.Unlock(); hangs {
			<-resumed
		}
	}
	if r.URL.Path == "/v1/reflexes/hosts" { // as an agent of release 0.6 does
		w.WriteHeader(http.StatusMethodNotAllowed)
		return
	}
	if strings.HasSuffix(r.URL.Path, "/history") {
		json.NewEncoder(w).Encode([]api.AppVersion{{Version: "0123456789ab", Outcome: "done", Current: true}, {Version: "ba9876543210", Outcome: "done"}})
		return
	}
	a.simulation.ServeHTTP(w, r)
}

func TestDashboardWorksInEightTabsAndWithAnAgentThatHangs(t *testing.T) {
	t.Parallel()
	agent, b := newFaultyAgent(t, 3, 2), newBrowser(t)
	login := startUI(t, at(agent.socket), "--write").url
	url, _, _ := strings.Cut(login, "#")

	// No query of the panels is answered, and yet each tab loads, and follows its output.
	agent.hang("/v1/why")
	b.open(login)
	b.await("#apps", "app-0")
	tabs := []*browser{b}
	for len(tabs) < 8 { // a browser has six connections
		tabs = append(tabs, b.newTab(url))
	}
	for _, tab := range tabs {
		tab.click("#apps", "app-0/0")
		tab.await(".output", "<img src=x")
	}
	if slices.ContainsFunc(tabs, func(tab *browser) bool { return eval[bool](tab, "document.hidden") }) {
		t.Error("a tab is hidden, and so has ended its output")
	}
	b.act("dialog", "Stop")
	b.await("dialog", "The mesh has accepted it.")
	agent.hang("")
	agent.lose(2)
	for _, tab := range tabs {
		tab.await("#troubles", "Host h3 is lost.")
		tab.await("dialog", "No event of this copy is on record.")
	}
	for _, tab := range tabs[1:] {
		tab.closeTab()
	}

	agent.hang("/")
	b.ask("dialog", "Restart")
	b.click("dialog", "Yes")
	b.await("dialog", "Nothing was changed: no answer came in time.")
	agent.hang("")
	b.await("dialog", "!Not live")
	b.leave()
	if got := agent.changes(); !slices.Equal(got, []string{"/v1/apps/app-0/stop?copy=0"}) {
		t.Errorf("the agent got %v", got)
	}
	b.dropFailedRequests()
}

func TestDashboardShowsOnlyWhatItHasRead(t *testing.T) {
	t.Parallel()
	agent, b := newFaultyAgent(t, 12, 12), newBrowser(t)
	agent.rules = []api.Reflex{{Name: "leak"}}
	u := startUI(t, at(agent.socket))
	agent.hang("/")
	b.open(u.url)
	b.await("main", "The agent does not answer.", "Nothing has been read from the agent yet.", "!Hosts", "!Apps 0", "!Nothing has happened")
	b.picture("unread")
	agent.hang("/v1/events")
	b.await("#hosts", "Hosts 12")
	b.await("#story", "The events have not been read yet.")
	b.click("#reflexes", "leak")
	b.await("#reflexes", "The events have not been read yet.", "upgrade it")
	agent.hang("")
	b.await("#story", "Host h12 is suspect")
	b.await("#reflexes", "None in the last hour.")
	b.click("#reflexes", "leak")
	b.await("#reflexes", "!Last actions")

	// The story of an app never has the events of others, not even until its own have arrived.
	eval[bool](b, `new MutationObserver(() => {
		const { textContent } = document.querySelector('#story');
		window.mixed ||= textContent.includes('of app') && textContent.includes('suspect');
	}).observe(document.body, { subtree: true, childList: true, characterData: true }), true`)
	b.click("#apps", "app-3")
	if b.await("#story", "of app app-3", "Nothing has happened"); eval[bool](b, "Boolean(window.mixed)") {
		t.Error("the story of an app has shown all events")
	}

	checkFocusStaysClearOfWhatIf(b)
	run(b, chromedp.SendKeys(chromedp.CSS("#apps input"), "app-11/0"))
	b.await("#apps tbody", "app-11", "!app-0")
	run(b, chromedp.SendKeys(chromedp.CSS("#hosts input"), "app-11/0"))
	b.await("#hosts .hosts", "h10", "!h11")

	checkSuspendedCommandShows(b, u, agent)
	b.leave()
	b.dropFailedRequests()
}

// checkSuspendedCommandShows suspends ganglion ui as ^Z does. It fires the page's timers for silence, to spare their minute.
func checkSuspendedCommandShows(b *browser, u *ui, agent *faultyAgent) {
	eval[bool](b, `window.deadlines = [];
		window.setTimeout = ((real) => (f, ms) => (ms === 60000 && deadlines.push(f), real(f, ms)))(setTimeout), true`)
	agent.lose(2)
	b.await("#troubles", "Host h3 is lost.")

	u.cmd.Process.Signal(syscall.SIGSTOP)
	defer u.cmd.Process.Signal(syscall.SIGCONT)
	eval[bool](b, "deadlines.forEach((f) => f()), true")
	b.await("main", "This page is not live", "may be out of date")
	u.cmd.Process.Signal(syscall.SIGCONT)
	b.await("main", "!This page is not live", "Host h3 is lost.")
}

func checkFocusStaysClearOfWhatIf(b *browser) {
	b.click("#hosts", "h1: What if")
	b.await(".whatif", "What if?", "!Asking")
	eval[bool](b, "document.querySelector('#hosts .name').focus(), scrollTo(0, 0), true")
	for range 60 {
		b.press(kb.Tab)
		covered := eval[string](b, `(() => {
			const e = document.activeElement, { x, y, width, height } = e.getBoundingClientRect();
			return !e.closest('.whatif') && document.elementFromPoint(x + width / 2, y + height / 2)?.closest('.whatif') ? e.innerText : '';
		})()`)
		if covered != "" {
			b.Fatalf("the what-if box covers the focused %q", covered)
		}
	}
	b.click(".whatif", "Bring all back")
}

func TestDashboardDrawsASectionWhoseCodeFirstFailedToLoad(t *testing.T) {
	t.Parallel()
	agent, b := newFaultyAgent(t, 3, 2), newBrowser(t)
	agent.rules = []api.Reflex{{Name: "leak"}}
	b.block("/hosts.js", "/rules.js")
	b.open(startUI(t, at(agent.socket)).url)
	rig.Await(b, func() error {
		return shows("the requests", eval[string](b, "performance.getEntriesByType('resource').map((e) => e.name).join()"), []string{"/hosts.js", "/rules.js"})
	})
	b.await("main", "app-0", "!Hosts 3", "!leak")

	b.block()
	b.await("main", "Hosts 3", "leak")
	b.dropFailedRequests()
}
