package state_test

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// layersOf returns the layers of the image id: one that all images share, and one of its own.
func layersOf(id string) map[string][]string {
	return map[string][]string{"amd64": {digestOf("ba5e"), digestOf("a" + id)}}
}

// imaged makes an app run the image id as a user.
func imaged(id, user string) func(*intent.App) {
	return func(a *intent.App) {
		a.Run = intent.Run{Image: "shop:1", Digest: digestOf(id), Layers: layersOf(id), User: user}
	}
}

func naming(name, id string) Command {
	return Command{NameImage: &NamedImage{Name: name, Digest: digestOf(id), Layers: layersOf(id)}}
}

func imageRoot(on bool) Command {
	return Command{ImageRoot: &SetRunAsRootPolicy{Off: !on}}
}

// placeOn places copy 0 of an app's declared version.
func (w *world) placeOn(name, host string) {
	w.T.Helper()
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: name, Host: host, Version: w.App(name).Version}}}})
}

func mustSay(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q lacks %q", text, part)
		}
	}
}

func TestImageNamesAreStoredAndReplaced(t *testing.T) {
	w := newWorld(t)
	for _, c := range []Command{naming("shop:1", "1"), naming("db:1", "2"), naming("web:1", "3")} {
		w.Must(c)
	}
	before := w.State
	if r := w.Apply(naming("shop:1", "1")); r.Err != nil || r.Changed {
		t.Errorf("the same image again: %+v", r)
	}
	w.Put(NewApp("shop", 1, imaged("1", "app")))
	w.Must(naming("shop:1", "4"))
	if want := []NamedImage{
		*naming("db:1", "2").NameImage, *naming("shop:1", "4").NameImage, *naming("web:1", "3").NameImage,
	}; !reflect.DeepEqual(ImagesOf(w.State).Named, want) {
		t.Errorf("%+v", ImagesOf(w.State))
	}
	remove := Command{NameImage: &NamedImage{Name: "shop:1"}}
	w.Must(remove)
	mustSay(t, w.Refuse(RejectUnknown, remove), "shop:1", "ganglion image list")
	if p := w.App("shop").Packages(); len(p) != 3 || p[0].Artifact != digestOf("1") {
		t.Errorf("the app keeps %+v", p)
	}
	if n := ImagesOf(before).Named; len(n) != 3 || n[1].Digest != digestOf("1") {
		t.Errorf("an earlier state has changed: %+v", n)
	}
	for i := len(ImagesOf(w.State).Named); i < MaxNamedImages; i++ {
		w.Must(naming(fmt.Sprint("more:", i), "1"))
	}
	mustSay(t, w.Refuse(RejectLimit, naming("last:1", "1")), "256", "ganglion image remove")
	w.Must(naming("db:1", "5")) // a replacement needs no room
}

func TestInvalidNamedImagesAreRefused(t *testing.T) {
	w, good := newWorld(t), *naming("shop:1", "1").NameImage
	for _, bad := range [][]NamedImage{
		{{Name: "", Digest: good.Digest, Layers: good.Layers}},
		{{Name: "shop\x1b[2J", Digest: good.Digest, Layers: good.Layers}},
		{{Name: good.Name, Digest: "sha256:1", Layers: good.Layers}},
		{{Name: good.Name, Digest: good.Digest}},
		{{Name: good.Name, Digest: good.Digest, Layers: map[string][]string{"amd64": {"../x"}}}},
		{good, good},
		{good, *naming("db:1", "1").NameImage},
	} {
		if len(bad) == 1 {
			w.Refuse(RejectInvalid, Command{NameImage: &bad[0]})
		}
		s := *w.State
		s.SetNamedImages(bad)
		if _, err := Read(bytes.NewReader(SnapshotOf(t, &s))); err == nil {
			t.Errorf("read a snapshot with %+v", bad)
		}
	}
}

// A voter's snapshot holds the names and the policy. A restore leaves both as they are.
func TestImageNamesAndPolicySurviveSnapshotAndRestore(t *testing.T) {
	w := newWorld(t)
	if bytes.Contains(SnapshotOf(t, w.State), []byte("images")) {
		t.Error("an earlier release cannot read the snapshot of a mesh without images")
	}
	w.Must(naming("old:1", "1"))
	w.Put(NewApp("shop", 1, imaged("1", "app")))
	saved, packages := w.State.ToRestoreCommand(), w.App("shop").Packages()
	for _, c := range []Command{{DeleteApp: &DeleteApp{Name: "shop"}}, {NameImage: &NamedImage{Name: "old:1"}}, naming("new:1", "2"), imageRoot(false)} {
		w.Must(c)
	}
	want := ImagesOf(w.State)
	var err error
	if w.State, err = Read(bytes.NewReader(SnapshotOf(t, w.State))); err != nil {
		t.Fatal(err)
	}
	w.Must(Command{Restore: &saved})
	if got := ImagesOf(w.State); !reflect.DeepEqual(got, want) || !slices.Equal(w.App("shop").Packages(), packages) {
		t.Errorf("%+v, %+v", got, w.App("shop").Packages())
	}
}

func TestRootInContainersCanBeForbidden(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	before := w.State.AssignmentsOf("h1")
	w.Must(imageRoot(false))
	if now := w.State.AssignmentsOf("h1"); before.ImageRootOff || !now.ImageRootOff || now.Index == before.Index {
		t.Errorf("the host is not told: %+v", now)
	}
	for field, changes := range map[string][]func(*intent.App){
		"run.user":         {imaged("1", ""), imaged("1", "root"), imaged("1", "0"), imaged("1", "00"), imaged("1", "0:0"), imaged("1", "root:app")},
		"run.privileged":   {func(a *intent.App) { a.Run.Privileged = true }},
		"run.capabilities": {func(a *intent.App) { a.Run.Capabilities = []string{"NET_ADMIN"} }},
		"run.devices":      {func(a *intent.App) { a.Run.Devices = []string{"/dev/net/tun"} }},
	} {
		for _, change := range changes {
			put := putting(NewApp("shop", 1, imaged("1", "app"), change))
			mustSay(t, w.Refuse(RejectConflict, put), "apply app shop", field, "image_root=off")
			if p := planner.Plan(w.State, Observations{}, WhatIf{Put: put.PutIntents}); p.Err != nil ||
				len(p.Changes) != 1 || !strings.Contains(fmt.Sprint(p.Refused), field) {
				t.Errorf("plan: %+v", p)
			}
		}
	}
	w.Put(NewApp("a", 1, imaged("1", "app")), NewApp("b", 1, imaged("1", "1000:0")), NewApp("plain", 1, func(a *intent.App) { a.Run.User = "root" }))
	w.Must(imageRoot(true))
	w.Put(NewApp("shop", 1, imaged("1", "")))
}

// image_root=off waits until no version with root runs or can return by itself, and then no user
// can bring one back.
func TestForbiddingRootInImagesIsRefusedWhileARootVersionCanRun(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Put(NewApp("shop", 1, imaged("1", "root")))
	root := w.App("shop").Version
	mustSay(t, w.Refuse(RejectConflict, imageRoot(false)), "shop")
	w.placeOn("shop", "h1")
	w.Must(w.ends("shop", OutcomeDone))
	declared := w.State.ToRestoreCommand()
	w.Put(NewApp("shop", 1, imaged("1", "app")))
	stable := w.State.ToRestoreCommand()
	w.placeOn("shop", "h1")
	w.Refuse(RejectConflict, imageRoot(false)) // a failed trial would return to root
	w.Must(w.ends("shop", OutcomeDone))
	w.Must(imageRoot(false))

	mustSay(t, w.Refuse(RejectConflict, Command{Rollback: &Rollback{App: "shop"}}), "roll back app shop to version "+root, "image_root=off")
	mustSay(t, w.Refuse(RejectConflict, Command{Restore: &declared}), "restore app shop", "image_root=off")
	w.Must(Command{Restore: &stable}) // the app keeps its present stable version
	w.Must(Command{DeleteApp: &DeleteApp{Name: "shop"}})
	w.Refuse(RejectConflict, Command{Restore: &declared})
	w.Refuse(RejectConflict, Command{Restore: &stable})
}

func TestRootCannotBeForbiddenWhileACopyOfAnOldVersionRunsAsRoot(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	w.Put(NewApp("shop", 1, imaged("1", "root")))
	w.placeOn("shop", "h1")
	w.Put(NewApp("shop", 1, imaged("1", "app")))
	saved := w.State.ToRestoreCommand()
	mustSay(t, w.Refuse(RejectConflict, imageRoot(false)), "shop")
	w.Must(Command{DeleteApp: &DeleteApp{Name: "shop"}})
	w.Must(imageRoot(false))
	w.Must(Command{Restore: &saved})
	if p := w.State.PlacementsOf("shop"); len(p) != 0 {
		t.Errorf("a copy with root is back: %+v", p)
	}
}

func imageHosts() Observations {
	host := func(arch string) HostObs {
		return HostObs{
			Alive: true, Reported: true,
			HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 1, Memory: 1 << 30, CanUser: true, ImageArch: arch},
			NoImages:  arch == "",
		}
	}
	return Observations{Settled: true, Now: noon, Hosts: map[string]HostObs{"arm": host("arm64"), "old": host(""), "x86": host("amd64")}}
}

func TestImagesGoOnlyToHostsThatRunThem(t *testing.T) {
	for kind, change := range map[string]func(*intent.App){
		"replicated": func(*intent.App) {},
		"per host":   func(a *intent.App) { a.Count, a.PerHost = nil, true },
		"job":        func(a *intent.App) { a.Count, a.Once = nil, true },
	} {
		w, obs := newWorld(t), imageHosts()
		w.Enrol("arm", "old", "x86")
		w.Put(NewApp("shop", 3, imaged("1", ""), change))
		for range 3 {
			for _, c := range planner.Decide(w.State, obs).Commands {
				w.Must(c)
			}
		}
		if p := w.State.PlacementsOf("shop"); len(p) == 0 || len(w.State.PlacementsOn("x86")) != len(p) {
			t.Errorf("%s: %+v", kind, p)
		}
	}
	w, obs := newWorld(t), imageHosts()
	w.Enrol("arm", "old")
	w.Put(NewApp("shop", 1, imaged("1", "")))
	for _, why := range []any{planner.Explain(w.State, obs, CopyKey{App: "shop", N: 0}), planner.Decide(w.State, obs).Unplaced} {
		mustSay(t, fmt.Sprint(why), "of the architecture arm64", "unable to run images")
	}
}

// An agent of an earlier release would ignore the image, and run the command on its host.
func TestUpdateToAnImageMovesOffUnsupportedHosts(t *testing.T) {
	for _, host := range []string{"arm", "old"} {
		w, obs := newWorld(t), imageHosts()
		w.Enrol("arm", "old", "x86")
		w.Put(NewApp("shop", 1))
		w.placeOn("shop", host)
		w.Put(NewApp("shop", 1, imaged("1", "")))
		for range 3 {
			for _, c := range planner.Decide(w.State, obs).Commands {
				w.Must(c)
			}
			for _, a := range w.State.AssignmentsOf(host).Assignments {
				if a.Spec.Run.Image != "" {
					t.Fatalf("%s is given %+v", host, a)
				}
			}
		}
		if len(w.State.PlacementsOn("x86")) != 1 {
			t.Errorf("from %s: %+v", host, w.State.Placements())
		}
	}
}

// A host keeps the layers of all kept versions, and prefetches only the declared image. The
// signature of an image admits it without signatures of its layers.
func TestHostGetsLayersOfAllKeptVersionsAndOnlyImagesNeedSigning(t *testing.T) {
	w := signingWorld(t)
	for _, id := range []string{"1", "2"} {
		mustSay(t, w.Refuse(RejectConflict, putting(NewApp("shop", 1, imaged(id, "")))), "artifact sign "+digestOf(id))
		w.sign(digestOf(id), "key r")
		w.Put(NewApp("shop", 1, imaged(id, "")))
		w.placeOn("shop", "h1")
		w.Must(w.ends("shop", OutcomeDone))
	}
	got, want := w.State.AssignmentsOf("h1"), []Package{
		{Artifact: digestOf("1"), Kind: PackageImage, Key: "key r"}, {Artifact: digestOf("2"), Kind: PackageImage, Key: "key r", Next: true},
		{Artifact: digestOf("a1"), Kind: PackageLayer}, {Artifact: digestOf("a2"), Kind: PackageLayer}, {Artifact: digestOf("ba5e"), Kind: PackageLayer},
	}
	if list := slices.SortedFunc(slices.Values(got.Packages),
		func(a, b Package) int { return strings.Compare(a.Artifact, b.Artifact) }); !slices.Equal(list, want) {
		t.Errorf("%+v", list)
	}
	if sig, err := got.SignatureToVerify(digestOf("2")); err != nil || sig == nil || sig.Digest != digestOf("2") {
		t.Errorf("%+v, %v", sig, err)
	}
	w.trust("second", "key s")
	w.Must(Command{SetSigning: &SetSigning{Distrust: "release"}})
	mustSay(t, w.Refuse(RejectConflict, Command{Rollback: &Rollback{App: "shop"}}), "not signed")
}
