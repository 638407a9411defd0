package state_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/planner"
	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

// seeded returns a state with something in every field, and commands.
func seeded(t testing.TB) (*State, []Command) {
	w := newWorld(t)
	w.Enrol("h1", "h2")
	w.Put(NewApp("web", 2, func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {}} }))
	one := 1
	commands := []Command{
		{
			Place: &UpdatePlacements{
				Put: []Placement{{App: "web", N: 1, Host: "h1", Version: w.App("web").Version, Ports: map[string]int{"http": 20000}}},
			}, RequestID: "r",
		},
		{SetRunning: &SetRunning{App: "web", N: &one, Stopped: true}},
		{PutToken: &PutToken{ID: "t", Role: "host", Hash: []byte{1, 2}}},
		{SetDrain: &SetDrain{Host: "h2", Drain: DrainDraining}},
		{SetRollout: &SetRollout{App: "web", Rollout: Rollout{Version: w.App("web").Version, Started: w.App("web").Rollout.Started, Outcome: OutcomeDone}}},
		{RestartApp: &RestartApp{App: "web"}},
		{Restore: &Restore{MeshID: "mesh-id", Era: 3, Apps: []App{w.App("web")}}},
		{Heartbeat: &Heartbeat{}},
	}
	for _, c := range commands {
		w.Must(c)
	}
	return w.State, commands
}

func TestSnapshotRefusesDamage(t *testing.T) {
	s, _ := seeded(t)
	data := SnapshotOf(t, s)
	for i := range data {
		bad := bytes.Clone(data)
		bad[i] ^= 0x40
		if _, err := Read(bytes.NewReader(bad)); err == nil {
			t.Fatalf("a flipped bit in byte %d went unnoticed", i)
		}
	}
	for i := range data {
		if _, err := Read(bytes.NewReader(data[:i])); err == nil {
			t.Fatalf("a snapshot cut to %d bytes was read", i)
		}
	}
	if err := s.Write(failing{}); err == nil {
		t.Error("a failed write went unnoticed")
	}
}

type failing struct{}

func (failing) Write([]byte) (int, error) { return 0, errors.New("disk full") }

// Images that no history could have made are refused, checksum or not.
func TestSnapshotWithInconsistentStateIsRefused(t *testing.T) {
	s, _ := seeded(t)
	for name, spoil := range map[string]func(*Image){
		"twice":           func(im *Image) { im.Hosts = append(im.Hosts, im.Hosts[0]) },
		"host missing":    func(im *Image) { im.Placements[0].Host = "h9" },
		"app missing":     func(im *Image) { im.Apps = nil },
		"version missing": func(im *Image) { im.Apps[0].Version = "x" },
		"placed version":  func(im *Image) { im.Placements[0].Version = "x" },
		"number":          func(im *Image) { im.Placements[0].N = -1 },
		"app name":        func(im *Image) { im.Apps = append(im.Apps, App{}) },
		"host name":       func(im *Image) { im.Hosts = append(im.Hosts, HostImage{}) },
		"stopped copies":  func(im *Image) { im.Apps[0].StoppedCopies = []int{2, 1} },
	} {
		im := s.Image()
		spoil(&im)
		if _, err := im.State(); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func FuzzDecodeCommand(f *testing.F) {
	s, commands := seeded(f)
	for _, c := range commands {
		data, err := EncodeCommand(c)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := DecodeCommand(data)
		if err != nil {
			return
		}
		next, _ := s.Apply(s.Revision()+1, c)
		if _, err := Read(bytes.NewReader(SnapshotOf(t, next))); err != nil {
			t.Errorf("%+v makes a state that cannot be restored: %v", c, err)
		}
	})
}

func FuzzRead(f *testing.F) {
	s, _ := seeded(f)
	data := SnapshotOf(f, s)
	f.Add(data)
	body := data[SnapshotHeader : len(data)-32]
	f.Add(body)
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = Read(bytes.NewReader(data))
		var im Image // past the checksum, where the fuzzer would never get
		if DecodeImage(data, &im) != nil {
			return
		}
		s, err := im.State()
		if err != nil {
			return
		}
		obs := Observations{Settled: true, Hosts: map[string]HostObs{}}
		for _, h := range s.Hosts() {
			obs.Hosts[h.Name] = HostObs{Alive: true, Reported: true, HostFacts: HostFacts{SliceIndex: UpToDate, PortMin: 1, PortMax: 9, CPU: 1, Memory: 1}}
		}
		planner.Status(s, obs)
	})
}
