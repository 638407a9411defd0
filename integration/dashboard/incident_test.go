package dashboard

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// incident is a real mesh, and a browser whose dashboard reaches h1 through ssh. All apps run on h2.
type incident struct {
	t      *testing.T
	b      *browser
	h1, h2 *rig.Host
	url    string // of the dashboard, without a login code

	input   string // the file whose lines the app svc prints
	printed int
}

const onH2 = "place { require = [\"apps == 'here'\"] }\n"

func TestDashboardIsTrueInAnIncident(t *testing.T) {
	t.Parallel()
	env, _ := ownSSH(t)
	r := rig.New(t, 3)
	r.Hosts[1].Flags = []string{"--labels", "apps=here"}
	r.Start()
	awaitVoters(t, r)
	in := &incident{t: t, b: newBrowser(t), h1: r.Hosts[0], h2: r.Hosts[1]}
	in.b.mayElect = true
	in.input = in.h2.File("input", "")
	apply(in.h1, app("svc", 1, "exec tail -n +1 -f "+in.input, onH2))

	login := startUI(t, env, "--host", "far", "--socket", in.h1.Socket(), "--write").url
	in.url, _, _ = strings.Cut(login, "#")
	in.b.open(login)
	in.b.await("#troubles", "The only app is well.")

	in.loseTheAgent()
	in.readLiveOutput()
	in.stopAndStart()
	in.rollBack()
	in.openGoneCopy()
	in.showDataAndTraffic()
}

// print makes svc write further lines, which are numbered from 1.
func (in *incident) print(lines int) {
	file, err := os.OpenFile(in.input, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		in.t.Fatal(err)
	}
	defer file.Close()
	io.WriteString(file, numbered(in.printed+1, in.printed+lines)+"\n")
	in.printed += lines
}

func numbered(first, last int) string {
	var lines []string
	for n := first; n <= last; n++ {
		lines = append(lines, fmt.Sprint("line ", n))
	}
	return strings.Join(lines, "\n")
}

// awaitOutput waits until the panel has exactly these lines.
func (b *browser) awaitOutput(first, last int) {
	b.Helper()
	rig.Await(b, func() error {
		if got := b.text(".output"); got != numbered(first, last) {
			return fmt.Errorf("want the lines %d to %d in the panel:\n%s", first, last, b.text("dialog"))
		}
		return nil
	})
}

// awaitGrey waits until an element is drawn without colour, or with it.
func (b *browser) awaitGrey(selector string, want bool) {
	b.Helper()
	isGrey := fmt.Sprintf(`(function grey(e) {
		return Boolean(e) && (getComputedStyle(e).filter.includes('grayscale') || grey(e.parentElement));
	})(document.querySelector(%q))`, selector)
	rig.Await(b, func() error {
		if eval[bool](b, isGrey) != want {
			return fmt.Errorf("%s is grey: want %v", selector, want)
		}
		return nil
	})
}

func (in *incident) loseTheAgent() {
	b := in.b
	b.click("#apps", "svc/0")
	b.await("dialog", "It has written nothing yet.")
	in.print(10)
	b.awaitOutput(1, 10)
	second := b.newTab(in.url)
	second.await("#apps", "svc")

	in.h1.Kill()
	in.print(300) // more than a new panel begins with
	b.await("dialog", "Not live", "The output is interrupted", "!agent.sock")
	b.await("main", "The agent does not answer.", "The connection to the agent broke.", "Not live: these sections")
	b.picture("lost-panel")
	second.await("main", "Not live: these sections")
	second.picture("lost")
	for _, part := range []string{"#apps .mark", "#hosts .mark", "#hosts .role", "#story li", "dialog .mark"} {
		b.awaitGrey(part, true)
	}
	second.click("#apps", "svc/0")
	second.await("dialog", "The output has not been read yet.", "!written nothing")
	second.click("dialog", "Stop")
	second.click("dialog", "Yes")
	second.await("dialog", "Nothing was changed")

	in.h1.StartAgent()
	b.awaitOutput(1, 310)
	b.await("dialog", "!Not live", "!interrupted")
	second.awaitOutput(111, 310)
	second.await("dialog .lines", "svc/0")
	second.closeTab()
	b.awaitGrey("#hosts .mark", false)

	in.h2.Kill()
	in.print(5)
	b.await("dialog", "The output is interrupted")
	in.h2.StartAgent()
	b.await("dialog", "!interrupted")
	b.awaitOutput(1, 315)
	b.await("#troubles", "The only app is well.")
	b.dropFailedRequests()
}

func (in *incident) readLiveOutput() {
	b, t := in.b, in.t
	in.print(285)
	b.awaitOutput(101, 600)
	eval[int](b, "document.querySelector('.output').scrollTop = 100")
	in.print(50)
	b.await("dialog", "Show new lines")
	b.picture("scrolled")
	if b.awaitOutput(101, 600); eval[int](b, "document.querySelector('.output').scrollTop") != 100 {
		t.Error("the output has moved under its reader")
	}
	b.click("dialog", "Show new lines")
	b.awaitOutput(151, 650)

	at := eval[[]float64](b, "(({ x, y }) => [x + 60, y + 100])(document.querySelector('.output').getBoundingClientRect())")
	run(b, chromedp.MouseEvent(input.DispatchMouseEventType("mousePressed"), at[0], at[1], chromedp.ButtonLeft, chromedp.ClickCount(1)))
	run(b, chromedp.MouseEvent(input.DispatchMouseEventType("mouseMoved"), at[0]-50, at[1]-40, chromedp.ButtonLeft))
	run(b, chromedp.MouseEvent(input.DispatchMouseEventType("mouseReleased"), 10, at[1]-40, chromedp.ButtonLeft, chromedp.ClickCount(1)))
	in.print(1)
	b.await("dialog", "Show new lines")
	if selected := eval[string](b, "String(getSelection())"); !strings.Contains(selected, "line 6") {
		t.Errorf("the selection is %q after a new line", selected)
	}

	eval[bool](b, "history.back(), true")
	b.await("main", "!Restarts", "svc")
	b.click("#apps", "svc/0")
	b.await("dialog", "line 651")
	run(b, chromedp.MouseClickXY(10, 10))
	b.await("main", "!Restarts", "svc")
}

func (in *incident) stopAndStart() {
	b := in.b
	b.click("#apps", "svc/0")
	b.click("dialog", "Stop")
	b.await("dialog", "Stop svc/0?")
	in.h1.Must("stop", "svc")
	b.await("dialog dl", "stopped")
	b.await("dialog .advice", "Stop svc/0?", "Yes, stop", "!Start")
	b.picture("question")
	b.click("dialog", "Cancel")
	b.act("dialog", "Start", []string{"Start all of svc?"})
	b.await("dialog dl", "ready")

	b.act("dialog", "Stop")
	b.await("#troubles", "The only app is stopped.", "!may be lost")
	b.act("dialog", "Start")
	b.await("dialog dl", "ready")
	b.closePanel()

	// A job that has never run has no copy.
	apply(in.h1, "app \"report\" {\nschedule = \"0 0 29 2 *\"\nrun { command = [\"/bin/true\"] }\n}\n")
	in.h1.Must("stop", "report")
	b.click("#apps", "report/0")
	b.act("dialog", "Start")
	b.await("#troubles", "Both apps are well.")
	b.closePanel()
}

func (b *browser) closePanel() {
	b.Helper()
	b.press(kb.Escape)
	b.await("dialog", "!Why")
}

func (in *incident) rollBack() {
	b, t := in.b, in.t
	deploy := func(name string) string {
		apply(in.h1, app("web", 1, "echo "+name+"; "+goodScript, onH2))
		return status(t, in.h1, "web").Version
	}
	first := deploy("first")
	deploy("second")
	b.click("#apps", "web/0")
	b.ask("dialog", "Roll back")
	b.await("dialog", "Roll all of web back to version "+first+"?")
	third := deploy("third") // now the default of a rollback is the second version
	b.await("dialog dl", third)
	b.click("dialog", "Yes")
	b.await("dialog dl", first)
	b.click("dialog", "Roll back")
	b.await("dialog", "web has no earlier version that proved good.", "!Yes")
	b.closePanel()
}

// openGoneCopy opens the panel of a copy that has been removed, as a failed copy is by a rollback.
func (in *incident) openGoneCopy() {
	b := in.b
	in.h1.Must("scale", "svc", "2")
	b.click("#apps", "svc/1")
	b.await(".output", "line 651")
	b.closePanel()
	in.h1.Must("scale", "svc", "1")
	rig.Await(in.t, func() error {
		return shows("the apps", eval[string](b, "document.querySelector('#apps').innerHTML"), []string{"!svc/1"})
	})
	eval[bool](b, "history.forward(), true")
	b.await("dialog", "This copy does not exist any longer.", "line 651", "!Roll back")
	b.picture("gone")
	b.closePanel()
}

func (in *incident) showDataAndTraffic() {
	b, t := in.b, in.t
	const setPassword = `echo "$2" | GANGLION_ADDR=unix:$1 "$0" secret set restic-password`
	if out, err := in.h1.Run("sh", "-c", setPassword, in.h1.Binary, in.h1.Socket(), restictest.Password); err != nil {
		t.Fatal(err, out)
	}
	apply(in.h1, fmt.Sprintf("backup_target \"offsite\" {\nrepository = %q\npassword = \"restic-password\"\n}\n", restictest.Quick(t))+
		app("db", 1, "seq 1000 >$STATE_DIR/rows; "+goodScript, onH2+"volume \"data\" {\nmirror { every = \"1m\" }\nbackup { to = \"offsite\" }\n}")+
		app("shop", 1, "exec "+need(t, "/usr/bin/python3")+" -m http.server $PORT_HTTP",
			onH2+"port \"http\" {}\ncheck \"http\" {}\nroute \"shop.test.internal\" { tls = \"off\" }"))

	ctx, stop := context.WithCancel(t.Context())
	var sending sync.WaitGroup
	defer sending.Wait()
	defer stop()
	keepSending := func(method string) {
		sending.Go(func() {
			for sleep.For(ctx, 200*time.Millisecond) {
				req, _ := http.NewRequestWithContext(ctx, method, "http://"+in.h2.Addr+"/", nil)
				req.Host, req.Close = "shop.test.internal", true
				if resp, err := (&http.Transport{DialContext: in.h1.Dial}).RoundTrip(req); err == nil {
					resp.Body.Close()
				}
			}
		})
	}
	b.await("#apps", "shop.test.internal", "0/s", "!5xx")
	keepSending(http.MethodHead)
	b.await(".traffic", "/s, 0% 5xx, p95 ")
	keepSending(http.MethodPost) // the server of Python answers with status 501
	b.await(".traffic", "% 5xx", "! 0% 5xx")
	b.picture("traffic")
	stop()

	in.h1.Must("backup", "now", "db")
	b.click("#apps", "db/0")
	b.await("dialog dl", "Mirror\non h", "Backup\nin offsite, ")
	b.picture("data")
}
