// Package tiertest fits a test to the tiers of CONTRIBUTING.md: it chooses the seeds of
// simulations, and builds each program once for all tests that run it.
package tiertest

import (
	"os"
	"strconv"
	"testing"
)

// Slow skips the test in the quick tier. Why completes the sentence "the test …".
func Slow(t testing.TB, why string) {
	t.Helper()
	if testing.Short() {
		t.Skip("not in the quick tier: the test " + why)
	}
}

// Timed marks a test that asserts elapsed real time. Call it in the test function itself, where
// .ci/gotest looks for it: make test then runs the test alone. The quick tier skips the test.
func Timed(t testing.TB) {
	t.Helper()
	Slow(t, "measures real time")
}

// Seeds returns the seeds of a simulation of n histories: 1 to n, and a tenth of them in the
// quick tier. GANGLION_TEST_SEED replaces the first seed, and GANGLION_SEEDS multiplies n.
func Seeds(t testing.TB, n int) []uint64 {
	t.Helper()
	if testing.Short() {
		n = (n + 9) / 10
	}
	first := setting(t, "GANGLION_TEST_SEED")
	seeds := make([]uint64, uint64(n)*setting(t, "GANGLION_SEEDS"))
	for i := range seeds {
		seeds[i] = first + uint64(i)
	}
	return seeds
}

// TooFew fails a simulation whose histories have not met the cases that it is to prove. The quick
// tier runs too few histories for that check. Its floors are chosen for the fixed seeds: others miss them by chance.
func TooFew(t testing.TB, format string, args ...any) {
	t.Helper()
	if testing.Short() || setting(t, "GANGLION_TEST_SEED") != 1 {
		t.Logf(format, args...)
		return
	}
	t.Errorf(format, args...)
}

// setting reads a positive number from the environment. The default is 1.
func setting(t testing.TB, name string) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return 1
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n == 0 {
		t.Fatalf("%s=%q: want a positive number", name, text)
	}
	return n
}
