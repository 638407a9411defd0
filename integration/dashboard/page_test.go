package dashboard

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestDashboardUpdatesWithoutReload follows one mesh through its troubles, on one page that is never reloaded.
func TestDashboardUpdatesWithoutReload(t *testing.T) {
	t.Parallel()
	r := rig.New(t, 3)
	h1, h2, h3 := r.Hosts[0], r.Hosts[1], r.Hosts[2]
	h3.Flags = []string{"--labels", "disk=big"}
	r.Start()
	awaitVoters(t, r)
	b := newBrowser(t)
	b.mayElect = true
	b.open(startUI(t, at(h1.Socket()), "--write").url)
	b.await("#troubles", "No app is declared.")
	eval[bool](b, "window.sameDocument = true")

	apply(h1, app("web", 3, goodScript, `port "http" {}`)+app("mail", 1, goodScript, ""))
	b.await("#troubles", "Both apps are well. Any one host may be lost.")
	b.await("#apps", "3/3", "steady", " %", " MiB", "10.88.0.")
	b.await("#hosts", "leader", "voter", "web/2", "disk=big")

	killCopy(t, b, h1)
	holdVersion(t, b, h1)

	h1.Must("freeze")
	b.await("#troubles", "The mesh is frozen.")
	b.act("#troubles", "Thaw")
	b.await("#troubles", "!frozen")

	apply(h1, app("db", 1, goodScript, "volume \"data\" {}\nplace { require = [\"disk == 'big'\"] }"))
	b.await("#troubles", "All 3 apps are well. Losing h3 would stop db.")
	b.click("#hosts", "h3: What if")
	b.await(".whatif", "App db would stop.", "waits for h3")
	b.await("#hosts", "db/0 down", "from h3")
	b.click("#hosts", "h2: What if")
	b.await(".whatif", "0 copies would move", "2 of 3 voters are lost")
	b.click(".whatif", "Bring all back")
	b.await("#hosts", "!db/0 down", "!What if?")

	h3.Crash()
	b.await("#troubles", "Host h3 is lost.", "db/0 waits for it.", "Voter h3 is missing.", "App db is down")
	b.click("#hosts", "h3")
	b.await("#story", "of host h3", "Host h3 is lost", "!Host h2 joined")

	h2.Crash()
	b.await("#troubles", "No leader: 2 of 3 voters are lost (h2, h3).", "ganglion recover --lost h2,h3")
	b.await("#apps", "as the reachable hosts know them")
	b.awaitGrey("#mesh", true)
	h1.Kill()
	b.await("#troubles", "The agent does not answer.")
	h2.Reboot()
	h3.Reboot()
	for _, h := range r.Hosts {
		h.StartAgent()
	}
	b.await("#troubles", "All 3 apps are well.", "!is lost")

	if !eval[bool](b, "window.sameDocument === true") {
		t.Error("the dashboard was reloaded")
	}
}

// killCopy kills a copy, and looks at it in its panel.
func killCopy(t *testing.T, b *browser, h *rig.Host) {
	rig.Await(t, func() error {
		copies := status(t, h, "web").Copies
		if len(copies) < 2 || copies[1].Pid == 0 { // a new leader has no report yet
			return fmt.Errorf("web/1 has no process: %+v", copies)
		}
		return syscall.Kill(copies[1].Pid, syscall.SIGKILL)
	})
	b.await("#troubles", "web/1 exited and was restarted", "was killed by SIGKILL")
	b.click("#apps", "web")
	b.await("#story", "of app web", "was killed by SIGKILL", "!mail/0")

	b.click("#apps", "web/1")
	b.await("dialog", "listening\nlistening", "1 in the last hour", "web/1 was restarted")
	b.act("dialog", "Restart", []string{"Restart web/1?"})
	b.await("dialog", "The mesh has accepted it.", "listening\nlistening\nlistening")
	b.await("#apps", "!rolling")
	b.act("dialog", "Stop")
	b.await("dialog dl", "stopped")
	b.act("dialog", "Start")
	b.await("dialog dl", "ready")
	b.press(kb.Escape)
	b.await("main", "!Restarts", "Both apps are well.")
}

// holdVersion applies a version that fails, and rolls it back by the button.
func holdVersion(t *testing.T, b *browser, h *rig.Host) {
	good := status(t, h, "web").Version
	apply(h, app("web", 3, badScript, `port "http" {}`), "--detach")
	bad := status(t, h, "web").Version
	b.await("#troubles", "Version "+bad+" of web failed and is held", "ganglion rollback web")
	b.await("#troubles pre", "reading shop.conf", "Error: <b>db_url</b> is not set")
	b.act("#troubles", "Roll back", []string{"Roll web back to version " + good + "?"})
	b.await("#troubles", "Both apps are well.", "!is held")
	awaitVersion(t, h, "web", good)
}

func TestDashboardAsksBeforeARollbackHidesFilesFromAnApp(t *testing.T) {
	t.Parallel()
	agent, b := newFaultyAgent(t, 3, 1), newBrowser(t)
	b.open(startUI(t, at(agent.socket), "--write").url)
	b.click("#apps", "app-0/0")
	b.act("dialog", "Roll back")
	b.await("dialog", "app-0 would no longer see its files in /srv/data.")
	if got := agent.changes(); len(got) > 0 {
		t.Fatalf("before the consent, the agent took %v", got)
	}
	b.awaitRefusal("409")
	b.click("dialog", "Cancel")
	b.act("dialog", "Roll back", nil, []string{"would no longer see"})
	b.await("dialog", "The mesh has accepted it.")
	b.awaitRefusal("409")
	b.leave()
	if got := agent.changes(); len(got) != 1 {
		t.Errorf("the agent took %v", got)
	}
}

// TestDashboardRefusesUnauthorizedChanges counts the changes that reach a simulated agent.
func TestDashboardRefusesUnauthorizedChanges(t *testing.T) {
	t.Parallel()
	agent := newSimulation(t, 3, 4)
	const restart = `fetch('/v1/apps/app-0/restart', { method: 'POST', body: '{}', headers: { 'Ganglion-Session': localStorage.session } }).then((r) => r.text())`

	reader, b := startUI(t, at(agent.socket)), newBrowser(t)
	b.open(reader.url)
	b.click("#apps", "app-0/0")
	b.await("dialog", "ganglion ui --write", "!Roll back")
	if got := eval[string](b, restart); !strings.Contains(got, "read-only") {
		t.Errorf("without --write: %s", got)
	}
	b.open(reader.url) // a browser that has a session does not need the code
	b.await("#troubles", "All 4 apps are well.")

	writer := startUI(t, at(agent.socket), "--write")
	b.open(writer.url)
	b.await("header", "may change the mesh")
	origin, _, _ := strings.Cut(writer.url, "/#")
	key := eval[string](b, "localStorage.session")

	// Another server on loopback gets the cookie. Its page has been given the key as well.
	cookies := make(chan string, 10)
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		cookies <- r.Header.Get("Cookie")
		io.WriteString(w, "<!doctype html><title>another site</title>")
	}))
	defer other.Close()
	b.open(other.URL)
	for _, options := range []string{"mode: 'no-cors'", fmt.Sprintf("headers: { 'Ganglion-Session': %q }", key)} {
		eval[string](b, fmt.Sprintf("fetch(%q, { method: 'POST', body: '{}', credentials: 'include', %s }).then(String, String)",
			origin+"/v1/apps/app-0/restart", options))
	}
	req, _ := http.NewRequest(http.MethodPost, origin+"/v1/apps/app-0/restart", strings.NewReader("{}"))
	req.Header = http.Header{"Cookie": {<-cookies}, "Origin": {origin}}
	if resp, err := http.DefaultClient.Do(req); err != nil || resp.StatusCode != http.StatusForbidden {
		t.Errorf("with the cookie alone: %v, %v", resp, err)
	}

	stranger := newBrowser(t)
	stranger.open(writer.url)
	stranger.await("main", "Refused: this address was already used", "!app-0")
	if got := agent.changes(); len(got) > 0 {
		t.Fatalf("the agent got %v", got)
	}

	printed := strings.Fields(writer.stderr())
	stranger.open(printed[len(printed)-1])
	stranger.await("#troubles", "All 4 apps are well.")
	if eval[string](stranger, restart); !slices.Equal(agent.changes(), []string{"/v1/apps/app-0/restart"}) {
		t.Errorf("with the next code and --write, the agent got %v", agent.changes())
	}
	if code := writer.stop(); code != 0 {
		t.Errorf("exit %d after ^C: %s", code, writer.stderr())
	}
	stranger.await("main", "This page is not live", "!All 4 apps are well.")
	for _, refused := range []*browser{b, stranger} {
		refused.leave()
		if console := refused.takeConsole(); !strings.Contains(console, "403") {
			t.Errorf("the console shows no refusal: %s", console)
		}
	}
}
