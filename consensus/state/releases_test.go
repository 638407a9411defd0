package state_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// applyShop applies a web app with the given value, and a database that never changes.
func applyShop(w *World, value string, release *BeginRelease) {
	web := NewApp("web", 1, func(a *intent.App) { a.Run.Env = map[string]string{"V": value} })
	put := PutIntents{Intents: intent.Intents{Apps: []intent.App{web, NewApp("db", 1)}}, Set: "shop", Release: release}
	w.Must(w.State.FillInComputedFields(Command{PutIntents: &put}))
}

func worldWithReleases(t *testing.T) *World {
	w := NewWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: WriterLevel}})
	return w
}

func TestOldestOfAHundredReleasesStillHasItsDeclaration(t *testing.T) {
	w := worldWithReleases(t)
	applyShop(w, "1", nil) // as release 0.6 does; the next apply records this state as release 1
	for n := 2; n <= MaxReleases+2; n++ {
		applyShop(w, fmt.Sprint(n), &BeginRelease{Project: "shop"})
	}

	var err error
	if w.State, err = Read(bytes.NewReader(SnapshotOf(t, w.State))); err != nil {
		t.Fatal(err)
	}
	p := w.State.Project("shop")
	if len(p.Releases) != MaxReleases || p.Releases[0].Number != 3 || len(p.Declarations) != MaxReleases+1 {
		t.Fatalf("%d releases from %d on, with %d declarations", len(p.Releases), p.Releases[0].Number, len(p.Declarations))
	}
	w.Must(Command{Rollback: &Rollback{App: "web", To: p.Releases[0].Apps["web"].Version}})
	if got := w.App("web").Spec.Run.Env["V"]; got != "3" {
		t.Errorf("web has the value of release %s", got)
	}
}

func TestLargeReleasesAreDroppedEarly(t *testing.T) {
	w := worldWithReleases(t)
	for n := range 6 {
		applyShop(w, fmt.Sprint(n, strings.Repeat("x", MaxReleaseBytes/4)), &BeginRelease{Project: "shop"})
	}
	if p := w.State.Project("shop"); len(p.Releases) != 3 || p.Latest().Number != 6 || len(p.Declarations) != 4 {
		t.Errorf("%d releases up to %d, with %d declarations", len(p.Releases), p.Latest().Number, len(p.Declarations))
	}
}

func TestProjectRefusesTheOtherFormOfNames(t *testing.T) {
	for _, prefixed := range []bool{false, true} {
		w, more := worldWithReleases(t), []intent.App{NewApp("cache", 1)}
		applyShop(w, "1", &BeginRelease{Project: "shop", Prefixed: prefixed})
		if why := w.State.CheckProjectForm("shop", prefixed, more); why != nil {
			t.Errorf("the same form is refused: %v", why)
		}
		if w.State.CheckProjectForm("shop", !prefixed, more) == nil {
			t.Errorf("a project with prefixed = %v takes the other form", prefixed)
		}

		w.Must(Command{PutIntents: &PutIntents{Set: "shop", Prune: true}})
		if why := w.State.CheckProjectForm("shop", !prefixed, more); why != nil {
			t.Errorf("a deleted project keeps its form: %v", why)
		}
	}
}
