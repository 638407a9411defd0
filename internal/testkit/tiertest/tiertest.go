// Package tiertest assigns a test to the test tiers of CONTRIBUTING.md. The build tag heavy selects the full tier, and
// without it a test runs in the quick tier. The package also chooses the seeds of simulations, and builds each program
// once for all tests that run it.
package tiertest

import (
	"os"
	"strconv"
	"testing"
)

// .ci/gotest finds these notes in the output of a test, and so learns what the quick tier has left to the full one.
const (
	NoteHeavy   = "needs -tags heavy: the test "
	NoteReduced = "only a part of this test runs; all of it needs -tags heavy, without -short"
)

// Heavy skips the test in the quick tier. Call it first in a test that takes seconds of CPU time, or that needs a
// privilege or an outside program. Why completes the sentence "the test …".
func Heavy(t testing.TB, why string) {
	t.Helper()
	if !Full {
		t.Skip(NoteHeavy + why)
	}
}

// Slow is Heavy for a test that make race leaves out too, by the flag -short: one that is too slow under the race
// detector, or that measures what the detector changes.
func Slow(t testing.TB, why string) {
	t.Helper()
	Heavy(t, why)
	if testing.Short() {
		t.Skip("not with -short: the test " + why)
	}
}

// NeedRoot skips the test in the quick tier, whoever runs it, and for other users than root. Why completes the
// sentence "the test needs root …".
func NeedRoot(t testing.TB, why string) {
	t.Helper()
	Heavy(t, "needs root "+why)
	if os.Geteuid() != 0 {
		t.Skip("needs root " + why)
	}
}

// Timed marks a test that asserts elapsed real time. Call it in the test function itself, where
// .ci/gotest looks for it: make test-all then runs the test alone. The quick tier skips the test.
func Timed(t testing.TB) {
	t.Helper()
	Slow(t, "measures real time")
}

// Reduced reports whether the test runs in the quick tier or with -short, for a test that does less there. CI then runs
// the test again in full.
func Reduced(t testing.TB) bool {
	t.Helper()
	if Full && !testing.Short() {
		return false
	}
	t.Log(NoteReduced)
	return true
}

// Seeds returns the seeds for n runs of a simulation: 1 to n, and a tenth of them in the quick tier. GANGLION_TEST_SEED
// replaces the first seed, and GANGLION_TEST_SEED_FACTOR multiplies n.
func Seeds(t testing.TB, n int) []uint64 {
	t.Helper()
	if Reduced(t) {
		n = (n + 9) / 10
	}
	first := positiveEnv(t, "GANGLION_TEST_SEED")
	seeds := make([]uint64, uint64(n)*positiveEnv(t, "GANGLION_TEST_SEED_FACTOR"))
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
	if Reduced(t) || positiveEnv(t, "GANGLION_TEST_SEED") != 1 {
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
