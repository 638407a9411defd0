package dashboard

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestDashboardAtEverySize(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	for _, size := range []struct{ hosts, apps int }{{3, 9}, {12, 200}, {50, 200}, {500, 2000}} {
		agent := newSimulation(t, size.hosts, size.apps)
		agent.addRulesAndProjects()
		u := startUI(t, at(agent.socket), "--write")
		run(b, chromedp.EmulateViewport(1280, 900))
		b.open(u.url)
		b.await("#troubles", fmt.Sprintf("All %d apps are well. Any one host may be lost.", size.apps))
		last := fmt.Sprint("h", size.hosts)
		b.await("#story", "Host "+last+" is suspect: <img src=x")
		b.await("#hosts", "rack=r0")
		if points := eval[int](b, "document.querySelector('.charts path').getAttribute('d').split('L').length"); points < 55 {
			t.Errorf("a chart of an hour has %d points", points)
		}

		b.await("#reflexes", "app-0/leak", "watches on h1, h2 and h3")
		b.await("#releases", "project-0", "release 2 done: <img src=x")
		checkPicture(t, b, agent, size.hosts)

		agent.lose(size.hosts - 1)
		b.await("#troubles", "Host "+last+" is lost.", "apps are not well.", "is below its count: 2 of 3 copies are ready.", "<img src=x")
		b.await("#hosts li", last, "lost") // what is wrong stands first
		b.await("#mesh", "Host "+last+" is lost.")
		b.await("#apps tbody tr:not(.project)", "2/3")
		if size.apps > 10 {
			run(b, chromedp.SendKeys(chromedp.CSS("#apps input"), "APP-199 "))
			b.await("#apps tbody", "app-199", "!app-0")
		}
		checkKeyboard(t, b)
		checkLooks(t, b)
		if eval[bool](b, "'injected' in window || document.querySelectorAll('main img').length > 0") {
			t.Error("text has become markup")
		}
		if n := written(t, u); size.hosts <= 50 && n > 300_000 {
			t.Errorf("the dashboard of %d hosts has transferred %d bytes", size.hosts, n)
		}
		b.leave()
		u.stop()
	}
}

// checkPicture cuts a path. A small mesh draws each host, and a large one only its zones, its leader and the path.
func checkPicture(t *testing.T, b *browser, agent *simulation, hosts int) {
	b.await("#mesh", "The leader is h1. No host reports a broken path.")
	agent.cut(1, 2, api.PathCut)
	b.await("#mesh", "The path between h2 and h3 is cut.")
	want := fmt.Sprint([]int{hosts, 0, 1})
	if hosts > 12 {
		want = "[3 3 1]"
	}
	if got := eval[[]int](b, "['.node', '.zone', '.broken'].map((part) => document.querySelectorAll(`.map ${part}`).length)"); fmt.Sprint(got) != want {
		t.Errorf("the picture of %d hosts has %v nodes, zones and paths; want %s", hosts, got, want)
	}
}

// checkKeyboard reaches a copy with the keyboard alone, and comes back.
func checkKeyboard(t *testing.T, b *browser) {
	const focused = "document.activeElement.ariaLabel ?? document.activeElement.innerText"
	eval[bool](b, "[...document.querySelectorAll('nav button')].find((e) => e.innerText == 'Apps').focus(), true")
	b.press(kb.Enter)
	for range 4 {
		if b.press(kb.Tab); strings.Contains(eval[string](b, focused), "/0 on ") {
			break
		}
	}
	square := eval[string](b, focused)
	b.press(kb.Enter)
	b.await("dialog", strings.Fields(square)[0], "<img src=x")
	b.press(kb.Escape)
	b.await("main", "!Restarts")
	if got := eval[string](b, focused); got != square {
		t.Errorf("the focus is on %q after the panel, want %q", got, square)
	}
}

// checkLooks sees that both colour schemes exist, and that a phone needs no sideways scrolling.
func checkLooks(t *testing.T, b *browser) {
	const background = "getComputedStyle(document.body).backgroundColor"
	b.scheme("dark")
	dark := eval[string](b, background)
	if b.scheme("light"); eval[string](b, background) == dark {
		t.Errorf("both schemes are %s", dark)
	}
	run(b, chromedp.EmulateViewport(360, 740))
	if width := eval[int](b, "document.documentElement.scrollWidth"); width > 360 {
		t.Errorf("the dashboard is %d pixels wide on a phone of 360", width)
	}
}

// written returns all bytes that a ui has written, to the browser and to its agent.
func written(t *testing.T, u *ui) (n int) {
	counters, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", u.cmd.Process.Pid))
	if _, err := fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", new(int), &n); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d bytes", n)
	return n
}
