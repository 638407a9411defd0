package planner

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	. "github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// shorthanded is a mesh that lacks one host, and an app whose copy there no other host
// takes.
type shorthanded struct {
	*sim
	spec intent.App
	away string // the host
	how  string // off, drained or removed
	kind string // the constraint that binds the copy to the host
}

func newShorthanded(t *testing.T, seed int) *shorthanded {
	s := &shorthanded{sim: &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(uint64(seed), 21)), hosts: map[string]*simHost{}, excused: map[string]bool{}}}
	hosts := 3 + s.rnd.IntN(3)
	for i := range hosts {
		s.addHost(fmt.Sprintf("h%d", i+1), []string{"a", "b"}[i%2])
	}
	s.kind = []string{"static port", "per_host", "keep"}[s.rnd.IntN(3)]
	s.spec = NewApp("web", hosts, func(a *intent.App) {
		a.Update.Parallel, a.Update.Canary = 1+s.rnd.IntN(2), s.rnd.IntN(3)
		a.Update.Deadline = 30 * intent.Second
		switch s.kind {
		case "static port":
			a.Ports = map[string]intent.Port{"http": {Static: 80}}
		case "per_host":
			a.Count, a.PerHost = nil, true
		case "keep":
			a.Disconnect.Policy = intent.DisconnectKeep
		}
	})
	s.bringOut("well")
	s.until(t, 60, "first placement", func() bool { return s.App("web").Rollout.Outcome == OutcomeDone })
	s.away, s.how = s.names[s.rnd.IntN(hosts)], []string{"off", "drained", "removed"}[s.rnd.IntN(3)]
	return s
}

func (s *shorthanded) bringOut(goes string) {
	s.spec.Run.Env = map[string]string{"GOES": goes, "V": fmt.Sprint(s.now)}
	s.say("user: apply %s", goes)
	s.Put(s.spec)
}

// until advances time until a condition holds, for a limited number of seconds.
func (s *shorthanded) until(t *testing.T, most int, what string, is func() bool) {
	t.Helper()
	for range most {
		if s.tick(); is() {
			return
		}
	}
	s.mistake("%s: not within %d s (%s, %s %s): %+v", what, most, s.kind, s.away, s.how, s.App("web").Rollout)
}

// leave takes the host away.
func (s *shorthanded) leave(t *testing.T) {
	s.say("%s is to be %s", s.away, s.how)
	if s.how == "off" {
		h := s.hosts[s.away]
		h.dead, h.since, h.procs = true, s.now, map[CopyKey]*proc{}
		return
	}
	s.Must(Command{SetDrain: &SetDrain{Host: s.away, Drain: DrainDraining, Removing: s.how == "removed", MayStop: s.how == "drained"}})
	s.until(t, 60, "drain", func() bool {
		h, _ := s.State.Host(s.away)
		return h.Drain == DrainDrained
	})
	if s.how == "removed" {
		s.Must(Command{RemoveHost: &RemoveHost{Name: s.away, ID: "id-" + s.away, Drained: true}})
		delete(s.hosts, s.away)
		s.names = without(s.names, s.away)
	}
}

// at counts the copies that are placed at a version, those on the missing host aside.
func (s *shorthanded) at(version string) (n int) {
	for _, p := range s.State.PlacementsOf("web") {
		if p.Version == version && p.Host != s.away && !p.Surge {
			n++
		}
	}
	return n
}

// TestMissingHostsDoNotBlockARollout: a host is off, drained or removed, and no other takes its
// copy. A good version reaches all other copies, and the rollout ends when they are ready. A
// bad version is rolled back for its own failure. When the host returns, its copy gets the
// proven version.
func TestMissingHostsDoNotBlockARollout(t *testing.T) {
	ends := map[string]int{}
	for _, seed := range seeds(t, histories*2) {
		s := newShorthanded(t, seed)
		s.leave(t)
		for range s.rnd.IntN(12) { // also in the moment in which it goes
			s.tick()
		}
		others := len(s.names)
		if s.how != "removed" {
			others--
		}
		s.bringOut("well")
		good := s.App("web").Version
		each := int(s.spec.Update.HealthyFor.Std().Seconds()) + 6
		s.until(t, 15+each*(others+1), "a good version", func() bool { return s.App("web").Rollout.Outcome != "" })
		if now := s.App("web"); now.Rollout.Outcome != OutcomeDone || now.Version != good || s.at(good) < others {
			s.mistake("%d of %d copies were changed: %+v", s.at(good), others, now.Rollout)
		}
		s.bringOut("bad")
		s.until(t, 15+each*(others+1), "a bad version", func() bool { return s.App("web").Rollout.Outcome != "" })
		if now := s.App("web"); now.Rollout.Outcome != OutcomeRolledBack || now.Version != good || !strings.Contains(now.Rollout.Reason, "exec format error") {
			s.mistake("a bad version ends as %+v", now.Rollout)
		}
		s.back(t, good)
		ends[s.kind+", "+s.how]++
		if len(s.mistakes) > 0 {
			t.Fatalf("seed %d:\n%s\n\n%s", seed, strings.Join(s.log, "\n"), strings.Join(s.mistakes, "\n"))
		}
	}
	if len(ends) < 9 {
		tiertest.TooFew(t, "too few cases: %v", ends)
	}
}

// back has the host return, if it can.
func (s *shorthanded) back(t *testing.T, proved string) {
	if s.how == "removed" {
		return
	}
	s.revive(s.hosts[s.away])
	s.Must(Command{SetDrain: &SetDrain{Host: s.away, Drain: DrainNone}})
	s.until(t, 60, "the copy of the host that is back", func() bool {
		for _, st := range Status(s.State, s.observe()) {
			if st.State != AppSteady || st.Ready != len(s.names) {
				return false
			}
		}
		all := s.at(proved)
		for _, p := range s.State.PlacementsOn(s.away) {
			if p.Version == proved {
				all++
			}
		}
		return all == len(s.names)
	})
}

// TestRolloutFailsAfterTwoHostsDieWithTheNewVersion: losing one host with a version on trial counts as chance.
// After two, the rollout stops and fails.
func TestRolloutFailsAfterTwoHostsDieWithTheNewVersion(t *testing.T) {
	s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(1, 22)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
	for i := range 9 {
		s.addHost(fmt.Sprintf("h%d", i+1), "a")
	}
	spec := NewApp("web", 1, func(a *intent.App) {
		a.Count, a.PerHost, a.Update.Deadline = nil, true, 30*intent.Second
		a.Run.Env = map[string]string{"GOES": "well"}
	})
	s.Put(spec)
	s.settle(t, 20)
	good := s.App("web").Version
	spec.Run.Env = map[string]string{"GOES": "slow"}
	s.Put(spec)
	bad, dead := s.App("web").Version, 0
	for range 150 {
		s.tick()
		for _, p := range s.State.PlacementsOf("web") {
			if h := s.hosts[p.Host]; p.Version == bad && !h.dead && len(h.procs) > 0 {
				h.dead, h.since, h.procs = true, s.now, map[CopyKey]*proc{}
				dead++
			}
		}
	}
	now := s.App("web")
	if dead != 2 || now.Version != good || !strings.Contains(now.Rollout.Reason, "were lost with it") {
		t.Errorf("%d hosts were lost: %+v\n%s", dead, now.Rollout, strings.Join(s.log, "\n"))
	}
}

// A copy that a user had stopped comes back stopped with its host.
func TestStoppedCopyStaysStoppedAfterItsHostIsDrainedAndUndrained(t *testing.T) {
	s := &sim{World: NewWorld(t), rnd: rand.New(rand.NewPCG(1, 23)), hosts: map[string]*simHost{}, excused: map[string]bool{}}
	for _, name := range []string{"h1", "h2", "h3"} {
		s.addHost(name, "a")
	}
	s.Put(NewApp("web", 3, func(a *intent.App) { a.Ports = map[string]intent.Port{"http": {Static: 80}} }))
	s.settle(t, 20)
	on, _ := s.State.Placement(CopyKey{App: "web", N: 1})
	s.Must(Command{SetRunning: &SetRunning{App: "web", N: new(1), Stopped: true}})
	s.settle(t, 20)
	for _, drain := range []SetDrain{{Host: on.Host, Drain: DrainDraining, MayStop: true}, {Host: on.Host, Drain: DrainNone}} {
		s.Must(Command{SetDrain: &drain})
		s.settle(t, 20)
		p, placed := s.State.Placement(CopyKey{App: "web", N: 1})
		if placed != (drain.Drain == DrainNone) || placed && !p.Stopped {
			t.Errorf("after %+v: %+v, placed %t", drain, p, placed)
		}
	}
}
