package pairs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// TestMain trades memory for time: the histories allocate much and keep little.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
	rig.RemoveBinary()
}

func TestHistoriesOfRandomOperationsAndFaultsLoseNoDataUnannounced(t *testing.T) {
	eachSeed(t, 6, "", func(t *testing.T, rng *rand.Rand) {
		inVirtualTime(t, rng, withStaticPort(t, drawShapes(rng)), (*history).draw)
	})
}

func TestHistoriesOfRandomOperationsSurviveDamagedMirrorsAndBackups(t *testing.T) {
	eachSeed(t, 2, "", func(t *testing.T, rng *rand.Rand) { inVirtualTime(t, rng, drawSavedShapes(rng), (*history).drawDamage) })
}

// eachSeed runs f for each of tiertest.Seeds, and prints the command that repeats a failure.
func eachSeed(t *testing.T, n int, flags string, f func(*testing.T, *rand.Rand)) {
	for _, seed := range tiertest.Seeds(t, n) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("to repeat: GANGLION_TEST_SEED=%d go test -tags heavy -run '^%s$' ./integration/pairs %s", seed, t.Name(), flags)
				}
			})
			f(t, rand.New(rand.NewPCG(seed, 0)))
		})
	}
}

// virtualWorld is a world of package virtual. A goroutine writes the ledgers of its copies.
type virtualWorld struct {
	t       *testing.T
	mesh    *virtual.Mesh
	book    *book
	image   func() string
	files   string
	reboots chan string // hosts that have the order

	kernels sync.Map // of the hosts that are on: *workloadtest.Host by *virtual.Host
	serving sync.Map // the ports of the copies that serve, as keys of type servedPort
}

// inVirtualTime runs the steps of a history, and finishes it.
func inVirtualTime(t *testing.T, rng *rand.Rand, shapes []shape, steps func(*history)) {
	tiertest.Slow(t, "mounts file systems")
	tiertest.NeedRoot(t, "to mount a tmpfs for each host")
	t.Setenv("PATH", restictest.HurriedPath(t))

	w := &virtualWorld{book: newBook(), files: t.TempDir()}
	must(t, unix.Mount("tmpfs", w.files, "tmpfs", 0, ""))
	t.Cleanup(func() { unix.Unmount(w.files, unix.MNT_DETACH) })
	makeHostFiles(t, w.files)

	cfg := virtual.Config{Hosts: len(hosts), Seed: rng.Uint64(), Uncounted: true, WatchDisk: true, Labels: map[string]map[string]string{}}
	cfg.HostPaths, cfg.DialCopy = map[string][]string{}, w.dialCopy
	for _, host := range hosts {
		cfg.Labels[host], cfg.HostPaths[host] = map[string]string{"name": host}, []string{w.files}
	}

	cfg.Maintain = func(host string, _ state.MaintenanceOrder) error { w.reboots <- host; return nil }
	cfg.Command = func(dir string, id workload.CopyID, c workload.Command) error {
		return ledger.RunCommand(c.Argv[0], filepath.Join(dir, ledgerID{id.String(), "data"}.path()), c.Stdin.(*os.File), c.Stdout.(*os.File))
	}

	virtual.Run(t, cfg, func(t *testing.T, m *virtual.Mesh) {
		w.t, w.mesh, w.image = t, m, sync.OnceValue(func() string { return imageOf(t, "sleep", []byte("none"), "sh", "work") })
		w.reboots = make(chan string, 100)
		for _, h := range m.Hosts {
			h.MayLeave()
			must(t, errors.Join(os.MkdirAll(h.Disk(), 0o711), unix.Mount("tmpfs", h.Disk(), "tmpfs", 0, fmt.Sprint("size=", diskSize, ",nr_inodes=", diskInodes))))
			t.Cleanup(func() { unix.Unmount(h.Disk(), unix.MNT_DETACH) })
		}
		m.Form()
		for _, host := range hosts {
			w.start(host)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go w.write(ctx)
		h := begin(t, w, w.book, rng, shapes)
		steps(h)
		h.finish()
	})
}

const (
	diskSize   = 1 << 30
	diskInodes = 1 << 16
)

func (w *virtualWorld) equip(app *intent.App, image bool) {
	mountBelow("/srv", app)
	if app.Run.Command = []string{"sleep"}; image {
		app.Run.Image = w.image()
	}
}

func (w *virtualWorld) hostFiles() string      { return w.files }
func (w *virtualWorld) mountPoint(bool) string { return "/srv/files" }

// mountBelow gives the volumes of an app paths in dir, and returns them.
func mountBelow(dir string, app *intent.App) (paths []string) {
	for _, name := range slices.Sorted(maps.Keys(app.Volumes)) {
		v := app.Volumes[name]
		v.Path = filepath.Join(dir, name)
		app.Volumes[name], paths = v, append(paths, v.Path)
	}
	return paths
}

func (w *virtualWorld) pass(d time.Duration) {
	for until := time.Now().Add(d); time.Now().Before(until); virtual.Sleep(min(time.Until(until), time.Second)) {
		if len(w.reboots) == 0 {
			continue
		}
		if h := w.mesh.Host(<-w.reboots); h.Up() {
			h.ShutDown()
			w.kernels.Delete(h)
			w.start(h.Name)
		}
	}
}

func (w *virtualWorld) note(line string)        { w.mesh.Note(line) }
func (w *virtualWorld) addr(host string) string { return w.mesh.Host(host).Addr }
func (w *virtualWorld) dataDir(host string) string {
	return filepath.Join(w.mesh.Host(host).Disk(), "data")
}
func (w *virtualWorld) still(_ string, f func())     { synctest.Wait(); f() }
func (w *virtualWorld) kill(host string)             { w.mesh.Host(host).Kill() }
func (w *virtualWorld) cut(f func(a, b string) bool) { w.mesh.CutLinks(f) }

func (w *virtualWorld) agent(host string) *wire.Client {
	if h := w.mesh.Host(host); h.Up() {
		return h.Client
	}
	return nil
}

func (w *virtualWorld) transport(host string) http.RoundTripper { return w.mesh.Host(host).Socket() }

func (w *virtualWorld) start(host string) {
	h := w.mesh.Host(host)
	if !h.Up() {
		h.Start()
	}
	w.kernels.Store(h, h.Kernel())
}

func (w *virtualWorld) powerOff(host string) {
	h := w.mesh.Host(host)
	w.kernels.Delete(h)
	h.Crash()
	h.AwaitEnd()
}

func (w *virtualWorld) leaveRoom(host string, free int64) {
	synctest.Wait()
	disk, size := w.mesh.Host(host).Disk(), int64(diskSize)
	var st unix.Statfs_t
	if must(w.t, unix.Statfs(disk, &st)); free >= 0 {
		size = int64(st.Blocks-st.Bfree)*st.Bsize + free
	}
	must(w.t, unix.Mount("", disk, "", unix.MS_REMOUNT, fmt.Sprint("size=", size)))
}

func (w *virtualWorld) leaveInodes(host string, free int) {
	synctest.Wait()
	disk, all := w.mesh.Host(host).Disk(), uint64(diskInodes)
	var st unix.Statfs_t
	if must(w.t, unix.Statfs(disk, &st)); free >= 0 {
		all = st.Files - st.Ffree + uint64(free)
	}
	must(w.t, unix.Mount("", disk, "", unix.MS_REMOUNT, fmt.Sprint("nr_inodes=", all)))
}

func (w *virtualWorld) dial(ctx context.Context, from, addr string) (net.Conn, error) {
	return w.mesh.Host(from).Dial(ctx, addr)
}
