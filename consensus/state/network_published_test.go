package state_test

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func publishing(name string, p intent.Port) intent.App {
	return NewApp(name, 1, OwnNetwork, Declaring(map[string]intent.Port{"main": p}))
}

func onHostPort(name string, static int) intent.App {
	return NewApp(name, 1, Declaring(map[string]intent.Port{"main": {Static: static}}))
}

func putApps(apps ...intent.App) Command {
	return Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: apps}}}
}

func TestServicePortsFollowThePublishSetting(t *testing.T) {
	w := serviceWorld(t)
	want := func(text string) {
		t.Helper()
		x, _ := w.State.Services().Of("web")
		got := ""
		for _, p := range x.Ports {
			got += fmt.Sprintf("%d<-%s ", p.Number, p.Port().Publish)
		}
		back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
		if err != nil {
			t.Fatal(err)
		}
		if read, _ := back.Services().Of("web"); got != text || !reflect.DeepEqual(read, x) {
			t.Errorf("%q, want %q; a snapshot has %+v", got, text, read)
		}
	}
	w.Put(NewApp("web", 1, OwnNetwork))
	if w.service("web").Addr == "" {
		t.Error("an app without ports has no address")
	}
	want("")
	w.Put(publishing("web", intent.Port{Static: 80, Publish: "8080"}))
	want("80<-8080 ")
	w.Put(publishing("web", intent.Port{Static: 81, Publish: "127.0.0.1:8080"}))
	want("81<-127.0.0.1:8080 80<- ")
	w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
	want("81<- 80<- ")
}

func TestPublishedPortCannotBeUsedByASecondApp(t *testing.T) {
	w := serviceWorld(t)
	w.Enrol("h1")
	w.Put(publishing("web", intent.Port{Publish: "80"}), onHostPort("db", 5432), onHostPort("free", 0))
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "free", Host: "h1", Version: w.App("free").Version, Ports: map[string]int{"main": 20001}}}}})
	refused := func(c Command, parts ...string) {
		t.Helper()
		mustSay(t, w.Refuse(RejectConflict, c), parts...)
	}
	refused(putApps(publishing("new", intent.Port{Publish: "127.0.0.1:80"})), "app new publishes", "app web publishes its port main at 80")
	refused(putApps(onHostPort("new", 80)), "app web publishes", "app new has the static port 80")
	refused(putApps(publishing("new", intent.Port{Publish: "5432"})), "app new publishes", "app db has the static port 5432")
	refused(putApps(publishing("new", intent.Port{Publish: "20001"})), "copy free/0 listens on port 20001 of host h1")
	w.Put(publishing("udp", intent.Port{Publish: "80", Protocol: intent.ProtocolUDP}), publishing("inner", intent.Port{Static: 5432}))

	// One apply may hand a port to another app, and an app may publish its former static port.
	w.Put(publishing("web", intent.Port{Publish: "81"}), publishing("new", intent.Port{Publish: "80"}))
	old := w.App("db")
	w.Must(Command{SetRollout: &SetRollout{App: "db", Rollout: Rollout{Version: old.Version, Started: old.Rollout.Started, Outcome: OutcomeDone}}})
	w.Put(publishing("db", intent.Port{Static: 5432, Publish: "5432"}))

	// A failed update would return to the static port.
	w.Put(publishing("db", intent.Port{Static: 5432}))
	refused(putApps(publishing("other", intent.Port{Publish: "5432"})), "app db has the static port 5432")
	now := w.App("db")
	w.Must(Command{SetRollout: &SetRollout{App: "db", Rollout: Rollout{Version: now.Version, Started: now.Rollout.Started, Outcome: OutcomeDone}}})
	w.Put(publishing("other", intent.Port{Publish: "5432"}))
	refused(Command{Rollback: &Rollback{App: "db", To: old.Version}}, "app other publishes", "app db has the static port 5432")
}

func TestPortRangesCanBePublished(t *testing.T) {
	w := serviceWorld(t)
	rtp := putApps(publishing("rtp", intent.Port{Static: 10000, Publish: "10000", Count: 101}), onHostPort("db", 5432))
	rtp.PutIntents.Set = "phone"
	w.Must(rtp)
	refused := func(c Command, parts ...string) {
		t.Helper()
		mustSay(t, w.Refuse(RejectConflict, c), parts...)
	}
	refused(putApps(publishing("new", intent.Port{Publish: "10100"})), `app rtp of set "phone" publishes its port main at 10000-10100`)
	refused(putApps(publishing("new", intent.Port{Static: 1, Publish: "9000", Count: 1001})), "at 9000-10000")
	refused(putApps(publishing("new", intent.Port{Static: 1, Publish: "5000", Count: 1000})), `app db of set "phone" has the static port 5432`)
	refused(putApps(onHostPort("new", 10050)), "app rtp")

	internal := publishing("internal", intent.Port{Publish: "10000"})
	internal.Networks = map[string]intent.Network{"back": {Internal: true}}
	twice := NewApp("twice", 1, OwnNetwork, Declaring(map[string]intent.Port{"a": {Static: 80, Publish: "9999"}, "b": {Static: 80, Publish: "10101"}}))
	w.Put(internal, twice)
	if got := w.State.PublishedPorts(); len(got) != 103 || !got[10100] {
		t.Errorf("%d published ports, want 103", len(got))
	}
	if got := fmt.Sprint(w.service("twice").Ports, w.service("internal").Published); got != "map[a:80 b:80] map[]" {
		t.Errorf("numbers of twice, and published ports of internal: %s", got)
	}
}
