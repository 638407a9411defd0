package dashboard

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// browser is a headless Chromium with one tab and an empty profile.
type browser struct {
	testing.TB
	ctx      context.Context
	closeTab func()

	mu      sync.Mutex
	console []string

	// mayElect says that the mesh is real. During an election, a query gets a status of 5xx, and the page repeats it.
	mayElect bool
}

// newBrowser fails the test at its end if the console has messages that nobody took.
func newBrowser(t testing.TB) *browser {
	tiertest.Slow(t, "runs a browser")
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(need(t, "chromium")), chromedp.DisableGPU, chromedp.WindowSize(1280, 900),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-quic", true), chromedp.Flag("disable-lcd-text", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")) // the dashboard works offline
	ctx, release := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(release)
	return attachTab(t, ctx)
}

func attachTab(t testing.TB, parent context.Context, options ...chromedp.ContextOption) *browser {
	ctx, closeTab := chromedp.NewContext(parent, options...)
	b := &browser{TB: t, ctx: ctx, closeTab: closeTab}
	messages := chromedp.Console(ctx)
	var reading sync.WaitGroup
	reading.Go(func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			b.mu.Lock()
			b.console = append(b.console, m.Text)
			b.mu.Unlock()
		}
	})
	t.Cleanup(func() {
		closeTab()
		reading.Wait()
		if left := b.takeConsole(); left != "" {
			t.Errorf("the console has:\n%s", left)
		}
	})
	return b
}

// newTab opens a URL in another window of the same browser, so that both are visible. The tab's
// console may have failed requests.
func (b *browser) newTab(url string) *browser {
	b.Helper()
	tab := attachTab(b.TB, b.ctx, chromedp.WithNewWindow(true))
	b.Cleanup(tab.dropFailedRequests)
	b.Cleanup(tab.closeTab)
	run(tab, chromedp.Navigate(url))
	return tab
}

// dropFailedRequests removes the browser's own messages about failed requests from the console.
func (b *browser) dropFailedRequests() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.console = slices.DeleteFunc(b.console, func(m string) bool { return strings.HasPrefix(m, "Failed to load resource") })
}

var pictures = flag.String("pictures", "", "save pictures of some states of the tests into this directory")

// picture saves what the tab shows, in both colour schemes and on a phone, if -pictures asks for it.
func (b *browser) picture(name string) {
	if *pictures == "" {
		return
	}
	for _, look := range []struct {
		name, scheme string
		width        int64
	}{{"phone", "light", 380}, {"dark", "dark", 1280}, {"light", "light", 1280}} {
		b.scheme(look.scheme)
		run(b, chromedp.EmulateViewport(look.width, 900))
		if err := os.WriteFile(filepath.Join(*pictures, name+"-"+look.name+".png"), run(b, chromedp.CaptureScreenshot()), 0o644); err != nil {
			b.Fatal(err)
		}
	}
}

func (b *browser) takeConsole() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mayElect {
		b.console = slices.DeleteFunc(b.console, hasStatus("5"))
	}
	text := strings.Join(b.console, "\n")
	b.console = nil
	return text
}

// hasStatus matches the browser's message about an answer whose status begins so.
func hasStatus(status string) func(message string) bool {
	return func(m string) bool {
		return strings.HasPrefix(m, "Failed to load resource") && strings.Contains(m, "status of "+status)
	}
}

// awaitRefusal waits until the console has an answer with a status, and removes all of them.
func (b *browser) awaitRefusal(status string) {
	b.Helper()
	rig.Await(b, func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		if !slices.ContainsFunc(b.console, hasStatus(status)) {
			return fmt.Errorf("want the status %s in the console: %q", status, b.console)
		}
		b.console = slices.DeleteFunc(b.console, hasStatus(status))
		return nil
	})
}

func run[T any](b *browser, action chromedp.Action[T]) T {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	v, err := chromedp.Run(ctx, action)
	if err != nil {
		page, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		b.Fatalf("%v; the dashboard shows:\n%s", err, page)
	}
	return v
}

func eval[T any](b *browser, script string) T {
	b.Helper()
	return run(b, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
}

// open leaves the dashboard again before the cleanup of its server. If only the fragment is new, the
// page reloads itself after the navigation, so open waits for a new document.
func (b *browser) open(url string) {
	b.Helper()
	eval[bool](b, "window.former = true")
	run(b, chromedp.Navigate(url))
	b.Cleanup(b.leave)
	rig.Await(b, func() error {
		loaded, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool]("!window.former && document.readyState == 'complete'"))
		if err == nil && !loaded {
			return errors.New("the dashboard has not loaded")
		}
		return err
	})
}

func (b *browser) leave() { b.Helper(); run(b, chromedp.Navigate("about:blank")) }

func (b *browser) press(keys string) { b.Helper(); run(b, chromedp.KeyEvent(keys)) }

func (b *browser) text(selector string) string {
	b.Helper()
	return eval[string](b, fmt.Sprintf("document.querySelector(%q)?.innerText ?? ''", selector))
}

// await waits until an element shows all texts. One that begins with ! must be absent.
func (b *browser) await(selector string, texts ...string) time.Duration {
	b.Helper()
	return rig.Await(b, func() error { return shows(selector, b.text(selector), texts) })
}

func shows(where, got string, texts []string) error {
	for _, text := range texts {
		if want, absent := strings.CutPrefix(text, "!"); strings.Contains(got, want) == absent {
			return fmt.Errorf("want %q in %s:\n%s", text, where, got)
		}
	}
	return nil
}

// click moves the mouse to the button whose label or text begins so, below the element with an
// id or a tag name, and clicks. It tries again if the dashboard has moved in between.
func (b *browser) click(within, label string) {
	b.Helper()
	find := fmt.Sprintf(`[...document.querySelectorAll(%q)].find((e) => (e.ariaLabel ?? e.innerText).startsWith(%q))`, within+" button", label)
	rig.Await(b, func() error {
		at := eval[[]float64](b, `(() => {
			const button = `+find+`;
			if (!button) return [];
			window.hit = false;
			addEventListener('click', (e) => { if (!(window.hit = button.contains(e.target))) e.stopPropagation(); }, { capture: true, once: true });
			button.scrollIntoView({ block: 'center' });
			const box = button.getBoundingClientRect();
			return [box.x + box.width / 2, box.y + box.height / 2];
		})()`)
		if len(at) == 2 {
			if run(b, chromedp.MouseClickXY(at[0], at[1])); eval[bool](b, "window.hit") {
				return nil
			}
		}
		return fmt.Errorf("no button %q in %s:\n%s", label, within, b.text(within))
	})
}

// awaitAgent waits until no action below an element waits for the agent, and returns the text of these actions.
func (b *browser) awaitAgent(within string) (text string) {
	b.Helper()
	rig.Await(b, func() error {
		text = eval[string](b, fmt.Sprintf("[...document.querySelectorAll(%q)].map((e) => e.innerText).join()", within+" .action"))
		return shows(within, text, []string{"!Asking the agent"})
	})
	return text
}

// ask clicks the button of an action until its question opens. The query for a question may fail during an election.
func (b *browser) ask(within, label string) {
	b.Helper()
	rig.Await(b, func() error {
		b.click(within, label)
		return shows(within, b.awaitAgent(within), []string{"Yes, "})
	})
}

// act asks for an action, and says Yes to its questions. Like a user, it begins anew if the page says that nothing was
// changed, which it does if a busy agent answers late. Each question must show its texts.
func (b *browser) act(within, label string, questions ...[]string) {
	b.Helper()
	if len(questions) == 0 {
		questions = [][]string{nil}
	}
	rig.Await(b, func() error {
		b.ask(within, label)
		for _, texts := range questions {
			b.await(within, texts...)
			b.click(within, "Yes")
			if err := shows(within, b.awaitAgent(within), []string{"!Nothing was changed"}); err != nil {
				return err
			}
		}
		return nil
	})
}

func (b *browser) scheme(name string) {
	b.Helper()
	params := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: name}}}
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, params); err != nil {
		b.Fatal(err)
	}
}

// block makes the requests for these paths fail, and lets all others pass.
func (b *browser) block(paths ...string) {
	b.Helper()
	var params network.SetBlockedURLsParams
	for _, path := range paths {
		params.URLPatterns = append(params.URLPatterns, &network.BlockPattern{URLPattern: "http://*:*" + path, Block: true})
	}
	if _, err := chromedp.Call(b.ctx, network.SetBlockedURLs, params); err != nil {
		b.Fatal(err)
	}
}
