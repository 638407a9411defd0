package state_test

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func serviceWorld(t testing.TB) *world {
	w := newWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: ServiceLevel}})
	return w
}

func (w *world) service(app string) ServiceStatus {
	w.T.Helper()
	st := w.State.ServiceStatus(w.App(app).Spec)
	if st == nil {
		w.T.Fatalf("app %s has no service", app)
	}
	return *st
}

func TestServicePortNumbersAreDeclaredDefaultOrHashedFromTheName(t *testing.T) {
	w := serviceWorld(t)
	w.Put(NewApp("web", 1, Declaring(map[string]intent.Port{
		"admin": {Static: 9000}, "api": {Static: 9001, Service: 443}, "http": {}, "https": {}, "other": {},
		"dns": {Service: 9000, Protocol: intent.ProtocolUDP},
	})))
	own := func(name string) int {
		return FirstServicePort + PortHash(CopyKey{App: "web"}, name, ServicePortCount)
	}
	want := map[string]int{"admin": 9000, "api": 443, "http": 80, "https": own("https"), "other": own("other"), "dns": 9000}
	if got := w.service("web"); !maps.Equal(got.Ports, want) || got.Addr != "198.19.0.1" ||
		got.Name != "web.main.internal" || !strings.HasPrefix(got.Addr6, "fd") {
		t.Errorf("got %+v, want ports %v", got, want)
	}
}

// Apps of an upgraded mesh get their addresses when its level rises. Before that, the state has
// nothing that a voter of the earlier release could not read.
func TestServiceAddressesAreAssignedAfterAnUpgrade(t *testing.T) {
	w := newWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: ServiceLevel - 1}})
	w.Put(NewApp("web", 1, Declaring(map[string]intent.Port{"http": {}})), NewApp("idle", 1))
	if bytes.Contains(SnapshotOf(t, w.State), []byte("service")) {
		t.Fatal("the snapshot is above its level")
	}
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: ServiceLevel}})
	if _, has := w.State.Services().Of("idle"); has || w.service("web").Addr != "198.19.0.1" {
		t.Errorf("services: %+v", w.State.Image().Services)
	}
}

// In any history, an app keeps its address, and a number keeps leading to its port until another
// port declares that number.
func TestServiceAddressesNeverChange(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		w, slots := serviceWorld(t), map[string]int{}
		for range 30 {
			name := rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(r, "app")
			before, _ := w.State.Services().Of(name)
			if rapid.IntRange(0, 3).Draw(r, "op") == 0 {
				w.Apply(Command{DeleteApp: &DeleteApp{Name: name}})
			} else {
				w.Put(NewApp(name, 1, Declaring(rapid.MapOfN(rapid.SampledFrom([]string{"http", "x", "y"}), rapid.Custom(func(r *rapid.T) intent.Port {
					return intent.Port{Service: rapid.SampledFrom([]int{0, 0, 80, 81}).Draw(r, "service")}
				}), 0, 3).Draw(r, "ports"))))
			}
			now, _ := w.State.Services().Of(name)
			if slot := slots[name]; slot != 0 && slot != now.Slot {
				r.Fatalf("%s went from slot %d to %d", name, slot, now.Slot)
			}
			slots[name] = now.Slot
			for _, p := range before.Ports {
				if !slices.ContainsFunc(now.Ports, func(q ServicePort) bool { return q.Number == p.Number && (q.Name == p.Name || !q.Former) }) {
					r.Fatalf("%+v is lost in %+v", p, now.Ports)
				}
			}
			for i, p := range now.Ports {
				if slices.ContainsFunc(now.Ports[:i], func(o ServicePort) bool { return PortsCollide(p, o) }) {
					r.Fatalf("%+v collides in %+v", p, now.Ports)
				}
			}
		}
		back, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
		if err != nil || !reflect.DeepEqual(back.Image().Services, w.State.Image().Services) {
			r.Fatalf("after a snapshot: %v", err)
		}
	})
}

func TestRollbackKeepsTheServicePort(t *testing.T) {
	w := serviceWorld(t)
	w.Put(NewApp("db", 0, Declaring(map[string]intent.Port{"pg": {Service: 5432}})))
	w.Must(w.ends("db", OutcomeDone))
	w.Put(NewApp("db", 0, Declaring(map[string]intent.Port{"pg": {Service: 6432}}), Referring("new")))
	w.Must(Command{Rollback: &Rollback{App: "db"}})
	if got := w.service("db").Ports["pg"]; got != 6432 || w.App("db").Spec.Run.Env != nil {
		t.Errorf("number %d of %+v", got, w.App("db").Spec)
	}
}

func TestServiceAddressesComeFromTheConfiguredRange(t *testing.T) {
	w, http := serviceWorld(t), Declaring(map[string]intent.Port{"http": {}})
	set := func(to string) Command {
		return Command{ServiceRange: &SetServiceRange{Range: to}}
	}
	for i := range 255 {
		w.Put(NewApp(fmt.Sprintf("a%03d", i), 0, http))
	}
	w.Put(NewApp("shop", 0, Referring("${app.a000.http}")))
	if why := w.Refuse(RejectConflict, set("10.9.0.0/16")); !strings.Contains(why, "copies of shop") {
		t.Error(why)
	}
	w.Must(Command{SetRunning: &SetRunning{App: "shop", Stopped: true}})
	w.Refuse(RejectLimit, set("10.9.8.0/24"))
	for _, name := range []string{"a000", "a001", "a002"} { // shop still refers to the first
		w.Must(Command{DeleteApp: &DeleteApp{Name: name}})
	}
	w.Must(set("10.9.8.0/24"))
	if got := w.service("a254").Addr; got != "10.9.8.253" || ReservedLastAddr(w.State.Services().Range()).String() != "10.9.8.254" {
		t.Errorf("the last address is %s", got)
	}
	w.Refuse(RejectLimit, Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("more", 0, http)}}}})
	freed := w.service("a100").Addr
	w.Must(Command{DeleteApp: &DeleteApp{Name: "a100"}})
	if w.Put(NewApp("more", 0, http)); w.service("more").Addr != freed {
		t.Errorf("got %s, and %s is free", w.service("more").Addr, freed)
	}
	if back, err := Read(bytes.NewReader(SnapshotOf(t, w.State))); err != nil || back.Services().Range() != w.State.Services().Range() {
		t.Errorf("after a snapshot: %v", err)
	}
	for _, bad := range []string{"", "10.0.0.0", "10.0.0.0/8", "10.0.0.0/25", "10.0.0.1/24", "127.0.0.0/16", "224.0.0.0/16", "0.1.0.0/16", "fd00::/16"} {
		w.Refuse(RejectInvalid, set(bad))
	}
}

func TestPlanRefusesUndeclaredDependencies(t *testing.T) {
	w := serviceWorld(t)
	shop := NewApp("shop", 1, Referring("${app.db.pg}"))
	put := PutIntents{Intents: intent.Intents{Apps: []intent.App{shop}}, Set: "s"}
	plan := func() error {
		if err := planner.Plan(w.State, Observations{}, WhatIf{Put: &put}).Err; err != nil {
			return err
		}
		return nil
	}
	if err := plan(); err == nil || !strings.Contains(err.Error(), `app "db" is not declared`) {
		t.Errorf("without db: %v", err)
	}
	w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{NewApp("db", 1, Declaring(map[string]intent.Port{"pg": {}}))}}, Set: "s"}})
	if err := plan(); err != nil || MissingDependencyWarnings(w.State, shop) != nil {
		t.Errorf("with db: %v, %q", err, MissingDependencyWarnings(w.State, shop))
	}
	if put.Prune = true; plan() == nil {
		t.Error("the apply may prune db")
	}
	if w.Must(Command{DeleteApp: &DeleteApp{Name: "db"}}); len(MissingDependencyWarnings(w.State, shop)) != 1 {
		t.Errorf("after the delete: %q", MissingDependencyWarnings(w.State, shop))
	}
}
