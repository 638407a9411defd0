//go:build linux

package transfer

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// pair is a home and a holder.
type pair struct {
	rig    // only its tree, from
	sender *Sender
	*Mirror
	holder MirrorConfig
	ask    UpdateConfig

	mu      sync.Mutex
	capture SnapshotOptions
	pauses  int
	atPause []string     // the home's tree in the last pause
	writers sync.RWMutex // a writer holds it for reading during each write
	before  func()       // runs before each pause
}

// newPair puts the home and the holder into these directories.
func newPair(t testing.TB, home, holder string) *pair {
	t.Helper()
	p := &pair{holder: MirrorConfig{Dir: filepath.Join(holder, "mirror"), Reserve: 1}, before: func() {}}
	p.from, p.to = filepath.Join(home, "tree"), filepath.Join(p.holder.Dir, Data)
	var err error
	p.sender, err = OpenSender(SenderConfig{Dir: p.from, Work: filepath.Join(home, "work")})
	must(t, err, os.Mkdir(p.from, 0o755))
	p.sender.granularity = tick
	p.capture = SnapshotOptions{MaxPause: time.Minute, Pause: func(context.Context, time.Duration) (workload.Pause, error) {
		p.before()
		p.writers.Lock()
		tree := describe(t, p.from)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.pauses, p.atPause = p.pauses+1, tree
		return workload.Pause{Resume: func() error { p.writers.Unlock(); return nil }}, nil
	}}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		c := p.capture
		p.mu.Unlock()
		p.sender.Serve(w, r, c)
	}))
	p.ask = UpdateConfig{Client: srv.Client(), URL: srv.URL}
	p.reopen(t)
	t.Cleanup(func() {
		must(t, p.Mirror.Close(), p.sender.Close())
		srv.Close()
		must(t, Remove(p.from), Remove(p.holder.Dir))
	})
	return p
}

func tempPair(t testing.TB) *pair { return newPair(t, t.TempDir(), t.TempDir()) }

// memoryPair has its holder in memory, where a flush does not wait for the files of other tests.
func memoryPair(t testing.TB) *pair { return newPair(t, t.TempDir(), memoryDir(t)) }

func memoryDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "mirror")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { must(t, Remove(dir)) })
	return dir
}

func (p *pair) reopen(t testing.TB) {
	t.Helper()
	if p.Mirror != nil {
		must(t, p.Mirror.Close())
	}
	var err error
	p.Mirror, err = OpenMirror(p.holder)
	must(t, err)
}

func (p *pair) set(f func(*SnapshotOptions)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(&p.capture)
}

// paused returns the number of pauses, and the home's tree in the last one.
func (p *pair) paused() (int, []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pauses, p.atPause
}

// try runs a round with the next serial number.
func (p *pair) try() (MirrorState, error) {
	p.set(func(c *SnapshotOptions) { c.Serial++ })
	return p.UpdateFromSource(context.Background(), p.ask)
}

// sync runs a round after which nobody writes, and compares the trees.
func (p *pair) sync(t testing.TB) MirrorState {
	t.Helper()
	st, err := p.try()
	must(t, err)
	p.holds(t, describe(t, p.from))
	return st
}

// holds compares the resting mirror with a tree.
func (p *pair) holds(t testing.TB, want []string) {
	t.Helper()
	tree, _, release, err := p.LockForReading(context.Background())
	must(t, err)
	defer release()
	equal(t, want, describe(t, tree))
}

func equal(t testing.TB, want, got []string) {
	t.Helper()
	if slices.Equal(want, got) {
		return
	}
	for _, line := range want {
		if !slices.Contains(got, line) {
			t.Errorf("missing: %s", line)
		}
	}
	for _, line := range got {
		if !slices.Contains(want, line) {
			t.Errorf("too much: %s", line)
		}
	}
	t.FailNow()
}

// patch writes into a file of the home.
func (p *pair) patch(t testing.TB, name string, off int64, data []byte) {
	t.Helper()
	f, err := os.OpenFile(p.path(name), os.O_WRONLY|os.O_CREATE, 0o644)
	if err == nil {
		_, err = f.WriteAt(data, off)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		t.Error(err)
	}
}
