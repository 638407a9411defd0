package copies

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// While a file of the Manager takes for ever to be written, copies that end are
// restarted, and leases are renewed.
func TestRestartsAndRenewalsContinueOnAHungDisk(t *testing.T) {
	for _, c := range []struct {
		file  string
		write func(m *Manager)
	}{
		{localFile, func(m *Manager) { _ = m.StopLocal(copyOf("web", 1)) }},
		{leaseFile, func(m *Manager) { m.ReleaseUnusedLeases() }},
	} {
		t.Run(c.file, func(t *testing.T) {
			r := newRig(t) // in real time: blocked I/O would stop a bubble's clock
			r.boot()
			defer func() { r.kill() }()
			lease := func(app string) state.HeldLease {
				return state.HeldLease{App: app, Token: 7, Boot: r.bootID, Hold: 10 * time.Second, Fence: 3 * time.Second}
			}
			r.m.Set(state.HostAssignments{MeshID: "m", Host: "h1", Index: 100, Assignments: []state.Assignment{
				assign("web", 0, 5), assign("web", 1, 6), assign("db", 0, 7, func(a *state.Assignment) { a.Spec.Singleton = true }),
			}, Leases: []state.HeldLease{lease("db"), lease("gone")}})
			waittest.Until(t, "web/0 runs", func() bool { return r.startsOf(copyOf("web", 0)) == 1 })

			release := hang(t, filepath.Join(r.cfg.Dir, c.file+".new"))
			written := make(chan struct{})
			go func() {
				defer close(written)
				c.write(r.m)
			}()
			defer func() {
				release()
				<-written
			}()
			waittest.Until(t, "it writes", func() bool {
				free := r.m.diskMu.TryLock()
				if free {
					r.m.diskMu.Unlock()
				}
				return !free
			})
			goesOn := make(chan struct{})
			go func() {
				defer close(goesOn)
				r.m.Changed()
				r.m.Leases()
				r.host.Kill(copyOf("web", 0), syscall.SIGKILL)
				waittest.Until(t, "web/0 runs again", func() bool { return r.startsOf(copyOf("web", 0)) == 2 })
			}()
			select {
			case <-goesOn:
			case <-time.After(5 * time.Second):
				t.Error("the renewal of leases waits for the disk")
				release()
				<-goesOn
			}
			select {
			case <-written:
				t.Error("nothing was written: nothing was tested")
			default:
			}
		})
	}
}

// hang blocks every open of path for writing until release is called, as a hung disk does.
func hang(t *testing.T, path string) (release func()) {
	t.Helper()
	if err := unix.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	return func() {
		if f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0); err == nil {
			t.Cleanup(func() { f.Close() })
		}
	}
}

// On a disk that takes no writes a copy can be stopped on its host. That is saved once
// the disk takes writes again, and holds over a restart of the agent from then on.
func TestLocalStopOnAFullDisk(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		web := copyOf("web", 0)
		r.set(assign("web", 0, 1))
		if err := os.Symlink("/dev/full", filepath.Join(r.cfg.Dir, localFile+".new")); err != nil { // the next write fails
			t.Fatal(err)
		}
		if err := r.m.StopLocal(web); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if rep := r.report(web); rep.State != topology.CopyStopped || rep.Pid != 0 {
			t.Errorf("after a stop on a full disk: %+v", rep)
		}
		if err := r.m.SaveLocallyStoppedCopies(); err != nil {
			t.Fatal(err)
		}
		r.kill()
		r.boot()
		r.set(assign("web", 0, 1))
		if len(r.pids()) != 0 {
			t.Error("a restart of the agent forgot the stop")
		}
	})
}
