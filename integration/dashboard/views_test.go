package dashboard

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestDashboardNamesThePathTheRuleAndTheRelease causes all three on one mesh, and reads only the page.
func TestDashboardNamesThePathTheRuleAndTheRelease(t *testing.T) {
	t.Parallel()
	r, b := newMesh(t, 3), newBrowser(t)
	h1 := r.Hosts[0]
	b.open(startUI(t, at(h1.Socket()), "--write").url)
	b.await("#mesh", "No host reports a broken path.")
	b.await("nav", "Mesh", "!Reflexes", "!Releases")
	if eval[bool](b, `performance.getEntriesByType('resource').some((e) => /rule|release/.test(e.name))`) {
		t.Error("a mesh without rules and projects has loaded their views")
	}

	breakAReleaseAndReturn(t, b, h1)
	letARuleActAndBlockIt(t, b, r)
	cutAPath(b, r)
}

func breakAReleaseAndReturn(t *testing.T, b *browser, h *rig.Host) {
	project := func(script string, schema int) string {
		return app("web", 3, script, "") + fmt.Sprintf("app \"migrate\" {\nonce = true\nrun { command = [\"/bin/echo\", \"%d\"] }\n}\n", schema)
	}
	apply(h, project(goodScript, 1), "--set", "shop", "--note", "the first shop")
	good := status(t, h, "web").Version
	b.await("#releases", "shop", "release 1 done: the first shop")
	b.click("#releases", "shop")
	b.await("#releases .opened", "1 done", " by ", "!Return to")

	apply(h, project(badScript, 2), "--set", "shop", "--note", "a <b>bold</b> change", "--detach")
	b.await("#releases", "Release 2 broke the app web.", "2 failed a <b>bold</b> change")
	bad := status(t, h, "web").Version
	b.click("#releases", "Return to 1")
	b.await("#releases .action", "Return shop to release 1?", "App web goes back from version "+bad+" to version "+good,
		"job migrate keeps its new version", "Risk: job migrate has changed since that release")

	// The risk needs its own consent, as in ganglion rollback --to.
	b.click("#releases", "Yes")
	b.await("#releases .action", "may have migrated data", "Go on?")
	if got := status(t, h, "web").Version; got != bad {
		t.Errorf("before the consent, web has the version %s", got)
	}
	b.click("#releases", "Yes")
	b.await("#releases", "release 3 done: rollback to 1: the first shop", "2 failed", "!broke")
	if st := status(t, h, "web"); st.Version != good || st.Ready != 3 {
		t.Errorf("after the rollback: %+v", st)
	}
	if console := b.takeConsole(); strings.Count(console, "409") != 1 || strings.Contains(console, "\n") {
		t.Errorf("want only the refusal in the console, got %q", console)
	}
}

func letARuleActAndBlockIt(t *testing.T, b *browser, r *rig.Rig) {
	r.Hosts[2].Must("reflex", "mute", "--for", "1h")
	apply(r.Hosts[0], `
reflex "nudge" {
  when = "host.name != 'h1'"
  act  = [emit("nudge")]
}
reflex "patient" {
  when = "host.name == 'h1'"
  for  = "1h"
  act  = [emit("patient")]
}`)
	b.await("#reflexes", "nudge", "watches on h1, h2 and h3", "acted on h2", `emit("nudge") (host.name = "h2")`, "was blocked on h3", "muted for maintenance")
	b.click("#reflexes", "nudge")
	b.await("#reflexes .opened", "h3 is blocked: muted", "It watches on h1.", `host.name = "h3"`, "acted on h2")
	b.click("#reflexes", "patient")
	b.await("#reflexes", "It holds on h1. It watches on h2 and h3.")

	// An opened rule follows the hosts.
	r.Hosts[2].Must("reflex", "unmute")
	b.await("#reflexes", "acted on h2 and h3", "!h3 is blocked: muted")

	t.Run("top", func(t *testing.T) {
		term := newTerminal(t, r.Hosts[0].Socket(), 120, 40, "")
		term.await("REFLEX", "acted on h2 and h3")
		term.press("End Enter", "Reflex patient", "It holds on h1.", `host.name = "h1"`)
	})
}

func cutAPath(b *browser, r *rig.Rig) {
	leader := r.Leader()
	others := slices.DeleteFunc(slices.Clone(r.Hosts), func(h *rig.Host) bool { return h == leader })
	others[0].CutFrom(others[1:])
	b.await("#mesh", "The leader is "+leader.Name+",", "The path between "+others[0].Name+" and "+others[1].Name+" is cut.")
	if word := eval[string](b, "document.querySelector('.map .word')?.textContent ?? ''"); word != "cut" {
		b.Errorf("the line of the path says %q", word)
	}
	others[0].Rejoin()
	b.await("#mesh", "No host reports a broken path.", "!is cut")
}
