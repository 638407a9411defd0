package state_test

import (
	"fmt"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// chain returns a fact and its causes, newest first, in short form.
func (w *world) chain(at Ref) string {
	var words []string
	for at != (Ref{}) {
		f := w.Heard.Facts[at]
		switch {
		case f.Intent != nil:
			words = append(words, f.Intent.Op+" "+f.Intent.Name)
		case f.Rollout != nil:
			words = append(words, f.Rollout.What+" "+f.Rollout.Version)
		case f.Host != nil:
			words = append(words, f.Host.What+" "+f.Host.Name)
		case f.Removed != nil:
			words = append(words, "removed "+f.Removed.Name)
		case f.Copy != nil:
			words = append(words, fmt.Sprintf("%s %s>%s", f.Copy.Key(), f.Copy.From, f.Copy.To))
		}
		if f.Cause.Event != "" {
			words = append(words, "event "+f.Cause.Event)
		}
		at = f.Cause.Fact
	}
	return strings.Join(words, " < ")
}

// Every fact names its cause, back to a user's request or an event of a host.
func TestEventsNameTheirCause(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1", "h2", "h3")
	want := func(chain string) {
		t.Helper()
		list := w.State.UnpublishedEvents(w.Index)
		if len(list) == 0 {
			t.Fatalf("nothing is told, want %s", chain)
		}
		if got := w.chain(list[len(list)-1].Ref); got != chain {
			t.Errorf("told: %s\n want: %s", got, chain)
		}
	}
	begun := func(chain string) {
		t.Helper()
		p, _ := w.State.Placement(CopyKey{App: "web"})
		if got := w.chain(p.Cause.Fact); got != chain {
			t.Errorf("the copy begins by: %s\n              want: %s", got, chain)
		}
	}
	place := func(host, version string, moves ...Move) {
		w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "web", Host: host, Version: version}}, Moves: moves}})
	}
	web := intent.App{Name: "web", Run: intent.Run{Command: []string{"/bin/web"}}}
	w.Put(web)
	v1 := w.App("web").Version
	place("h1", v1)
	want("web/0 >h1 < add web")
	begun("web/0 >h1 < add web")

	w.Must(w.ends("web", OutcomeDone))
	web.Run.Command = []string{"/bin/web2"}
	w.Put(web)
	v2 := w.App("web").Version
	roll := w.App("web").Rollout
	roll.Phase, roll.From = PhaseRolling, v1
	w.Must(Command{SetRollout: &SetRollout{App: "web", Rollout: roll}})
	want("started " + v2 + " < change web")
	place("h1", v2)
	want("progressed " + v2 + " < started " + v2 + " < change web")
	begun("started " + v2 + " < change web")

	place("h2", v2, Move{Copy: CopyKey{App: "web"}, From: "h1", To: "h2", Reason: "host h1 is lost", Cause: "01EVENT"})
	begun("web/0 h1>h2 < event 01EVENT")

	w.Must(Command{SetDrain: &SetDrain{Host: "h2", Drain: DrainDraining}})
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "web", Host: "h2", Version: v2, Leaving: "host h2 is drained"}}}})
	begun("draining h2")
	place("h3", v2)
	begun("web/0 h2>h3 < draining h2")
	w.Must(Command{SetDrain: &SetDrain{Host: "h2", Drain: DrainDrained}})
	want("drained h2 < draining h2")

	w.Must(Command{RestartApp: &RestartApp{App: "web", N: new(0)}})
	begun("restart web")
	w.Must(Command{SetRunning: &SetRunning{App: "web", Stopped: true}})
	begun("stop web")
	w.Must(Command{RemoveHost: &RemoveHost{Name: "h3", ID: "id-h3"}})
	want("web/0 h3> < removed h3")
	place("h1", v2)
	w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
	want("web/0 h1> < remove web")
}
