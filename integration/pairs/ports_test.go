package pairs

import (
	"slices"
	"testing"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
)

// rival is an app without data. It takes the static port of a history's first app on a host with that app's mirror.
const rival = "rival"

const staticPort = 5432

// withStaticPort gives the first app a static port in half of the histories.
func withStaticPort(t *testing.T, shapes []shape) []shape {
	s := &shapes[0]
	s.staticPort = sideStream(t, "port").IntN(2) == 0 && s.mirrors > 0 && s.kind != replicas
	return shapes
}

func addStaticPort(a *intent.App) { a.Ports = map[string]intent.Port{"fixed": {Static: staticPort}} }

// takePortAtMirror moves the rival to the first host with a mirror of the first app.
func (h *history) takePortAtMirror() {
	_, holders, _ := h.roles(string(h.shapes[0].kind) + "/0")
	if len(holders) == 0 {
		return
	}
	app := intent.App{Name: rival, Place: intent.Place{Require: []string{"name == '" + holders[0] + "'"}}}
	h.world.equip(&app, false)
	addStaticPort(&app)
	h.say("%s takes the port on %s", rival, holders[0])
	h.do(h.applyRequest(client.Declaration{Intents: intent.Intents{Apps: []intent.App{app}}}))
}

func (h *history) removeRival() {
	if _, ok := h.declared(rival); ok {
		must(h.t, h.do(deleteRequest(rival)).err)
	}
}

func TestAdvisedFailoverAvoidsAHostWhosePortIsTaken(t *testing.T) {
	scripted(t, shape{kind: plain, mirrors: 1, staticPort: true}, func(h *history, copy string) {
		home, holders, _ := h.roles(copy)
		h.takePortAtMirror()
		h.powerOff(home)
		h.wait(2 * lostAfter)
		if !h.followWhy(appOf(copy)) {
			h.t.Fatal("why advises no command that works")
		}
		if h.awaitAway(copy, home); slices.Contains(holders, h.homeOf(copy)) {
			h.t.Errorf("%s runs beside %s", copy, rival)
		}
	})
}
