package state_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// appOfSize returns an app whose declaration has a little more than the given number of bytes.
func appOfSize(name string, size int) intent.App {
	return intent.App{Name: name, Count: new(1), Run: intent.Run{Command: []string{"sleep", strings.Repeat("x", size)}}}
}

// largeRestore returns a mesh with the one app "since", and a restore of 5 MB that replaces it by apps, a reflex and a placement.
func largeRestore(t *testing.T, level uint) (*World, Restore) {
	w := NewWorld(t)
	w.Must(Command{SetLevel: &RaiseFeatureLevel{Level: level}})
	w.Enrol("h1")
	before := *w
	for i := range 25 {
		w.Put(appOfSize(fmt.Sprint("app", i), 100_000))
	}
	w.Must(Command{PutIntents: &PutIntents{Intents: intent.Intents{
		Reflexes: []intent.Reflex{{Name: "rule", When: "true"}}, Senses: []intent.Sense{{Name: "sense", Command: []string{"true"}}},
		Hosts: []intent.Host{{Name: "h1"}},
	}}})
	saved := w.State.ToRestoreCommand()
	saved.Placements = []Placement{{App: "app24", Host: "h1", Version: w.App("app24").Version}}
	saved.Differs = Differs{"app/app0": {"count"}}

	w = &World{T: t, State: before.State, Index: before.Index}
	w.Heard.Read(w.State.UnpublishedEvents(0))
	w.Put(appOfSize("since", 1))
	return w, saved
}

func TestRestoreInPartsEqualsOneEntryAndChangesNothingBeforeTheLast(t *testing.T) {
	w, saved := largeRestore(t, WriterLevel)
	commands, before := w.State.RestoreCommands(saved, "id"), w.State
	if len(commands) < 4 {
		t.Fatalf("the restore has %d commands", len(commands))
	}

	for _, part := range commands[:len(commands)-1] {
		if data, err := EncodeCommand(part); err != nil || len(data) > MaxCommand {
			t.Fatalf("a part has %d bytes: %v", len(data), err)
		}
		w.Must(part)
		if !bytes.Equal(SnapshotOf(t, w.State.WithoutSecrets()), SnapshotOf(t, before.WithoutSecrets())) {
			t.Fatal("a part has changed the mesh")
		}
		// A voter may get the parts by a snapshot.
		var err error
		if w.State, err = Read(bytes.NewReader(SnapshotOf(t, w.State))); err != nil {
			t.Fatal(err)
		}
	}
	w.Must(commands[len(commands)-1])

	want, _ := before.Apply(w.Index, Command{Restore: &saved})
	if len(want.Apps()) != 25 || len(want.Placements()) != 1 || !bytes.Equal(SnapshotOf(t, w.State), SnapshotOf(t, want)) {
		t.Errorf("the parts give %d apps and %d copies; one entry gives another state", len(w.State.Apps()), len(w.State.Placements()))
	}
}

func TestRestoreWithoutAllItsPartsIsRejected(t *testing.T) {
	w, saved := largeRestore(t, WriterLevel)
	first, second := w.State.RestoreCommands(saved, "first"), w.State.RestoreCommands(saved, "second")
	last, size := len(first)-1, len(SnapshotOf(t, w.State))

	w.Refuse(RejectConflict, first[last])
	w.Must(first[0])
	w.Refuse(RejectConflict, first[2])
	w.Refuse(RejectConflict, first[last])

	w.Must(second[0])
	w.Refuse(RejectConflict, first[1])
	for _, part := range second[1:last] {
		w.Must(part)
	}
	w.Refuse(RejectConflict, first[last])

	w.Must(Command{Heartbeat: &Heartbeat{}, At: (2 * time.Hour).Milliseconds()})
	w.Refuse(RejectConflict, second[last])
	if got := len(SnapshotOf(t, w.State)); got != size {
		t.Errorf("the state had %d bytes, and has %d after the abandoned restore", size, got)
	}
}

func TestRestoreThatFitsOneEntryNeedsNoNewLevel(t *testing.T) {
	w, saved := largeRestore(t, BatchLevel)
	commands := w.State.RestoreCommands(saved, "id")
	if err := ThisRelease().CheckCommand(commands[0], BatchLevel); len(commands) != 1 || err != nil {
		t.Errorf("%d commands: %v", len(commands), err)
	}

	for range 3 {
		saved.Apps = append(saved.Apps, saved.Apps...)
	}
	if err := ThisRelease().CheckCommand(w.State.RestoreCommands(saved, "id")[0], BatchLevel); err == nil {
		t.Error("a voter of an earlier release would get a part")
	}
}

func TestDeclarationsMayNotGrowBeyondTheLimitOfAMesh(t *testing.T) {
	const limit = 100_000
	put := func(a intent.App) Command {
		return Command{PutIntents: &PutIntents{Intents: intent.Intents{Apps: []intent.App{a}}.Normalize(), Set: "set", Prune: true}}
	}
	w := NewWorld(t)
	for version := range 3 { // with the declaration itself, these are four times 20,000 bytes
		if why := CheckGrowthUpTo(w.State, put(appOfSize("web", 20_000+version)), limit); why != nil {
			t.Fatal(why)
		}
		w.Must(put(appOfSize("web", 20_000+version)))
	}

	next := put(appOfSize("web", 20_003))
	if why := CheckGrowthUpTo(w.State, next, limit); why == nil || why.Kind != RejectLimit {
		t.Errorf("a fourth version: %v", why)
	}
	w.Must(Command{PutSecret: &PutSecret{Name: "key", Value: SecretValue{Version: 1, ID: "first"}}})
	secret := Command{PutSecret: &PutSecret{Name: "key", Value: SecretValue{Version: 2, ID: "second"}, Apps: map[string]string{"web": "next"}}}
	web := w.App("web").Spec
	web.Secrets = map[string]intent.Secret{"key": {Version: 1}}
	w.Must(put(web)) // the state machine has no such limit
	if why := CheckGrowthUpTo(w.State, secret, limit); why == nil {
		t.Error("a secret may add a version")
	}

	for _, c := range []Command{put(web), put(appOfSize("other", 1))} {
		if why := CheckGrowthUpTo(w.State, c, 1); why != nil {
			t.Errorf("a change that adds nothing: %v", why)
		}
	}
}
