package virtual

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

const (
	thisRelease = 0
	belowFloor  = state.MinLevel - 1
)

// install restarts the agents of hosts in turn, with the release of a level.
func install(level uint, hosts ...*Host) {
	for _, h := range hosts {
		h.Stop()
		h.level = level
		h.Start()
		Sleep(20 * time.Second)
	}
}

func meshLevel(m *Mesh) uint {
	snapshot, err := client.New(hidden.With(client.Config{}, m.Hosts[0].Client)).Snapshot(m.t.Context())
	m.must("save a snapshot", err)
	saved, err := state.ReadBackup(bytes.NewReader(snapshot.Data))
	m.must("read the snapshot", err)
	return saved.State.FeatureLevel()
}

// formBelowFloor makes a mesh of three voters that have just been upgraded to the floor's release, so that the mesh has
// not risen yet. It runs three copies of web, and the singleton lock on the first host.
func formBelowFloor(m *Mesh) {
	m.Hosts[0].level = belowFloor
	m.Found()
	install(state.MinLevel, m.Hosts[0])
	for _, h := range m.Hosts[1:] {
		h.level = state.MinLevel
		m.Join(h)
	}
	m.AwaitVoters(time.Minute, 3)

	lock := App("lock", 1)
	lock.Singleton, lock.Count, lock.Place.Host = true, nil, m.Hosts[0].Name
	m.Apply(App("web", 3), lock)
	m.AwaitReady(time.Minute, "web", 3)
	m.AwaitReady(time.Minute, "lock", 1)
	if level := meshLevel(m); level != belowFloor {
		m.t.Fatalf("the mesh has level %d", level)
	}
}

func runningCopies(m *Mesh) []Span {
	return slices.Concat(m.History().Running("web"), m.History().Running("lock"))
}

func expectRefusal(m *Mesh, words ...string) {
	m.t.Helper()
	err := m.TryApply(m.t.Context(), []intent.App{App("new", 1)}, m.Hosts[0])
	for _, want := range words {
		if api.CodeOf(err) != api.CodeRejected || !strings.Contains(err.Error(), want) {
			m.t.Errorf("an apply gets %v, want a refusal with %q", err, want)
		}
	}
}

func expectMeshGoesOn(m *Mesh) {
	m.t.Helper()
	Sleep(30 * time.Second)
	if level := meshLevel(m); level != state.MinLevel {
		m.t.Errorf("the mesh has level %d", level)
	}
	m.Apply(App("new", 1))
	m.AwaitReady(time.Minute, "new", 1)
}

func forceRemoval(m *Mesh, h *Host) {
	h.MayLeave()
	_, err := client.New(hidden.With(client.Config{}, m.Hosts[0].Client)).RemoveHost(m.t.Context(), h.Name, api.RemoveRequest{Force: true}, time.Minute)
	m.must("remove "+h.Name, err)
}

func TestVoterBelowTheFloorIsNamedWhileCopiesRunOn(t *testing.T) {
	for name, wayOut := range map[string]func(*Mesh, *Host){
		"upgrade": func(_ *Mesh, old *Host) { install(state.MinLevel, old) },
		"remove": func(m *Mesh, old *Host) {
			old.Crash()
			Sleep(time.Minute)
			awaitTroubleOfKind(m, troubles.VoterBlocksMesh)
			forceRemoval(m, old)
		},
	} {
		t.Run(name, func(t *testing.T) {
			Run(t, Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
				formBelowFloor(m)
				before, old := runningCopies(m), m.Hosts[2]
				install(belowFloor, old)
				install(thisRelease, m.Hosts[:2]...)
				for m.Leader() == old {
					old.Stop()
					Sleep(10 * time.Second)
					old.Start()
				}

				Sleep(5 * time.Minute) // many times the life of a lease
				expectRefusal(m, "voter "+old.Name+" runs a release before 0.6", "ganglion remove "+old.Name+" --force")
				if got := awaitTroubleOfKind(m, troubles.VoterBlocksMesh); got.Level != troubles.Critical || !strings.Contains(got.Text, old.Name) {
					t.Errorf("the trouble is %+v", got)
				}
				if now := runningCopies(m); !slices.Equal(now, before) {
					t.Errorf("the copies were %v, and are %v", before, now)
				}

				wayOut(m, old)
				expectMeshGoesOn(m)
			})
		})
	}
}

// After a power cut, gossip knows nothing of a voter that stays off.
func TestSilentVoterIsNotTakenForAnOldOne(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1, Uncounted: true}, func(t *testing.T, m *Mesh) {
		formBelowFloor(m)
		for _, h := range m.Hosts {
			h.Crash()
			h.level = thisRelease
		}
		silent := m.Hosts[2]
		m.Hosts[0].Start()
		m.Hosts[1].Start()

		Sleep(2 * time.Minute)
		expectRefusal(m, "the release of voter "+silent.Name+" is not known yet")
		if got := awaitTroubleOfKind(m, troubles.VoterBlocksMesh); !strings.Contains(fmt.Sprint(got), "not known yet") {
			t.Errorf("the trouble is %+v", got)
		}
		if running := runningCopies(m); len(m.History().Running("web")) > 2 {
			t.Errorf("the leader has planned below the floor: %v", running)
		}

		silent.Start()
		expectMeshGoesOn(m)
	})
}

func TestHostBelowTheFloorIsATroubleAndGetsNoNewCopy(t *testing.T) {
	Run(t, Config{Hosts: 2, Seed: 1}, func(t *testing.T, m *Mesh) {
		old := m.Hosts[1]
		old.voter = "never"
		m.Form()
		m.Apply(App("web", 2))
		m.AwaitReady(time.Minute, "web", 2)
		before := m.History().On(old.Name)

		install(belowFloor, old)
		if got := awaitTroubleOfKind(m, troubles.HostTooOld); !strings.Contains(got.Text, old.Name) {
			t.Errorf("the trouble is %+v", got)
		}
		m.Apply(App("new", 4))
		m.AwaitReady(time.Minute, "new", 4)
		Sleep(5 * time.Minute)
		if now := m.History().On(old.Name); len(before) != 1 || !slices.Equal(now, before) {
			t.Errorf("the old host ran %v, and now %v", before, now)
		}

		install(state.MinLevel, old)
		m.Apply(App("later", 2))
		m.Await(time.Minute, "the upgraded host gets a copy", func(context.Context) error {
			if now := m.History().On(old.Name); len(now) == 1 {
				return fmt.Errorf("it runs %v", now)
			}
			return nil
		})
	})
}
