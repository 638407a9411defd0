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
	NoteReduced = "without -tags heavy, only a part of this test runs"
)

// Heavy skips the test in the quick tier. Call it first in a test that is slow, or that needs a privilege, an outside
// program or an earlier release. Why completes the sentence "the test …".
func Heavy(t testing.TB, why string) {
	t.Helper()
	if !Full {
		t.Skip(NoteHeavy + why)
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
	Heavy(t, "measures real time")
}

// Reduced reports whether the test runs in the quick tier, for a test that does less there. CI then runs the test again
// in the full tier.
func Reduced(t testing.TB) bool {
	t.Helper()
	if !Full {
		t.Log(NoteReduced)
	}
	return !Full
}

// Seeds returns the seeds for n runs of a simulation: 1 to n, and a tenth of them in the quick tier. GANGLION_TEST_SEED
// replaces the first seed, and GANGLION_SEEDS multiplies n.
func Seeds(t testing.TB, n int) []uint64 {
	t.Helper()
	if Reduced(t) {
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
