//go:build linux

package transfer

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var errInterrupted = errors.New("interrupted")

// stir applies up to n random file operations.
func (p *pair) stir(rng *rand.Rand, n int) {
	for range rng.IntN(n + 1) {
		op := rng.Int()
		if rng.IntN(6) == 0 {
			op = 7 // more hard links
		}
		churn(p.from, op, rng.Int(), rng.Int(), rng.Int64N(1<<20))
	}
}

// interrupt makes the holder fail before its step number n, after calling f.
func (p *pair) interrupt(n int, f func()) {
	p.stepHook = func(string) error {
		if n--; n == -1 {
			f()
		}
		if n < 0 {
			return errInterrupted
		}
		return nil
	}
}

// cutAfter returns a client whose answers break after so many bytes in all.
func cutAfter(client *http.Client, left int64) *http.Client {
	return &http.Client{Transport: transport(func(q *http.Request) (*http.Response, error) {
		resp, err := client.Transport.RoundTrip(q)
		if err == nil {
			resp.Body = cut{resp.Body, &left}
		}
		return resp, err
	})}
}

// Whatever happens to the tree between and during the passes, and wherever the stream or the holder
// breaks: the mirror equals the tree at the pause of the round that its state names.
func TestMirrorIsAlwaysConsistent(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 10) {
		t.Logf("seed %d", seed)
		p, rng := memoryPair(t), rand.New(rand.NewPCG(seed, 2))
		if seed%2 == 1 { // as in a large tree
			p.sender.maxNames, p.sender.maxWrites = 0, 3
		}

		late := rand.New(rand.NewPCG(seed, 3))
		p.before = func() { p.stir(late, 6) }
		client := p.ask.Client
		var want []string
		for range 20 {
			p.stir(rng, 10)
			p.ask.Client = client
			broken := false
			switch rng.IntN(8) {
			case 0:
				p.ask.Client, broken = cutAfter(client, rng.Int64N(1<<rng.IntN(19))), true
			case 1, 2, 3:
				p.interrupt(rng.IntN(80), func() {})
			case 4:
				must(t, os.RemoveAll(p.sender.cfg.Work))
			}
			old, _ := p.State()
			if _, err := p.try(); err != nil && !broken && !errors.Is(err, errInterrupted) {
				t.Fatal(err)
			}
			p.idle()
			if p.stepHook = func(string) error { return nil }; rng.IntN(2) == 0 {
				p.reopen(t)
			}
			st, ok := p.State()
			if st.Serial != old.Serial {
				want = describe(t, p.from)
			}
			if ok {
				p.holds(t, want)
			}
		}
		p.ask.Client = client
		p.sync(t)
	}
}

// idle waits until the home has ended the round that it serves.
func (p *pair) idle() {
	p.sender.serving.Lock()
	defer p.sender.serving.Unlock()
}

// Writers that run during the live passes and right after the pause leave no trace in the mirror.
func TestMirrorHoldsTheFilesAsTheyWereWhileWritersWerePaused(t *testing.T) {
	p := memoryPair(t)
	ctx, stop := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop()
	for _, seed := range []uint64{tiertest.Seeds(t, 1)[0], 0} {
		writing.Go(func() {
			for rng := rand.New(rand.NewPCG(seed, 4)); ctx.Err() == nil; runtime.Gosched() {
				p.writers.RLock()
				p.stir(rng, 1)
				p.writers.RUnlock()
			}
		})
	}
	// One more writer makes entries of all types change places.
	p.write(t, "types/0", []byte("file"))
	p.write(t, "types/1/file", nil)
	must(t, os.Symlink("0", p.path("types/2")), unix.Mkfifo(p.path("types/3"), 0o600), unix.Mknod(p.path("types/4"), unix.S_IFSOCK|0o600, 0))
	writing.Go(func() {
		rng := rand.New(rand.NewPCG(1, 5))
		name := func() string { return p.path("types/" + strconv.Itoa(rng.IntN(6))) }
		for ; ctx.Err() == nil; runtime.Gosched() {
			p.writers.RLock()
			for range 100 {
				if a, b := name(), name(); unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE) != nil {
					_ = os.Rename(a, b) // to the name that is free
				}
			}
			p.writers.RUnlock()
		}
	})
	for range 3 * len(tiertest.Seeds(t, 10)) {
		_, err := p.try()
		must(t, err)
		_, want := p.paused()
		p.holds(t, want)
	}
}
