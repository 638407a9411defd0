package dashboard

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

func TestDashboardAtEverySize(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	for _, size := range []struct{ hosts, apps int }{{3, 9}, {50, 200}, {500, 2000}} {
		agent := newSimulation(t, size.hosts, size.apps)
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

		agent.lose(size.hosts - 1)
		b.await("#troubles", "Host "+last+" is lost.", "apps are not well.", "is below its count: 2 of 3 copies are ready.", "<img src=x")
		b.await("#hosts li", last, "lost") // what is wrong stands first
		b.await("#apps tbody tr", "2/3")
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

// checkKeyboard reaches a copy with the keyboard alone, and comes back.
func checkKeyboard(t *testing.T, b *browser) {
	const focused = "document.activeElement.ariaLabel ?? document.activeElement.innerText"
	eval[bool](b, "document.querySelector('nav button').focus(), true")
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
