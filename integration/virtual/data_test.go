package virtual

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// counter is the program of db/0: it counts in its directory, for as long as it runs.
type counter struct {
	m     *Mesh
	acked int // the last number that it surely wrote while it ran
}

func (c *counter) file(host string) string {
	return filepath.Join(c.m.Host(host).dataDir(), "apps/db/0/state/count")
}

// step counts once if the copy runs. The file must not be older than the last acknowledged
// write.
func (c *counter) step() error {
	run := c.m.History().Running("db")
	if len(run) != 1 {
		return nil
	}

	path, n := c.file(run[0].Host), 0
	b, err := os.ReadFile(path)
	if err == nil {
		n, err = strconv.Atoi(string(b))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	still := func() bool { now := c.m.History().Running("db"); return len(now) == 1 && now[0] == run[0] }
	if n < c.acked && still() {
		return fmt.Errorf("on %s it finds %d, and has written %d", run[0].Host, n, c.acked)
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(path, []byte(strconv.Itoa(n+1)), 0o644); err != nil {
		return err
	}
	if still() {
		c.acked = n + 1
	}
	return nil
}

// A copy with a volume is moved back and forth while it writes and leaders are killed. It
// finds all that it has written, wherever it runs.
func TestDataMovesWithItsCopy(t *testing.T) {
	var moved figures
	seeds(t, 3, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 4, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			db := App("db", 1)
			db.Volumes = map[string]intent.Volume{"data": {}}
			m.Apply(db)
			m.AwaitReady(20*time.Second, "db", 1)
			c := &counter{m: m}
			for round := range 4 {
				from := m.History().Running("db")[0].Host
				to := m.Hosts[(int(seed)+round)%4]
				if to.Name == from {
					to = m.Hosts[(int(seed)+round+1)%4]
				}
				m.Post("/v1/apps/db/move?copy=0", api.MoveRequest{Host: to.Name}, nil)
				leader := m.Leader()
				if round%2 == 1 {
					leader.Kill()
				}
				moved.add(m.Await(3*time.Minute, "db on "+to.Name, func(context.Context) error {
					if err := c.step(); err != nil {
						t.Fatal(err)
					}
					if !leader.Up() && round%2 == 1 {
						leader.Start()
					}
					if run := m.History().Running("db"); len(run) != 1 || run[0].Host != to.Name {
						return fmt.Errorf("it runs as %v", run)
					}
					return nil
				}))
				m.AwaitReady(60*time.Second, "db", 1)
				for range 5 {
					if err := c.step(); err != nil {
						t.Fatal(err)
					}
				}
			}
			if c.acked < 20 {
				t.Errorf("it has counted to %d only", c.acked)
			}
			m.Await(2*time.Minute, "old data removed", func(context.Context) error {
				on := m.History().Running("db")[0].Host
				for _, h := range m.Hosts {
					if _, err := os.Stat(c.file(h.Name)); h.Name != on && err == nil {
						return fmt.Errorf("%s still has its directory", h.Name)
					}
				}
				return nil
			})
		})
	})
	moved.hold(t, "a copy with data runs elsewhere", time.Minute)
}

// After any fault of a host at any moment of a transfer, the copy runs again, once, and finds
// all its writes. The mesh may choose the host.
func TestDataMoveSurvivesHostFaults(t *testing.T) {
	troubles := []func(m *Mesh, h *Host){
		func(_ *Mesh, h *Host) { h.Kill() },
		func(_ *Mesh, h *Host) { h.Stop() },
		func(_ *Mesh, h *Host) { h.Crash() },
		func(m *Mesh, h *Host) { m.Isolate(h) },
	}
	moves := 0
	seeds(t, 6, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 9))
		Run(t, Config{Hosts: 4, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			db, troubles := App("db", 1), troubles
			if seed%2 == 0 { // a singleton ends with its lease if the agent is down for long
				db, troubles = singleton("db"), troubles[2:]
			}
			db.Volumes = map[string]intent.Volume{"data": {}}
			m.Apply(db)
			m.AwaitReady(20*time.Second, "db", 1)
			c := &counter{m: m}
			for range 5 {
				from := m.Host(m.History().Running("db")[0].Host)
				to := m.Hosts[rng.IntN(4)]
				if to != from {
					m.Post("/v1/apps/db/move?copy=0", api.MoveRequest{Host: to.Name}, nil)
				}
				for range rng.IntN(30) {
					if err := c.step(); err != nil {
						t.Fatal(err)
					}
					Sleep(50 * time.Millisecond)
				}
				hit := []*Host{from, to, m.Hosts[rng.IntN(4)]}[rng.IntN(3)]
				troubles[rng.IntN(len(troubles))](m, hit)
				for range rng.IntN(100) {
					if err := c.step(); err != nil {
						t.Fatal(err)
					}
					Sleep(100 * time.Millisecond)
				}
				m.Heal()
				if !hit.Up() {
					hit.Start()
				}
				m.AwaitMembers(time.Minute, 4)
				m.Await(3*time.Minute, "db ready", func(ctx context.Context) error {
					if err := c.step(); err != nil {
						t.Fatal(err)
					}
					return m.Ready(ctx, "db", 1)
				})
				if m.History().Running("db")[0].Host != from.Name {
					moves++
				}
			}
		})
	})
	if moves < 6 {
		tiertest.TooFew(t, "%d moves in all: too few to say anything", moves)
	}
}

// Much data in the STATE_DIR of an app without a volume is named only where it would stay behind.
func TestPlanWarnsOfDataOutsideVolumes(t *testing.T) {
	Run(t, Config{Hosts: 2, Seed: 1, Surge: 1}, func(t *testing.T, m *Mesh) {
		m.Form()
		from, to := m.Hosts[1], m.Hosts[0] // the mesh keeps its quorum without from
		db := App("db", 1)
		db.Place.Host = from.Name
		m.Apply(db)
		m.AwaitReady(20*time.Second, "db", 1)
		db.Place.Host = ""
		m.Apply(db)
		dir := filepath.Join(from.dataDir(), "apps/db/0/state")
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "rows"), make([]byte, 2*state.MuchData), 0o644)); err != nil {
			t.Fatal(err)
		}
		awaitPlan := func(warnings int, req api.ApplyRequest) {
			m.Await(time.Minute, fmt.Sprintf("a plan with %d warnings", warnings), func(ctx context.Context) error {
				var p topology.Preview
				err := from.Post(ctx, "/v1/plan", nil, req, &p)
				if err == nil && len(p.Left) != warnings {
					return fmt.Errorf("left: %+v", p.Left)
				}
				return err
			})
		}
		awaitPlan(1, api.ApplyRequest{Lose: []string{from.Name}})
		awaitPlan(0, api.ApplyRequest{Drain: []string{from.Name}})
		db.Run.Env = map[string]string{"V": "2"}
		awaitPlan(0, api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{db}}})
		var moved api.MoveResponse
		err := from.Post(t.Context(), "/v1/apps/db/move", nil, api.MoveRequest{Host: to.Name, Empty: true}, &moved)
		if err != nil || len(moved.Left) != 1 || moved.Left[0].Host != from.Name {
			t.Errorf("move: %+v, %v", moved, err)
		}
		m.Await(time.Minute, "db on "+to.Name, func(context.Context) error {
			if run := m.History().Running("db"); len(run) != 1 || run[0].Host != to.Name {
				return fmt.Errorf("it runs as %v", run)
			}
			return nil
		})
		if _, err := os.Stat(filepath.Join(dir, "rows")); err != nil {
			t.Errorf("move --empty has not left the files where they were: %v", err)
		}
	})
}
