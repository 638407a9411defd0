package virtual

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func hostNames(hosts []*Host) (names []string) {
	for _, h := range hosts {
		names = append(names, h.Name)
	}
	return names
}

func tryRecover(ctx context.Context, at *Host, lost ...*Host) (plan api.QuorumPlan, err error) {
	return plan, at.Post(ctx, "/v1/recover", nil, api.QuorumRequest{Lost: hostNames(lost)}, &plan)
}

func (m *Mesh) recoverAt(at *Host, lost ...*Host) api.QuorumPlan {
	m.t.Helper()
	for _, h := range lost {
		h.removed = true
	}
	plan, err := tryRecover(m.t.Context(), at, lost...)
	m.must("recover", err)
	return plan
}

func (m *Mesh) but(hosts ...*Host) []*Host {
	return slices.DeleteFunc(slices.Clone(m.Hosts), func(h *Host) bool { return slices.Contains(hosts, h) })
}

// stored is an app with a volume on one host.
func stored(name string, on *Host) intent.App {
	a := App(name, 1)
	a.Place.Host, a.Volumes = on.Name, map[string]intent.Volume{"data": {}}
	return a
}

// fill applies an app with a volume, and writes a file there.
func (m *Mesh) fill(app intent.App, via ...*Host) (file string) {
	m.t.Helper()
	m.must("apply "+app.Name, m.TryApply(m.t.Context(), []intent.App{app}, via...))
	on, _ := m.moved(time.Minute, app.Name, "")
	file = filepath.Join(m.Host(on).CopyDir(app.Name+"/0"), "state/row")
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte("row"), 0o644)); err != nil {
		m.t.Fatal(err)
	}
	return file
}

// awaitGivenWay waits until hosts have stopped their copies and left the mesh.
func (m *Mesh) awaitGivenWay(hosts ...*Host) {
	m.t.Helper()
	m.Await(3*time.Minute, "the lost hosts give way", func(context.Context) error {
		for _, h := range hosts {
			if h.Up() || len(m.History().On(h.Name)) > 0 {
				return fmt.Errorf("%v runs %v", h, m.History().On(h.Name))
			}
		}
		return nil
	})
}

// tokens returns the fencing tokens of an app that a host has got, in order.
func (f *freshness) tokens(host, app string) (list []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, sl := range f.past[host] {
		for _, l := range sl.Leases {
			if l.App == app {
				list = append(list, l.Token)
			}
		}
	}
	return list
}

// Two of three voters are lost, and the third may lag. The recovery may be killed, and the lost
// voters return at some time, from a power cut or from a partition in which they have run on.
func TestQuorumIsRecoveredAfterLosingTwoOfThreeVoters(t *testing.T) {
	var adopted atomic.Int64
	t.Cleanup(func() {
		if adopted.Load() == 0 {
			tiertest.TooFew(t, "no survivor has lagged")
		}
	})
	seeds(t, 12, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 34))
		coin := func() bool { return rng.IntN(2) == 0 }
		upTo := func(d time.Duration) { Sleep(time.Duration(rng.Int64N(int64(d)))) }
		Run(t, Config{Hosts: 3 + rng.IntN(3), Seed: seed, Settle: 2 * time.Minute}, func(t *testing.T, m *Mesh) {
			for _, h := range m.Hosts[3:] {
				if seed%3 != 0 { // else it may replace the lagging voter, and have the best log
					h.voter = "never"
				}
			}
			m.Form()
			voters := m.AwaitVoters(time.Minute, 3)
			voter := m.Host(voters[rng.IntN(3)])
			lost := slices.DeleteFunc(m.but(voter), func(h *Host) bool { return !slices.Contains(voters, h.Name) })
			left := m.but(lost...)
			web := App("web", 4)
			web.Disconnect.Grace = intent.Hour // the lagging voter keeps its copies
			m.Apply(web, singleton("one"))
			m.AwaitReady(time.Minute, "web", 4)
			m.AwaitReady(time.Minute, "one", 1)
			files := []string{m.fill(stored("kept", voter)), m.fill(stored("away", lost[0]))}
			wanted := map[string]int{"web": 4, "one": 1, "kept": 1}

			if rest := m.but(voter); len(left) > 1 && rng.IntN(4) > 0 {
				m.Isolate(voter)
				for _, h := range left {
					if h != voter {
						files, wanted["late-"+h.Name] = append(files, m.fill(stored("late-"+h.Name, h), rest...)), 1
					}
				}
			}
			runOn := coin()
			for _, h := range lost {
				if h.removed = true; !runOn {
					h.Crash()
				}
			}
			m.Heal()
			m.Isolate(lost...)
			upTo(30 * time.Second)
			before := m.History().Running("")

			if at := left[rng.IntN(len(left))]; coin() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rng.Int64N(int64(8*time.Second))))
				_, _ = tryRecover(ctx, at, lost...)
				cancel()
				killed := []*Host{voter, at}[rng.IntN(2)]
				killed.Kill()
				killed.Start()
			}
			adopted.Add(int64(len(m.recoverAt(left[rng.IntN(len(left))], lost...).Adopted)))
			upTo(time.Minute)
			m.Heal()
			for _, h := range lost {
				if !h.On() {
					upTo(2 * time.Second)
					h.Start()
				}
			}
			m.awaitGivenWay(lost...)
			m.AwaitVoters(2*time.Minute, targetVoters(len(slices.DeleteFunc(slices.Clone(left), func(h *Host) bool { return h.voter == "never" }))))
			Sleep(2 * time.Minute) // hosts look for the files of deleted apps
			for app, count := range wanted {
				m.AwaitReady(time.Minute, app, count)
			}

			h := m.History()
			if leaders := slices.DeleteFunc(h.Reigns, func(r Reign) bool { return r.Over }); len(leaders) != 1 {
				t.Errorf("the leaders are %v", leaders)
			}
			for _, file := range files {
				if _, err := os.Stat(file); err != nil {
					t.Error(err)
				}
			}
			for _, s := range before {
				if s.Copy.App != "one" && slices.Contains(left, m.Host(s.Host)) && !slices.Contains(h.Running(""), s) {
					t.Errorf("a copy has restarted: %v", s)
				}
			}
			last := m.freshness.tokens(h.Running("one")[0].Host, "one")
			for _, host := range m.Hosts {
				if seen := m.freshness.tokens(host.Name, "one"); !slices.IsSorted(seen) ||
					slices.Contains(left, host) && len(seen) > 0 && slices.Max(seen) > slices.Max(last) {
					t.Errorf("%s has got the tokens %v, and the singleton runs with the last of %v", host.Name, seen, last)
				}
			}
			if !runOn {
				alone(t, h, "one")
			}
		})
	})
}

// A mesh of two goes on after the loss of either host, with its secrets, and grows again.
func TestQuorumRecoveryInAMeshOfTwoHosts(t *testing.T) {
	for gone := range 2 {
		t.Run(hostName(gone+1), func(t *testing.T) {
			Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
				m.Found()
				m.Join(m.Hosts[1])
				Sleep(20 * time.Second) // the level rises, and the second host starts its server
				m.setSecret("first")
				m.Apply(withSecret("web", 2, ""))
				m.AwaitReady(time.Minute, "web", 2)
				lost, left := m.Hosts[gone], m.Hosts[1-gone]
				lost.Crash()
				if plan := m.recoverAt(left, lost); len(plan.LostSecrets) > 0 {
					t.Errorf("the plan is %+v", plan)
				}
				m.AwaitReady(time.Minute, "web", 2)
				m.Join(m.Hosts[2])
				m.Join(m.Hosts[3])
				m.AwaitVoters(time.Minute, 3)
				left.Crash()
				m.AwaitReady(time.Minute, "web", 2)
				m.awaitValue("web", 2, "first", topology.OutcomeDone)
			})
		})
	}
}

// The first request succeeds even if it arrives before the leader has noticed that its voters are gone.
func TestQuorumRecoveryWorksRightAfterVotersAreLost(t *testing.T) {
	for _, at := range []string{"leader", "follower", "plain host"} {
		t.Run(at, func(t *testing.T) {
			Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
				m.Form()
				followers, others := m.byRole()
				asked, lost := m.Leader(), followers
				switch at {
				case "follower":
					asked, lost = followers[0], []*Host{asked, followers[1]}
				case "plain host":
					asked = others[0]
				}
				for _, h := range lost {
					h.removed = true
					h.Crash()
				}
				if _, err := tryRecover(t.Context(), asked, lost...); err != nil {
					t.Fatal(err)
				}
				m.Apply(App("web", 2))
				m.AwaitReady(time.Minute, "web", 2)
			})
		})
	}
}

// The request reaches an agent that has just started. Its Raft server may not run yet, and does not lead.
func TestQuorumRecoveryWorksRightAfterAnAgentRestart(t *testing.T) {
	for gone := range 2 {
		t.Run(hostName(gone+1), func(t *testing.T) {
			Run(t, Config{Hosts: 2}, func(t *testing.T, m *Mesh) {
				m.Form()
				Sleep(20 * time.Second) // the level rises, and the second host starts its server
				lost, left := m.Hosts[gone], m.Hosts[1-gone]
				lost.Kill() // its port refuses at once
				for round := range 3 {
					left.Kill()
					left.Start()
					if plan := m.recoverAt(left, lost); plan.Earlier != (round > 0) {
						t.Fatalf("the plan of round %d is %+v", round, plan)
					}
				}
				m.Apply(App("web", 1))
				m.AwaitReady(time.Minute, "web", 1)
			})
		})
	}
}

// The survivors were cut off from each other. No advice gives up a host that runs, and the first
// request succeeds although gossip has not found the other survivor again.
func TestQuorumRecoveryFindsSurvivorsThatGossipMisses(t *testing.T) {
	seeds(t, 4, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 4, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Hosts[3].voter = "never"
			m.Form()
			lost, at := m.Hosts[:2], m.Hosts[2+seed%2]
			for _, h := range lost {
				h.Crash()
			}
			m.Isolate(at)
			Sleep(time.Minute)
			m.Heal()
			m.Net.gossip.Cut(func(_, _ string) bool { return true })
			if _, err := tryRecover(t.Context(), at, lost...); err == nil || !strings.Contains(err.Error(), m.Hosts[3-seed%2].Name+" runs, but") {
				t.Errorf("with closed gossip ports: %v", err)
			}
			if seed%4 >= 2 { // it forgets the failed hosts
				at.Kill()
				at.Start()
			}
			m.Net.gossip.Cut(m.Net.holdUp)
			if plan := m.recoverAt(at, lost...); len(plan.Survivors) != 2 {
				t.Errorf("the plan is %+v", plan)
			}
		})
	})
}

func TestQuorumRecoveryIsRefusedIfUnneededOrUnsafe(t *testing.T) {
	Run(t, Config{Hosts: 4}, func(t *testing.T, m *Mesh) {
		m.Form()
		followers, others := m.byRole()
		voter, second, third, plain := followers[0], followers[1], m.Leader(), others[0]
		refused := func(want string, at *Host, lost ...*Host) {
			t.Helper()
			if _, err := tryRecover(t.Context(), at, lost...); api.CodeOf(err) != api.CodeRejected || !strings.Contains(err.Error(), want) {
				t.Errorf("recover at %s without %v: %v; want %q", at.Name, lost, err, want)
			}
		}
		refused("host "+second.Name+" answers", plain, second)
		refused("it is this host", voter, voter)
		refused("there is no host h9", voter, &Host{Name: "h9"})
		second.Crash()
		refused("most voters of mesh virtual answer", voter, second)
		m.CutLinks(func(a, b string) bool {
			return a == voter.Name && b == third.Name || a == third.Name && b == voter.Name
		}) // the plain host still reaches both
		refused("still answer gossip", voter, second, third)
		third.Crash()
		refused("--lost "+strings.Join(slices.Sorted(slices.Values(hostNames([]*Host{second, third}))), ","), voter, second)
		voter.Crash()
		refused("no host that answers has the Raft log", plain, voter, second, third)
	})
}

// The data of an app that the survivor's log lacks is left only in a mirror. The app starts from it
// once it is applied again.
func TestQuorumRecoveryKeepsMirroredDataOfAnAppMissingFromTheRaftLog(t *testing.T) {
	Run(t, Config{Hosts: 4, Settle: 2 * time.Minute}, func(t *testing.T, m *Mesh) {
		m.Hosts[3].voter = "never"
		m.Form()
		followers, others := m.byRole()
		voter, home, leader, holder := followers[0], followers[1], m.Leader(), others[0]
		Sleep(20 * time.Second) // the level rises
		m.drain(leader.Name, false)
		m.Isolate(voter)
		Sleep(20 * time.Second)
		db := stored("db", home)
		db.Volumes["data"] = intent.Volume{Mirror: &intent.Mirror{Every: 5 * intent.Second}}
		m.fill(db, holder)
		d := mirrored{t, m}
		if got := d.awaitMirror(); got != holder {
			t.Fatalf("the mirror is on %s", got.Name)
		}
		home.Crash()
		leader.Crash()
		m.Heal()
		plan := m.recoverAt(holder, home, leader)
		if !slices.Contains(plan.Adopted, topology.Adoption{Kind: topology.AdoptedRemains, Name: "db"}) ||
			len(plan.Stranded) != 1 || plan.Stranded[0].Mirror != holder.Name {
			t.Errorf("the plan is %+v", plan)
		}
		Sleep(5 * time.Minute)
		db.Place.Host = ""
		m.Apply(db)
		post(m, "/v1/apps/db/start", nil, nil)
		d.recover(holder)
		d.awaitOn(time.Minute, holder)
		d.expect("row")
	})
}

// The lost voters return while the command runs. It refuses and the mesh goes on whole, or they give way.
func TestLostVotersReturnDuringAQuorumRecovery(t *testing.T) {
	seeds(t, 10, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 3, Seed: seed, Settle: 2 * time.Minute}, func(t *testing.T, m *Mesh) {
			m.Form()
			voter := m.Hosts[seed%3]
			lost := m.but(voter)
			m.Apply(singleton("one"))
			file := m.fill(stored("kept", voter))
			m.Isolate(voter)
			Sleep(20 * time.Second)
			for _, h := range lost {
				h.removed = true
			}
			done := make(chan error)
			go func() {
				_, err := tryRecover(t.Context(), voter, lost...)
				done <- err
			}()
			Sleep(time.Duration(rand.New(rand.NewPCG(seed, 35)).Int64N(int64(5 * time.Second))))
			m.Heal()
			if err := <-done; err == nil {
				m.awaitGivenWay(lost...)
			} else if api.CodeOf(err) != api.CodeRejected {
				t.Fatal(err)
			}
			Sleep(2 * time.Minute)
			m.AwaitReady(time.Minute, "one", 1)
			m.AwaitReady(time.Minute, "kept", 1)
			if _, err := os.Stat(file); err != nil {
				t.Error(err)
			}
			if leaders := slices.DeleteFunc(m.History().Reigns, func(r Reign) bool { return r.Over }); len(leaders) != 1 {
				t.Errorf("the leaders are %v", leaders)
			}
		})
	})
}

// Old voters give way although gossip cannot reach them. They save their declarations, and a copy can
// start on their data again.
func TestOldVotersStepDownAfterAKeyRotation(t *testing.T) {
	Run(t, Config{Hosts: 3, Settle: 5 * time.Minute}, func(t *testing.T, m *Mesh) {
		m.Form()
		voter, lost := m.Hosts[0], m.Hosts[1:]
		m.fill(stored("db", lost[0]))
		m.Isolate(voter)
		m.recoverAt(voter, lost...)
		m.must("apply", m.TryApply(t.Context(), []intent.App{App("old", 1)}, lost...))
		if err := voter.Post(t.Context(), "/v1/keys/rotate", nil, nil, nil); err != nil {
			t.Fatal(err)
		}
		Sleep(2 * time.Minute)
		m.Heal()
		m.awaitGivenWay(lost...)
		saved, err := os.Open(filepath.Join(lost[0].dataDir(), "superseded.snap"))
		if err != nil {
			t.Fatal(err)
		}
		defer saved.Close()
		if b, err := state.ReadBackup(saved); err != nil || len(b.State.Apps()) != 2 || len(b.State.Trust().CAKey) > 0 {
			t.Errorf("the saved state is %+v, %v", b, err)
		}
		m.Join(lost[0])
		m.AwaitMembers(time.Minute, 2)
		post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: lost[0].Name, Restore: true})
		m.AwaitReady(time.Minute, "db", 1)
		mirrored{t, m}.expect("row")
	})
}

// No host is gone, but two voters have lost their logs.
func TestQuorumRecoveryAfterTwoVotersLoseTheirLogs(t *testing.T) {
	Run(t, Config{Hosts: 3}, func(t *testing.T, m *Mesh) {
		m.Form()
		m.Apply(App("web", 3))
		m.AwaitReady(time.Minute, "web", 3)
		before := m.History().Running("web")
		for _, h := range m.Hosts[:2] {
			h.Kill()
		}
		for _, h := range m.Hosts[:2] {
			h.rest()
			if err := os.Remove(filepath.Join(h.dataDir(), "raft/raft/log.db")); err != nil {
				t.Fatal(err)
			}
			h.Start()
		}
		m.recoverAt(m.Hosts[0])
		m.AwaitVoters(time.Minute, 3)
		if m.AwaitReady(time.Minute, "web", 3); !slices.Equal(m.History().Running("web"), before) {
			t.Errorf("%v ran, and %v run", before, m.History().Running("web"))
		}
	})
}
