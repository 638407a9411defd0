package virtual

import (
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// TestMain trades memory for time: the histories allocate much and keep little.
func TestMain(m *testing.M) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	m.Run()
}

// seeds runs f for each of tiertest.Seeds. Each is a test of its own, so that -run can pick the
// one that failed.
func seeds(t *testing.T, n int, f func(t *testing.T, seed uint64)) {
	t.Helper()
	for _, seed := range tiertest.Seeds(t, n) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) { f(t, seed) })
	}
}

// figures collects one duration per run and checks a bound on their 99th percentile.
type figures []time.Duration

func (f *figures) add(d time.Duration) { *f = append(*f, d) }

func (f figures) hold(t *testing.T, what string, bound time.Duration) {
	t.Helper()
	if len(f) == 0 {
		tiertest.TooFew(t, "%s: nothing was measured", what)
		return
	}
	slices.Sort(f)
	at := func(share float64) time.Duration { return f[min(len(f)-1, int(share*float64(len(f))))] }
	t.Logf("%s: %d times, p50 %s, p99 %s, most %s", what, len(f), at(0.5), at(0.99), f[len(f)-1])
	if at(0.99) > bound {
		t.Errorf("%s: p99 %s, want at most %s", what, at(0.99), bound)
	}
}
