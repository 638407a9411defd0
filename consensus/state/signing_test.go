package state_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// digestOf makes a recognizable digest.
func digestOf(s string) string { return "sha256:" + strings.Repeat("0", 64-len(s)) + s }

// packaged makes an app run from a package.
func packaged(digest string) func(*intent.App) {
	return func(a *intent.App) { a.Run.Artifact, a.Run.Command = digest, []string{"./run"} }
}

// fetched makes an app run from a package at an address.
func fetched(digest string) func(*intent.App) {
	return func(a *intent.App) {
		a.Run.Artifact, a.Run.Digest, a.Run.Command = "https://example.org/x.tar.gz", digest, []string{"./run"}
	}
}

func (w *world) trust(name, key string) {
	w.T.Helper()
	w.Must(Command{SetSigning: &SetSigning{Trust: &SigningKey{name, key}}})
}

func (w *world) require(required bool) {
	w.T.Helper()
	w.Must(Command{SetSigning: &SetSigning{Require: &required}})
}

func (w *world) sign(digest, key string) {
	w.T.Helper()
	w.Must(Command{PutSignature: &PutSignature{Digest: digest, Key: key, Text: "signature of " + digest + " by " + key}})
}

func putting(apps ...intent.App) Command {
	return Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: apps}.Normalize()}}
}

// signingWorld requires signatures of one key.
func signingWorld(t *testing.T) *world {
	w := newWorld(t)
	w.Enrol("h1", "h2")
	w.trust("release", "key r")
	w.require(true)
	return w
}

func TestUnsignedPackagesAreRefusedIfSignaturesAreRequired(t *testing.T) {
	w := signingWorld(t)
	for _, change := range []func(*intent.App){packaged(digestOf("1")), fetched(digestOf("1"))} {
		why := w.Refuse(RejectConflict, putting(NewApp("plain", 1), NewApp("web", 1, change)))
		if !strings.Contains(why, "apply app web") || !strings.Contains(why, "release") || !strings.Contains(why, digestOf("1")) || strings.Contains(why, "\n") {
			t.Errorf("%s", why)
		}
		if _, ok := w.State.App("plain"); ok {
			t.Error("half of an apply was stored")
		}
	}
	w.sign(digestOf("1"), "key r")
	w.Put(NewApp("web", 1, packaged(digestOf("1"))), NewApp("far", 1, fetched(digestOf("1"))), NewApp("plain", 1))
	if got := w.State.SignedBy(digestOf("1")); !slices.Equal(got, []string{"release"}) {
		t.Errorf("signed by %v", got)
	}
	if a := w.App("web"); a.Signed[a.Version] != "key r" || w.App("plain").Signed != nil {
		t.Errorf("%v, %v", a.Signed, w.App("plain").Signed)
	}
	w.Refuse(RejectConflict, putting(NewApp("web", 1, packaged(digestOf("2")))))
	w.require(false)
	w.Put(NewApp("web", 1, packaged(digestOf("2"))))
}

// TestDeployedPackageKeepsRunningWhenSignaturesBecomeRequired: neither a new policy nor the removal of a key affects apps declared
// earlier. Changing such an app needs a signature.
func TestDeployedPackageKeepsRunningWhenSignaturesBecomeRequired(t *testing.T) {
	w := newWorld(t)
	w.Enrol("h1")
	old := NewApp("old", 1, packaged(digestOf("1")))
	w.Put(old)
	w.Must(Command{Place: &UpdatePlacements{Put: []Placement{{App: "old", N: 0, Host: "h1", Version: w.App("old").Version}}}})
	w.trust("release", "key r")
	w.trust("second", "key s")
	w.require(true)
	slice := w.State.AssignmentsOf("h1")
	if p := slice.Packages; !slice.SignaturesRequired || len(slice.Signatures) != 0 || len(p) != 1 || p[0].Key != "" {
		t.Errorf("%+v", slice)
	}
	w.Put(old) // unchanged: needs no signature
	more := old
	more.Count = new(2)
	w.Refuse(RejectConflict, putting(more))
	w.sign(digestOf("1"), "key r")
	w.Put(more)
	after := w.State.AssignmentsOf("h1")
	if after.Index == slice.Index || len(after.Signatures) != 1 || after.Packages[0].Key != "key r" {
		t.Errorf("%+v", after)
	}
	w.Must(Command{SetSigning: &SetSigning{Distrust: "release"}})
	if now := w.State.AssignmentsOf("h1"); len(now.Signatures) != 1 || now.Index != after.Index {
		t.Errorf("a key that is gone changes what runs: %+v", now)
	}
	w.Put(more)
	more.Count = new(3)
	w.Refuse(RejectConflict, putting(more))
	w.sign(digestOf("1"), "key s")
	w.Put(more)
	if got := w.State.AssignmentsOf("h1").Signatures; len(got) != 1 || got[0].Key != "key s" {
		t.Errorf("%+v", got)
	}
}

// TestRollbackNeedsASignatureButCancellingDoesNot: a rollback counts as a declaration; cancelling a rollout does
// not.
func TestRollbackNeedsASignatureButCancellingDoesNot(t *testing.T) {
	w := signingWorld(t)
	w.trust("second", "key s")
	version := map[string]string{}
	for _, d := range []string{"1", "2", "3"} {
		w.sign(digestOf(d), map[string]string{"1": "key r", "2": "key s", "3": "key r"}[d])
		w.Put(NewApp("web", 1, packaged(digestOf(d))))
		w.Must(w.ends("web", OutcomeDone))
		version[d] = w.App("web").Version
	}
	back := func(d string) Command {
		return Command{Rollback: &Rollback{App: "web", To: version[d]}}
	}
	w.Must(back("1"))
	w.Must(w.ends("web", OutcomeDone))
	w.Must(Command{SetSigning: &SetSigning{Distrust: "release"}})
	if why := w.Refuse(RejectConflict, back("3")); !strings.Contains(why, "roll back app web to version "+version["3"]) {
		t.Error(why)
	}
	w.Must(back("2"))
	if w.App("web").Version != version["2"] {
		t.Errorf("%+v", w.App("web"))
	}
	// Version 2 is on trial now, and 1, whose key is gone, runs: it may go on.
	w.Must(back("1"))
	if a := w.App("web"); a.Version != version["1"] || a.Signed[version["1"]] != "key r" {
		t.Errorf("%+v", a)
	}
}

// TestAutomaticRollbackNeedsNoSignature: an automatic rollback needs no signature.
func TestAutomaticRollbackNeedsNoSignature(t *testing.T) {
	w := signingWorld(t)
	w.trust("second", "key s")
	w.sign(digestOf("1"), "key r")
	w.sign(digestOf("2"), "key s")
	w.Put(NewApp("web", 1, packaged(digestOf("1"))))
	w.Must(w.ends("web", OutcomeDone))
	first := w.App("web").Version
	w.Put(NewApp("web", 1, packaged(digestOf("2"))))
	w.Must(Command{SetSigning: &SetSigning{Distrust: "release"}})
	r := w.App("web").Rollout
	r.Reason = "it failed"
	w.Must(Command{SetRollout: &SetRollout{App: "web", Rollout: r, Revert: true}})
	if a := w.App("web"); a.Version != first || a.Signed[first] != "key r" {
		t.Errorf("%+v", a)
	}
}

func TestHaltedRolloutIsRetriedOnlyIfSigned(t *testing.T) {
	w := signingWorld(t)
	w.trust("second", "key s")
	w.sign(digestOf("1"), "key r")
	w.Put(NewApp("web", 1, packaged(digestOf("1"))))
	w.Must(w.ends("web", OutcomeHeld))
	w.Must(Command{SetSigning: &SetSigning{Distrust: "release"}})
	w.Refuse(RejectConflict, putting(NewApp("web", 1, packaged(digestOf("1")))))
	w.trust("release", "key r")
	w.Put(NewApp("web", 1, packaged(digestOf("1"))))
}

func TestInvalidSigningPolicyChangesAreRefused(t *testing.T) {
	w := newWorld(t)
	for _, c := range []struct {
		kind RejectKind
		cmd  SetSigning
		want string
	}{
		{RejectConflict, SetSigning{Require: new(true)}, "trusts no key"},
		{RejectInvalid, SetSigning{}, "exactly one"},
		{RejectInvalid, SetSigning{Distrust: "a", Trust: &SigningKey{"a", "k"}}, "exactly one"},
		{RejectInvalid, SetSigning{Trust: &SigningKey{"A/b", "k"}}, "trust key"},
		{RejectInvalid, SetSigning{Trust: &SigningKey{"a", ""}}, "bytes"},
		{RejectInvalid, SetSigning{Trust: &SigningKey{"a", strings.Repeat("k", 2000)}}, "bytes"},
		{RejectUnknown, SetSigning{Distrust: "a"}, "no key of that name"},
	} {
		if why := w.Refuse(c.kind, Command{SetSigning: &c.cmd}); !strings.Contains(why, c.want) {
			t.Errorf("%+v: %s", c.cmd, why)
		}
	}
	w.trust("a", "key a")
	w.trust("a", "key a")
	w.Refuse(RejectConflict, Command{SetSigning: &SetSigning{Trust: &SigningKey{"a", "key b"}}})
	w.Refuse(RejectConflict, Command{SetSigning: &SetSigning{Trust: &SigningKey{"b", "key a"}}})
	w.require(true)
	w.Refuse(RejectConflict, Command{SetSigning: &SetSigning{Distrust: "a"}})
	for i := range MaxSigningKeys - 1 {
		w.trust(fmt.Sprint("k", i), fmt.Sprint("key ", i))
	}
	w.Refuse(RejectLimit, Command{SetSigning: &SetSigning{Trust: &SigningKey{"more", "key more"}}})
	w.Refuse(RejectConflict, Command{PutSignature: &PutSignature{Digest: digestOf("1"), Key: "nobody", Text: "x"}})
	w.Refuse(RejectInvalid, Command{PutSignature: &PutSignature{Digest: "sha256:1", Key: "key a", Text: "x"}})
	w.Refuse(RejectInvalid, Command{PutSignature: &PutSignature{Digest: digestOf("1"), Key: "key a", Text: strings.Repeat("x", MaxSignature+1)}})
}

// TestOldestUnneededPackageSignatureIsDroppedAtTheLimit: the oldest signature that no kept version needs is dropped.
func TestOldestUnneededPackageSignatureIsDroppedAtTheLimit(t *testing.T) {
	w := signingWorld(t)
	w.sign(digestOf("0"), "key r")
	w.Put(NewApp("web", 1, packaged(digestOf("0"))))
	w.sign(digestOf("f"), "key r")
	w.Must(naming("shop:1", "f"))
	for i := range MaxSignatures {
		w.sign(digestOf(fmt.Sprint(i+1)), "key r")
	}
	if n := len(w.State.Image().Signatures); n != MaxSignatures {
		t.Errorf("%d signatures", n)
	}
	for digest, want := range map[string]int{digestOf("0"): 1, digestOf("f"): 1, digestOf("2"): 0, digestOf("3"): 1, digestOf(fmt.Sprint(MaxSignatures)): 1} {
		if got := w.State.SignedBy(digest); len(got) != want {
			t.Errorf("%s is signed by %v", digest, got)
		}
	}
}

// TestSigningOutlivesSnapshots: a voter that starts from a snapshot admits the same packages,
// and a restore keeps the current policy.
func TestSigningOutlivesSnapshots(t *testing.T) {
	w := signingWorld(t)
	w.sign(digestOf("1"), "key r")
	w.Put(NewApp("web", 1, packaged(digestOf("1"))))
	before := w.State
	s, err := Read(bytes.NewReader(SnapshotOf(t, w.State)))
	if err != nil {
		t.Fatal(err)
	}
	if p := s.SigningPolicy(); !p.Required || p.TrustedKeyName("key r") != "release" || s.AdmittingKey(digestOf("1")) != "key r" {
		t.Errorf("%+v", p)
	}
	w.State = s
	w.trust("second", "key s")
	w.Must(Command{SetSigning: &SetSigning{Distrust: "release"}})
	w.Must(Command{DeleteApp: &DeleteApp{Name: "web"}})
	back := before.ToRestoreCommand()
	w.Must(Command{Restore: &back})
	if a := w.App("web"); a.Signed[a.Version] != "key r" || !w.State.SigningPolicy().Required || w.State.SigningPolicy().TrustedKeyName("key r") != "" {
		t.Errorf("%+v, %+v", a, w.State.SigningPolicy())
	}
	for _, bad := range []func(*Image){
		func(im *Image) { im.Signatures = append(im.Signatures, im.Signatures...) },
		func(im *Image) { im.Signing = SigningPolicy{Required: true} },
		func(im *Image) { im.Apps[0].Signed = map[string]string{"none": "key r"} },
	} {
		im := before.Image()
		im.Apps = slices.Clone(im.Apps)
		bad(&im)
		if _, err := im.State(); err == nil {
			t.Error("a snapshot that could not have come about is read")
		}
	}
}

// TestClearedSigningPolicyLeavesNoTraceInSnapshot: a mesh that once trusted a key has the same snapshot as one that never
// did, and the snapshot survives a round trip.
func TestClearedSigningPolicyLeavesNoTraceInSnapshot(t *testing.T) {
	w := newWorld(t)
	w.trust("a", "key a")
	w.Must(Command{SetSigning: &SetSigning{Distrust: "a"}})
	data := SnapshotOf(t, w.State)
	back, err := Read(bytes.NewReader(data))
	if err != nil || !bytes.Equal(data, SnapshotOf(t, back)) {
		t.Errorf("a snapshot read and written differs: %v", err)
	}
}

// TestSigningPolicyDecidesWhichPackagesRun checks which packages a host admits, given its assignments.
func TestSigningPolicyDecidesWhichPackagesRun(t *testing.T) {
	pkg := func(digest, key string) Package {
		return Package{Artifact: digest, Program: "./run", Key: key}
	}
	far := Package{Artifact: "https://example.org/x", Digest: digestOf("3"), Program: "./run", Key: "key a"}
	sl := HostAssignments{Host: "h1", Packages: []Package{
		pkg(digestOf("1"), ""), pkg(digestOf("2"), "key a"), far, pkg(digestOf("4"), "key a"), pkg(digestOf("1"), ""),
	}, Signatures: []Signature{
		{Digest: digestOf("2"), Key: "key a", Text: "two"}, {Digest: digestOf("3"), Key: "key a", Text: "three"}, {Digest: digestOf("4"), Key: "key b", Text: "four"},
	}}
	for _, required := range []bool{true, false} {
		sl.SignaturesRequired = required
		for digest, want := range map[string]struct {
			text string
			bad  bool
		}{
			digestOf("1"): {},              // admitted before signatures were required
			digestOf("2"): {text: "two"},   // though they may be optional by now
			digestOf("3"): {text: "three"}, // at an address
			digestOf("4"): {bad: true},     // its signature is missing
			digestOf("5"): {bad: required}, // no app names it
		} {
			sig, err := sl.SignatureToVerify(digest)
			if (err != nil) != want.bad || (sig != nil) != (want.text != "") || sig != nil && sig.Text != want.text {
				t.Errorf("required %v, %s: %+v, %v", required, digest, sig, err)
			}
		}
	}
}

// TestPlanDoesNotRequirePackagesToBeSigned: a plan may name packages that are not pushed yet.
func TestPlanDoesNotRequirePackagesToBeSigned(t *testing.T) {
	w := signingWorld(t)
	put := putting(NewApp("web", 1, packaged(digestOf("1")))).PutIntents
	if p := planner.Plan(w.State, Observations{}, WhatIf{Put: put}); p.Err != nil || len(p.Changes) != 1 {
		t.Errorf("%+v", p)
	}
}

// TestPlanListsTheAppsThatTheSigningPolicyWouldRefuse: a plan reports the changes that apply would refuse, and their
// effect if they were signed.
func TestPlanListsTheAppsThatTheSigningPolicyWouldRefuse(t *testing.T) {
	w := signingWorld(t)
	w.sign(digestOf("1"), "key r")
	w.Put(NewApp("old", 1, packaged(digestOf("1"))))
	put := func(apps ...intent.App) *PutIntents { return putting(apps...).PutIntents }
	ask := put(NewApp("old", 2, packaged(digestOf("1"))), NewApp("plain", 1), NewApp("web", 1, packaged(digestOf("2"))), NewApp("far", 1, fetched(digestOf("3"))))
	obs := Observations{Settled: true, Hosts: map[string]HostObs{}}
	for _, h := range []string{"h1", "h2"} {
		obs.Hosts[h] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{SliceIndex: UpToDate, CPU: 4, Memory: 8 << 30, PortMin: 20000, PortMax: 20020}}
	}
	p := planner.Plan(w.State, obs, WhatIf{Put: ask})
	if len(p.Refused) != 2 || p.Refused[0].App != "web" || p.Refused[1].App != "far" ||
		p.Refused[0].Package != digestOf("2") || len(p.Changes) != 4 || len(p.Placed) < 4 {
		t.Fatalf("%+v", p)
	}
	_, r := w.State.Apply(w.Index+1, Command{PutIntents: ask})
	if r.Err == nil || !strings.Contains(r.Err.Error(), p.Refused[0].Reason) {
		t.Errorf("apply says %v, the plan %+v", r.Err, p.Refused)
	}
	w.Must(Command{SetSigning: &SetSigning{Trust: &SigningKey{"second", "key s"}}})
	w.Must(Command{SetSigning: &SetSigning{Distrust: "release"}})
	if p := planner.Plan(w.State, obs, WhatIf{Put: put(NewApp("old", 1, packaged(digestOf("1"))))}); len(p.Refused) > 0 {
		t.Errorf("what is as it was asks for nothing: %+v", p.Refused)
	}
	if p := planner.Plan(w.State, obs, WhatIf{Put: put(NewApp("old", 2, packaged(digestOf("1"))))}); len(p.Refused) != 1 {
		t.Errorf("its key is not trusted any more: %+v", p.Refused)
	}
}
