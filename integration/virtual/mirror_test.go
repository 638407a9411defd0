package virtual

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// mirrored is the app db with a mirror, in a mesh.
type mirrored struct {
	t *testing.T
	m *Mesh
}

const lostAfter = time.Minute

func withMirror(t *testing.T, m *Mesh, db intent.App, onLoss string) mirrored {
	m.Form()
	db.Volumes = map[string]intent.Volume{"data": {OnLoss: onLoss, Mirror: &intent.Mirror{Every: 5 * intent.Second, LostAfter: intent.Duration(lostAfter)}}}
	m.Apply(db)
	m.AwaitReady(30*time.Second, "db", 1)
	return mirrored{t, m}
}

func (d mirrored) home() *Host { return d.m.Host(d.m.History().Running("db")[0].Host) }

func (d mirrored) file(h *Host) string { return filepath.Join(h.CopyDir("db/0"), "state/row") }

func (d mirrored) write(text string) {
	d.t.Helper()
	path := d.file(d.home())
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path+".new", []byte(text), 0o644), os.Rename(path+".new", path)); err != nil {
		d.t.Fatal(err)
	}
}

func (d mirrored) expect(text string) {
	d.t.Helper()
	if got, err := os.ReadFile(d.file(d.home())); string(got) != text {
		d.t.Fatalf("on %s the copy finds %q, %v; want %q", d.home().Name, got, err, text)
	}
}

// await waits until the status of the copy's data passes a check.
func (d mirrored) await(within time.Duration, what string, ok func(topology.CopyData) bool) (data topology.CopyData) {
	d.t.Helper()
	d.m.Await(within, what, func(ctx context.Context) error {
		st, err := d.m.Status(ctx, "db")
		if err != nil {
			return err
		}
		if data = st.Data[0]; !ok(data) {
			return fmt.Errorf("its data is %+v, with the mirror %+v and the backup %+v", data, data.Mirror, data.Backup)
		}
		return nil
	})
	return data
}

// awaitMirror returns the holder of a mirror that has all writes so far.
func (d mirrored) awaitMirror() *Host {
	d.t.Helper()
	now := time.Now()
	return d.m.Host(d.await(lostAfter+2*time.Minute, "a new mirror", func(c topology.CopyData) bool { return c.Mirror.Taken.After(now) }).Mirror.Host)
}

// awaitOn waits until the only copy is ready on a host.
func (d mirrored) awaitOn(within time.Duration, h *Host) {
	d.t.Helper()
	d.await(within, "the data on "+h.Name, func(c topology.CopyData) bool { return c.Host == h.Name && c.Moving == nil })
	d.m.AwaitReady(time.Minute, "db", 1)
}

// recover starts the copy from its mirror on a host.
func (d mirrored) recover(to *Host) {
	d.t.Helper()
	d.m.Post("/v1/apps/db/recover", api.RecoverRequest{Host: to.Name}, nil)
	d.awaitOn(2*time.Minute, to)
}

// awaitSetAside waits until a host has moved the copy's directory to removed/.
func (d mirrored) awaitSetAside(h *Host, text string) {
	d.t.Helper()
	d.m.Await(3*time.Minute, "the old directory set aside", func(context.Context) error {
		kept, _ := filepath.Glob(filepath.Join(h.dataDir(), "removed/db/*/state/row"))
		if _, err := os.Stat(d.file(h)); err == nil {
			return errors.New("it is still in place")
		}
		for _, path := range kept {
			if got, _ := os.ReadFile(path); string(got) == text {
				return nil
			}
		}
		return fmt.Errorf("none of %q has %q", kept, text)
	})
}

func (d mirrored) other(but ...*Host) *Host {
	for _, h := range d.m.Up() {
		if h != but[0] && h != but[len(but)-1] {
			return h
		}
	}
	panic("too few hosts")
}

// A copy whose home is lost starts from its mirror, on the holder or on a third host. The home
// returns, and keeps its later writes in removed/.
func TestCopyStartsFromItsMirror(t *testing.T) {
	Run(t, Config{Hosts: 4, Seed: 1}, func(t *testing.T, m *Mesh) {
		d := withMirror(t, m, App("db", 1), "")
		for round, onHolder := range []bool{true, false} {
			text := "row " + strconv.Itoa(round)
			d.write(text)
			home, to := d.home(), d.awaitMirror()
			if err := home.Post(t.Context(), "/v1/apps/db/recover", nil, api.RecoverRequest{}, nil); err == nil || !strings.Contains(err.Error(), "has newer data") {
				t.Fatalf("a recovery while the home answers: %v", err)
			}
			home.Crash()
			if err := os.WriteFile(d.file(home), []byte("later"+text), 0o644); err != nil {
				t.Fatal(err)
			}
			if !onHolder {
				to = d.other(home, to)
			}
			d.recover(to)
			d.expect(text)
			home.Start()
			m.AwaitMembers(time.Minute, 4)
			d.awaitSetAside(home, "later"+text)
			d.expect(text)
		}
	})
}

// A singleton waits for its home over a reboot, and starts from its mirror by itself after lost_after.
func TestSingletonFailsOverToItsMirror(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 4, Seed: 2}, func(t *testing.T, m *Mesh) {
		d := withMirror(t, m, singleton("db"), intent.OnLossMirror)
		d.write("first")
		home := d.home()
		d.awaitMirror()
		home.Crash()
		Sleep(lostAfter / 2)
		home.Start()
		m.AwaitMembers(time.Minute, 4)
		d.awaitOn(time.Minute, home)

		d.write("second")
		holder := d.awaitMirror()
		home.Crash()
		crashed := time.Now()
		d.awaitOn(2*lostAfter, holder)
		if waited := time.Since(crashed); waited < lostAfter {
			t.Errorf("it started from its mirror after %v", waited)
		}
		d.expect("second")
		d.awaitMirror()
		home.Start()
		d.awaitSetAside(home, "second")
	})
}

// A lost holder is replaced, a move to the holder takes the last writes, and the mirror outlives
// both an emptied volume and the removal of its home.
func TestMirrorSurvivesHostLossesAMoveAndAnEmptiedVolume(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	Run(t, Config{Hosts: 4, Seed: 3}, func(t *testing.T, m *Mesh) {
		d := withMirror(t, m, App("db", 1), "")
		d.write("first")
		lost := d.awaitMirror()
		lost.Crash()
		Sleep(time.Second)
		holder := d.awaitMirror()
		lost.Start()
		m.AwaitMembers(time.Minute, 4)
		d.await(time.Minute, "one holder", func(c topology.CopyData) bool { return len(c.Mirror.Holders) == 1 && !c.Mirror.Late })

		d.write("second")
		m.must("move", holder.Post(t.Context(), "/v1/apps/db/move", nil, api.MoveRequest{Host: holder.Name}, nil))
		d.awaitOn(time.Minute, holder)
		d.expect("second")

		home, next := holder, d.awaitMirror()
		if err := os.Remove(d.file(home)); err != nil {
			t.Fatal(err)
		}
		d.await(3*time.Minute, "a late mirror", func(c topology.CopyData) bool { return c.Mirror.Late && strings.Contains(c.Mirror.Why, "empty") })
		home.Crash()
		m.forceRemove(home)
		d.recover(next)
		d.expect("second")
	})
}

// Agents of the home, the holder and the leader are killed or lose their hosts at random moments.
// The mirror is never older than the status said.
func TestMirrorSurvivesRandomHostFaults(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	troubles := []func(*Host){(*Host).Kill, (*Host).Stop, (*Host).Crash}
	seeds(t, 3, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 33))
		Run(t, Config{Hosts: 4, Seed: seed}, func(t *testing.T, m *Mesh) {
			d := withMirror(t, m, App("db", 1), "")
			for round := range 3 {
				text := strings.Repeat(strconv.Itoa(round), rng.IntN(200_000)+1)
				d.write(text)
				home, holder := d.home(), d.awaitMirror()
				home.Crash()
				to := m.Up()[rng.IntN(3)]
				m.Post("/v1/apps/db/recover", api.RecoverRequest{Host: to.Name}, nil)
				Sleep(time.Duration(rng.IntN(150)) * time.Millisecond)
				hit := []*Host{to, holder, m.Leader()}[rng.IntN(3)]
				troubles[rng.IntN(len(troubles))](hit)
				Sleep(time.Duration(rng.IntN(10)) * time.Second)
				hit.Start()
				if d.await(3*time.Minute, "the end of the recovery", func(c topology.CopyData) bool { return c.Moving == nil }).Host == home.Name {
					// It was given up, and the mirror must have stayed. The host that was hit has yet to report.
					m.AwaitMembers(time.Minute, 3)
					Sleep(state.LeaderWindow)
					d.recover(to)
				}
				d.awaitOn(time.Minute, to)
				d.expect(text)
				home.Start()
				m.AwaitMembers(time.Minute, 4)
				d.awaitSetAside(home, text)
			}
		})
	})
}
