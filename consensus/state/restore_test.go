package state_test

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// memory records the value of each index, to check that no index is reused.
type memory struct {
	generations map[string]string          // copy and generation → placement
	modified    map[string]string          // app and modified → declaration
	slices      map[string]HostAssignments // last of each host
}

func newMemory() *memory {
	return &memory{generations: map[string]string{}, modified: map[string]string{}, slices: map[string]HostAssignments{}}
}

// look checks a state against all earlier states.
func (m *memory) look(t *rapid.T, s *State) {
	once := func(in map[string]string, key, what string) {
		if before, ok := in[key]; ok && before != what {
			t.Fatalf("%s means two things:\n%s\n%s", key, before, what)
		}
		in[key] = what
	}
	for _, p := range s.Placements() {
		once(m.generations, fmt.Sprintf("%s generation %d", p.Key(), p.Generation), fmt.Sprintf("%+v", p))
	}
	for _, a := range s.Apps() {
		spec, err := EncodeStored(a.Spec)
		if err != nil {
			t.Fatal(err)
		}
		once(m.modified, fmt.Sprintf("%s modified %d", a.Spec.Name, a.Modified), fmt.Sprintf("%x %q %v %v", spec, a.Set, a.Stopped, a.StoppedCopies))
	}
	for _, h := range s.Hosts() {
		now, last := s.AssignmentsOf(h.Name), m.slices[h.Name]
		if now.Era < last.Era || now.Era == last.Era && now.Index < last.Index {
			t.Fatalf("%s is told (%d, %d) after (%d, %d)", h.Name, now.Era, now.Index, last.Era, last.Index)
		}
		if now.Era == last.Era && now.Index == last.Index && !reflect.DeepEqual(now, last) {
			t.Fatalf("two slices at one index:\n%+v\n%+v", last, now)
		}
		m.slices[h.Name] = now
	}
}

// In any history, a restore counts as newer (no older assignments, S3) and declares the
// content of the backup. It touches neither unchanged declarations nor state that users do not
// declare.
func TestRestoreAdvancesTheRevision(t *testing.T) {
	restored, foreign := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		s, index, mem := New(), uint64(0), newMemory()
		apply := func(c Command) Result {
			data, err := EncodeCommand(c)
			if err != nil {
				return Result{} // text that cannot be encoded
			}
			decoded, err := DecodeCommand(data)
			if err != nil {
				t.Fatal(err)
			}
			index++
			next, r := s.Apply(index, decoded)
			s = next
			mem.look(t, s)
			return r
		}
		apply(Command{Found: &InitializeMesh{MeshID: "m", Name: "main"}})
		for _, host := range []string{"a", "b", "c"} {
			apply(Command{EnrolHost: &EnrolHost{Name: host, ID: "id-" + host}})
		}
		var saved []*State
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			switch rapid.IntRange(0, 5).Draw(t, "do") {
			case 0:
				saved = append(saved, s)
			case 1:
				if len(saved) == 0 {
					continue
				}
				c := rapid.SampledFrom(saved).Draw(t, "backup").ToRestoreCommand()
				if rapid.IntRange(0, 9).Draw(t, "foreign") == 0 {
					c.MeshID = "other"
				}
				before := s
				r := apply(Command{Restore: &c})
				if c.MeshID != "m" {
					foreign++
					if r.Err == nil || r.Err.Kind != RejectConflict || !strings.Contains(r.Err.Why, "another mesh") {
						t.Fatalf("of another mesh: %+v", r)
					}
					continue
				}
				restored++
				checkRestored(t, before, s, c, r)
			case 2:
				obs := drawObservations(t)
				for _, c := range planner.Decide(s, obs).Commands {
					apply(c)
				}
			default:
				apply(drawCommand(t))
			}
		}
		checkInvariants(t, s)
	})
	if restored == 0 || foreign == 0 {
		t.Errorf("%d restores, %d of another mesh: nothing was tested", restored, foreign)
	}
}

func checkRestored(t *rapid.T, before, after *State, c Restore, r Result) {
	if r.Err != nil {
		t.Fatalf("restore: %v", r.Err)
	}
	if after.Era() <= before.Era() || after.Era() <= c.Era {
		t.Fatalf("era %d after %d, the backup's %d", after.Era(), before.Era(), c.Era)
	}
	if !reflect.DeepEqual(before.Tokens(), after.Tokens()) ||
		!reflect.DeepEqual(before.Trust(), after.Trust()) || !reflect.DeepEqual(before.Hosts(), after.Hosts()) ||
		!reflect.DeepEqual(before.Leases(), after.Leases()) {
		t.Fatal("the roster, tokens, keys or leases changed")
	}
	if len(after.Apps()) != len(c.Apps) {
		t.Fatalf("%d apps, the backup has %d", len(after.Apps()), len(c.Apps))
	}
	for _, want := range c.Apps {
		name := want.Spec.Name
		got, _ := after.App(name)
		if got.Created > after.Revision() || got.Modified > after.Revision() || got.RestartAt > after.Revision() {
			t.Fatalf("an index from the future: %+v", got)
		}
		if !SameStored(got.Spec, want.Spec) || got.Set != want.Set || got.Stopped != want.Stopped || fmt.Sprint(got.StoppedCopies) != fmt.Sprint(want.StoppedCopies) {
			t.Fatalf("app %+v, the backup has %+v", got, want)
		}
		now, had := before.App(name)
		if had && SameStored(now.Spec, want.Spec) && now.Stopped == want.Stopped && fmt.Sprint(now.StoppedCopies) == fmt.Sprint(want.StoppedCopies) &&
			!reflect.DeepEqual(before.PlacementsOf(name), after.PlacementsOf(name)) {
			t.Fatalf("%s is as it was, and yet its copies were touched", name)
		}
	}
}

// The data of another mesh has a number from another log, which may be above all indexes of this one.
func TestAppRestoredFromAnotherMeshRecoversItsDataFromABackup(t *testing.T) {
	w := NewWorld(t)
	w.Enrol("h1")
	spec := NewApp("db", 1, func(a *intent.App) { a.Volumes = map[string]intent.Volume{"data": {}} })
	home := Home{Host: "h1", HostID: "former", Data: Data{ID: 1 << 20}, Requested: 1 << 20, Checkpoint: Checkpoint{Filled: "state"}}
	saved := Restore{MeshID: "other", Apps: []App{{Spec: spec, Version: w.State.VersionOf(spec), Homes: []Home{home}}}}
	w.Must(Command{Restore: new(saved.AdaptedToMesh(w.State))})
	w.Must(Command{MoveCopy: &MoveCopy{App: "db", Host: "h1", Source: Source{Target: "disk", Snapshot: "0123abcd"}}})
	x, ok := w.State.Transfer(CopyKey{App: "db"})
	if !ok {
		t.Fatal("the recovery has ended at once")
	}
	w.Must(Command{SetTransfer: &AdvanceTransfer{Copy: CopyKey{App: "db"}, ID: x.ID, Arrived: true}})
	if h, _ := w.App("db").DataLocation(0); h.DataIsInOtherMesh() || w.State.DataHostIsGone(h) || h.Requested > x.ID {
		t.Errorf("the home is %+v", h)
	}
}

func TestCorruptOrTruncatedSnapshotFileIsRefused(t *testing.T) {
	s, _ := seeded(t)
	var file bytes.Buffer
	if err := (Backup{State: s}).Write(&file); err != nil {
		t.Fatal(err)
	}
	data := file.Bytes()
	for i := range data {
		bad := bytes.Clone(data)
		bad[i] ^= 0x40
		if _, err := ReadBackup(bytes.NewReader(bad)); err == nil {
			t.Fatalf("a flipped bit in byte %d went unnoticed", i)
		}
		if _, err := ReadBackup(bytes.NewReader(data[:i])); err == nil || !strings.Contains(err.Error(), "short") {
			t.Fatalf("a file cut to %d bytes: %v", i, err)
		}
	}
	if _, err := ReadBackup(bytes.NewReader(SnapshotOf(t, s))); err == nil || !strings.Contains(err.Error(), "is not a file of ganglion snapshot save") {
		t.Errorf("a snapshot of Raft's: %v", err)
	}
	if err := (Backup{State: s}).Write(failing{}); err == nil {
		t.Error("a failed write went unnoticed")
	}
}

func FuzzReadBackup(f *testing.F) {
	s, _ := seeded(f)
	var file bytes.Buffer
	if err := (Backup{State: s, Seen: Observations{Hosts: map[string]HostObs{"h1": {Copies: map[CopyKey]CopyObs{{App: "web", N: 1}: {}}}}}}).Write(&file); err != nil {
		f.Fatal(err)
	}
	f.Add(file.Bytes()[SnapshotHeader : file.Len()-32])
	f.Fuzz(func(t *testing.T, body []byte) {
		b, err := DecodeBackup(body) // past the checksum, where the fuzzer would never get
		if err != nil {
			return
		}
		planner.Plan(b.State, b.Seen, WhatIf{})
		c := b.State.ToRestoreCommand()
		c.MeshID = s.MeshID()
		next, _ := s.Apply(s.Revision()+1, Command{Restore: &c})
		if _, err := Read(bytes.NewReader(SnapshotOf(t, next))); err != nil {
			t.Errorf("%+v makes a state that cannot be read: %v", c, err)
		}
	})
}
