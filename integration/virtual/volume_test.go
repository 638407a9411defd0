package virtual

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
)

// A copy with data waits for its host, across changes of leader, and resumes there. A copy
// that may start empty does so on another host, and does not move back.
func TestCopyStaysWithItsData(t *testing.T) {
	seeds(t, 2, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 3, Seed: seed}, func(t *testing.T, m *Mesh) {
			m.Form()
			db, cache := App("db", 1), App("cache", 1)
			db.Volumes = map[string]intent.Volume{"data": {}}
			cache.Volumes = map[string]intent.Volume{"data": {OnLoss: intent.OnLossEmpty}}
			m.Apply(db, cache)
			m.AwaitReady(20*time.Second, "db", 1)
			m.AwaitReady(20*time.Second, "cache", 1)
			home := m.Host(m.History().Running("db")[0].Host)
			home.Crash()
			m.Await(60*time.Second, "status says who is waited for", func(ctx context.Context) error {
				st, err := m.Status(ctx, "db")
				if err == nil && !strings.Contains(st.Copies[0].Why, "waits for "+home.Name+", which has its data") {
					return fmt.Errorf("%+v", st)
				}
				return err
			})
			Sleep(time.Minute)
			if run := m.History().Running("db"); len(run) > 0 {
				t.Errorf("it runs without its data: %v", run)
			}
			home.Start()
			m.AwaitReady(60*time.Second, "db", 1)
			if on := m.History().Running("db")[0].Host; on != home.Name {
				t.Errorf("it runs on %s, its data is on %s", on, home.Name)
			}
			from := m.Host(m.History().Running("cache")[0].Host)
			from.Crash()
			on, _ := m.moved(60*time.Second, "cache", from.Name)
			from.Start()
			m.AwaitMembers(60*time.Second, 3)
			Sleep(30 * time.Second)
			m.Await(30*time.Second, "status says where the older data is", func(ctx context.Context) error {
				st, err := m.Status(ctx, "cache")
				if err == nil && (st.Copies[0].Host != on || st.Data[0].OlderHost != from.Name) {
					return fmt.Errorf("%+v", st)
				}
				return err
			})
		})
	})
}

// startDatabase runs db/0 with a volume until the mesh has a checkpoint of its writes.
func startDatabase(t *testing.T, m *Mesh) (*counter, *Host) {
	t.Helper()
	m.Form()
	db := App("db", 1)
	db.Volumes = map[string]intent.Volume{"data": {}}
	m.Apply(db)
	m.AwaitReady(20*time.Second, "db", 1)
	c := &counter{m: m}
	c.write(t, 10)
	return c, m.Host(m.History().Running("db")[0].Host)
}

// write counts once a second.
func (c *counter) write(t *testing.T, seconds int) {
	t.Helper()
	for range seconds {
		if err := c.step(); err != nil {
			t.Fatal(err)
		}
		Sleep(time.Second)
	}
}

// post is Mesh.Post with a query.
func post(m *Mesh, path string, q url.Values, body any) {
	m.t.Helper()
	m.Post(path+"?"+q.Encode(), body, nil)
}

// awaitWhy waits until the reason of db or of its copy contains text.
func awaitWhy(m *Mesh, text string) {
	m.Await(time.Minute, "status says "+text, func(ctx context.Context) error {
		st, err := m.Status(ctx, "db")
		if err == nil && !strings.Contains(st.Why+st.Copies[0].Why, text) {
			return fmt.Errorf("%+v", st)
		}
		return err
	})
}

// A copy whose data is gone stays down until the data is back, or a user gives it up.
func TestCopyWithAMissingVolumeStaysDown(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		c, home := startDatabase(t, m)
		lose := func(dir, advice string) (putBack func() error) {
			at, aside := filepath.Join(home.dataDir(), dir), filepath.Join(home.dir, "aside")
			home.Crash()
			home.rest()
			starts := len(m.History().Spans)
			if err := os.Rename(at, aside); err != nil {
				t.Fatal(err)
			}
			home.Start()
			awaitWhy(m, "its data is missing")
			awaitWhy(m, advice)
			Sleep(5 * time.Second)
			if spans := m.History().Spans; len(spans) != starts {
				t.Fatalf("started without %s: %v", dir, spans)
			}
			return func() error { return errors.Join(os.RemoveAll(at), os.Rename(aside, at)) }
		}
		for _, dir := range []string{"apps/db/0/state", "apps"} {
			if err := lose(dir, "ganglion move db/0 "+home.Name+" --empty")(); err != nil {
				t.Fatal(err)
			}
			post(m, "/v1/apps/db/restart", url.Values{"copy": {"0"}}, nil)
			m.AwaitReady(time.Minute, "db", 1)
			c.write(t, 3)
		}
		post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: home.Name, Empty: true}) // leaves intact data alone
		c.write(t, 3)
		home = another(m, home)
		post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: home.Name})
		c.writeUntilOn(t, home)
		lose("apps/db", "ganglion volume restore db/0") // the former home keeps data
		post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: home.Name, Empty: true})
		m.AwaitReady(time.Minute, "db", 1)
		awaitWhy(m, "may have lost writes")
	})
}

func another(m *Mesh, h *Host) *Host { return m.Hosts[(slices.Index(m.Hosts, h)+1)%len(m.Hosts)] }

// writeUntilOn counts until the copy has acknowledged a write on h.
func (c *counter) writeUntilOn(t *testing.T, h *Host) {
	t.Helper()
	c.m.Await(2*time.Minute, "db writes on "+h.Name, func(ctx context.Context) error {
		before := c.acked
		c.write(t, 1)
		if run := c.m.History().Running("db"); len(run) != 1 || run[0].Host != h.Name || c.acked == before {
			return fmt.Errorf("it runs as %v", run)
		}
		return c.m.Ready(ctx, "db", 1)
	})
}

func TestDataDirRestoredFromAnOldBackupWarnsOfLostWrites(t *testing.T) {
	Run(t, Config{Hosts: 3, Seed: 1}, func(t *testing.T, m *Mesh) {
		c, home := startDatabase(t, m)
		backup := filepath.Join(home.dir, "backup")
		home.Stop()
		if err := os.CopyFS(backup, os.DirFS(home.dataDir())); err != nil {
			t.Fatal(err)
		}
		home.Start()
		c.write(t, 40)
		home.Crash()
		home.rest()
		if err := errors.Join(os.RemoveAll(home.dataDir()),
			os.Chmod(filepath.Join(backup, "identity/identity.json"), 0o600), os.Rename(backup, home.dataDir())); err != nil {
			t.Fatal(err)
		}
		home.Start()
		awaitWhy(m, "db/0 may have lost writes: the files of "+home.Name+" were older")
		typeCommand(m, 1, "db/0 has older data than it had", "status", "--check")
		typeCommand(m, 0, "", "dismiss", "db")
		typeCommand(m, 0, "", "status", "--check")
	})
}

// One database under writes is drained, loses its host while that host leads, comes back, and
// is moved while the leader is killed. It finds every write, and status reports no loss.
func TestDatabaseLosesNoWriteInADrainAHostCrashOrAMove(t *testing.T) {
	seeds(t, 2, func(t *testing.T, seed uint64) {
		Run(t, Config{Hosts: 3, Seed: seed}, func(t *testing.T, m *Mesh) {
			c, first := startDatabase(t, m)
			killLeader := func() {
				leader := m.Leader()
				leader.Kill()
				c.write(t, 5)
				leader.Start()
			}
			post(m, "/v1/hosts/"+first.Name+"/drain", nil, api.DrainRequest{MoveData: true})
			c.write(t, 20)
			m.moved(time.Minute, "db", first.Name)
			post(m, "/v1/hosts/"+first.Name+"/undrain", nil, nil)
			m.AwaitVoters(2*time.Minute, 3)

			home := m.Leader()
			post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: home.Name})
			c.writeUntilOn(t, home)
			home.Crash()
			awaitWhy(m, "waits for "+home.Name+", which has its data (")
			awaitWhy(m, ", written ")
			other := another(m, home)
			err := other.Post(t.Context(), "/v1/apps/db/move", nil, api.MoveRequest{Host: other.Name}, nil)
			if err == nil || !strings.Contains(err.Error(), home.Name+" has its data and is off") {
				t.Fatalf("move from a host that is off: %v", err)
			}
			home.Start()
			c.writeUntilOn(t, home)
			m.AwaitVoters(2*time.Minute, 3)

			last := another(m, home)
			post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: last.Name})
			killLeader()
			c.write(t, 20)
			post(m, "/v1/apps/db/move", nil, api.MoveRequest{Host: last.Name}) // the move ends if its target was the leader
			c.writeUntilOn(t, last)
			m.Await(30*time.Second, "no loss", func(ctx context.Context) error {
				st, err := m.Status(ctx, "db")
				if err == nil && st.Data[0].Loss != "" {
					return errors.New(st.Data[0].Loss)
				}
				return err
			})
		})
	})
}
