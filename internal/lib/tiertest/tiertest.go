// Package tiertest assigns a test to the test tiers of CONTRIBUTING.md. It also chooses the seeds of simulations, and
// builds each program once for all tests that run it.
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

// Seeds returns the seeds for n runs of a simulation: 1 to n, and a tenth of them in the quick tier. GANGLION_TEST_SEED
// replaces the first seed, and GANGLION_SEEDS multiplies n.
func Seeds(t testing.TB, n int) []uint64 {
	t.Helper()
	if testing.Short() {
		n = (n + 9) / 10
	}
	first := positiveEnv(t, "GANGLION_TEST_SEED")
	seeds := make([]uint64, uint64(n)*positiveEnv(t, "GANGLION_SEEDS"))
	for i := range seeds {
		seeds[i] = first + uint64(i)
	}
	return seeds
}

// TooFew fails a simulation test whose runs have not covered enough of the cases that it is meant to test. It only logs
// in the quick tier, which has too few runs, and with other seeds than the default, which may miss the minimums by
// chance.
func TooFew(t testing.TB, format string, args ...any) {
	t.Helper()
	if testing.Short() || positiveEnv(t, "GANGLION_TEST_SEED") != 1 {
		t.Logf(format, args...)
		return
	}
	t.Errorf(format, args...)
}

// positiveEnv reads a positive number from the environment. The default is 1.
func positiveEnv(t testing.TB, name string) uint64 {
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
