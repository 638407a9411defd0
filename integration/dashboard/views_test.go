package dashboard

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// TestDashboardNamesThePathTheRuleAndTheRelease causes all three on one mesh, and reads only the page.
func TestDashboardNamesThePathTheRuleAndTheRelease(t *testing.T) {
	t.Parallel()
	r, b := newMesh(t, 3), newBrowser(t)
	h1 := r.Hosts[0]
	b.mayElect = true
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
	b.await("#releases .opened", "Release 1 done", " by ", "!Return to")

	apply(h, project(badScript, 2), "--set", "shop", "--note", "a <b>bold</b> change", "--detach")
	b.await("#releases", "Release 2 failed because of the app web.", "Release 2 failed a <b>bold</b> change")

	// Yes does only what the question has listed.
	b.ask("#releases", "Return to 1")
	apply(h, project("true; "+badScript, 2), "--set", "shop", "--detach")
	b.await("#releases", "Release 3 failed because of the app web.")
	b.click("#releases", "Yes")
	b.await("#releases", "Nothing was changed")

	// The risk needs its own consent, as in ganglion rollback --to.
	b.act("#releases", "Return to 1", []string{
		"Return shop to release 1?", "App web goes back from version " + status(t, h, "web").Version + " to version " + good,
		"job migrate keeps its new version", "Risk: job migrate has changed since that release",
	}, []string{"may have migrated data", "Go on?", "!Release 4"})
	b.await("#releases", "release 4 done: rollback to 1: the first shop", "Release 2 failed", "!because of")
	awaitVersion(t, h, "web", good)
	b.awaitRefusal("409")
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

// cutAPath cuts the path between the two followers. If one of them is elected meanwhile, it begins anew.
func cutAPath(b *browser, r *rig.Rig) {
	for shown := false; !shown; {
		leader := r.Leader()
		others := slices.DeleteFunc(slices.Clone(r.Hosts), func(h *rig.Host) bool { return h == leader })
		others[0].CutFrom(others[1:])
		want := []string{"The leader is " + leader.Name + ",", "The path between " + others[0].Name + " and " + others[1].Name + " is cut.", "<cut>"}
		rig.Await(b, func() error {
			words := eval[string](b, "[...document.querySelectorAll('.map .word')].map((e) => `<${e.textContent}>`).join()")
			err := shows("#mesh", b.text("#mesh")+words, want)
			if shown = err == nil; !shown && r.Leader() != leader {
				return nil
			}
			return err
		})
		others[0].Rejoin()
	}
	b.await("#mesh", "No host reports a broken path.", "!is cut")
}
