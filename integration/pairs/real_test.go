package pairs

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

var onReal = flag.Int("real", 0, "run so many histories on real agents")

func TestRealAgentsKeepDataInvariantsUnderRandomOperations(t *testing.T) {
	if *onReal == 0 {
		t.Skip("takes minutes: asked for by -real")
	}
	eachSeed(t, *onReal, "-real 1 -timeout 0", func(t *testing.T, rng *rand.Rand) {
		t.Parallel()
		shapes, steps := drawShapes, (*history).draw
		switch rng.IntN(3) {
		case 0:
			shapes, steps = drawSavedShapes, (*history).drawDamage
		case 1:
			shapes, steps = drawProjectShapes, (*history).drawProject
		}
		w := newRealWorld(t, rig.Binary(t))
		h := begin(t, w, w.book, rng, withStaticPort(t, shapes(rng)))
		steps(h)
		h.finish()
	})
}

func TestRealAgentsKeepEachWayOfDataUnderRandomOperations(t *testing.T) {
	if *onReal == 0 {
		t.Skip("takes minutes: asked for by -real")
	}
	eachSeed(t, *onReal, "-real 1 -timeout 0", func(t *testing.T, rng *rand.Rand) {
		t.Parallel()
		w := newRealWorld(t, rig.Binary(t))
		h := begin(t, w, w.book, rng, drawWayShapes(rng))
		h.drawWays()
		h.finish()
	})
}

func TestBuildTheLedgerProgramUsedByFaultTests(t *testing.T) { ledgerProgram(t) }

func ledgerProgram(t *testing.T) string {
	return tiertest.Program(t, "integration/pairs/ledger/program")
}

// newerProgram is a second name of the ledger. The mesh takes it for another program.
const newerProgram = "newer"

// realWorld is a world of package rig. Its hosts refuse ganglion reboot.
type realWorld struct {
	t       *testing.T
	rig     *rig.Rig
	book    *book
	dir     string // has the socket of the witness, and the paths of volumes
	program string
	image   func() string
	hosts   map[string]*realHost
}

type realHost struct {
	*rig.Host
	disk   *rig.Disk
	client *wire.Client
}

func newRealWorld(t *testing.T, binary string) *realWorld {
	w := &realWorld{t: t, rig: rig.New(t, len(hosts)), book: newBook(), program: rig.Public(t, ledgerProgram(t)), hosts: map[string]*realHost{}}
	w.dir, w.rig.Env = filepath.Dir(w.rig.Hosts[0].Dir), []string{"PATH=" + restictest.HurriedPath(t)}
	w.image = sync.OnceValue(func() string {
		content, err := os.ReadFile(w.program)
		must(t, err)
		return imageOf(t, "ledger", content, newerProgram)
	})
	w.listen()
	makeHostFiles(t, w.hostFiles())
	must(t, os.Symlink(w.program, filepath.Join(w.dir, newerProgram)))
	for _, h := range w.rig.Hosts {
		h.Binary, h.Flags = binary, []string{"--host-paths", filepath.Dir(w.socket()) + "," + w.hostFiles(), "--labels", "name=" + h.Name}
		w.hosts[h.Name] = &realHost{h, h.MountDisk(diskSize), h.Client()}
	}
	w.rig.Start()
	return w
}

func (w *realWorld) socket() string { return filepath.Join(w.dir, "witness", "socket") }

// listen serves the book to the ledgers until the test ends.
func (w *realWorld) listen() {
	must(w.t, os.Mkdir(filepath.Dir(w.socket()), 0o755))
	l, err := net.Listen("unix", w.socket())
	must(w.t, errors.Join(err, os.Chmod(w.socket(), 0o777)))
	w.t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go w.witness(conn)
		}
	}()
}

func (w *realWorld) witness(conn net.Conn) {
	defer conn.Close()
	var l launch
	var nonce string
	in := bufio.NewReader(conn)

	fmt.Fscanln(in, &l.host, &l.id, &nonce, &l.version, &l.release)
	if w.hosts[l.host] == nil { // the ledger has ended before its first line
		return
	}

	l.generation, _ = strconv.ParseUint(nonce[strings.LastIndex(nonce, "-")+1:], 10, 64)
	for p := w.book.witness(l, w.dataDir(l.host)); ; {
		var verb, volume string
		var n int
		if _, err := fmt.Fscanln(in, &verb, &volume, &n); err != nil {
			return
		}
		switch verb {
		case "begin":
			n = p.Begin(volume, n)
		case "unsealed":
			p.Unsealed(volume)
		default:
			p.Acknowledge(n)
		}
		fmt.Fprintln(conn, n)
	}
}

func (w *realWorld) equip(app *intent.App, image bool) {
	if !image {
		app.Run.Command = append([]string{w.program, string(ledger.Steady), w.socket()}, mountBelow(filepath.Join(w.dir, "srv"), app)...)
		if b, _ := app.Backup(); b.Dump != nil {
			file := filepath.Join(app.Volumes["data"].Path, ledger.File(app.Name+"/0"))
			*b.Dump = intent.Dump{Command: []string{w.program, ledger.Dump, file}, Restore: []string{w.program, ledger.Load, file}}
		}
		return
	}
	app.Run.Image, app.Mounts = w.image(), map[string]intent.Mount{"/witness": {Host: filepath.Dir(w.socket()), ReadOnly: true}}
	app.Run.Command = append([]string{"/bin/ledger", string(ledger.Steady), "/witness/socket"}, mountBelow("/srv", app)...)
}

func (w *realWorld) command(steady []string, b ledger.Behaviour) []string {
	command := slices.Clone(steady)
	if command[1] = string(b); b == ledger.Failing && command[0] == w.program {
		command[0] = filepath.Join(w.dir, newerProgram)
	} else if b == ledger.Failing {
		command[0] = "/bin/" + newerProgram
	}
	return command
}

func (w *realWorld) hostFiles() string { return filepath.Join(w.dir, "files") }

func (w *realWorld) mountPoint(image bool) string {
	if image {
		return "/files"
	}
	return filepath.Join(w.dir, "srv", "files")
}

func (w *realWorld) pass(d time.Duration)              { time.Sleep(d) }
func (w *realWorld) note(string)                       {}
func (w *realWorld) addr(host string) string           { return w.hosts[host].Addr }
func (w *realWorld) dataDir(host string) string        { return w.hosts[host].DataDir() }
func (w *realWorld) leaveRoom(host string, free int64) { w.hosts[host].disk.LeaveRoom(free) }

func (w *realWorld) leaveInodes(host string, free int) { w.hosts[host].disk.LeaveInodes(free) }

func (w *realWorld) dial(ctx context.Context, from, addr string) (net.Conn, error) {
	return w.hosts[from].Dial(ctx, "tcp", addr)
}

func (w *realWorld) agent(host string) *wire.Client {
	if h := w.hosts[host]; h.Running() {
		return h.client
	}
	return nil
}

func (w *realWorld) transport(host string) http.RoundTripper {
	return &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", w.hosts[host].Socket())
	}}
}

// still stops only the agent: ledgers append, and move no directory.
func (w *realWorld) still(host string, f func()) {
	if h := w.hosts[host]; h.Running() && syscall.Kill(h.Pid(), syscall.SIGSTOP) == nil {
		defer syscall.Kill(h.Pid(), syscall.SIGCONT)
	}
	f()
}

func (w *realWorld) start(host string) {
	if h := w.hosts[host]; !h.Running() {
		h.client.CloseIdle()
		h.Reboot()
		h.StartAgent()
	}
}

func (w *realWorld) kill(host string) {
	if h := w.hosts[host]; h.Running() {
		h.Kill()
	}
}

// powerOff also removes the files that count for one boot, because the kernel's boot id stays.
func (w *realWorld) powerOff(host string) {
	h := w.hosts[host]
	h.disk.CutPower()
	for _, pattern := range []string{"apps/.data/*/senders", "apps/.data/*/incoming/*/index-*", "artifacts/trees/*"} {
		paths, _ := filepath.Glob(filepath.Join(h.DataDir(), pattern))
		for _, path := range paths {
			if meta, _ := os.ReadFile(strings.TrimSuffix(path, ".meta") + ".meta"); !strings.Contains(string(meta), `"settled":true`) {
				must(w.t, os.RemoveAll(path))
			}
		}
	}
}

func (w *realWorld) cut(f func(a, b string) bool) {
	for _, h := range w.rig.Hosts {
		h.CutFrom(slices.DeleteFunc(slices.Clone(w.rig.Hosts), func(other *rig.Host) bool { return !f(h.Name, other.Name) }))
	}
}
