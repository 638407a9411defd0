// Package waittest waits in a test until a condition holds. It reads only package time, so
// it works in a synctest bubble too.
package waittest

import (
	"errors"
	"os"
	"time"
)

// Timeout is the timeout of For and Until. It only limits how long a failing test waits, and says nothing about how
// fast the product is.
const Timeout = 2 * time.Minute

// T is the part of testing.TB that a wait needs.
type T interface {
	Helper()
	Fatalf(format string, args ...any)
}

// For calls cond until it returns nil, and returns how long that took. After Timeout it
// fails the test with what and the last error.
func For(t T, what string, cond func() error) time.Duration {
	t.Helper()
	return Within(t, Timeout, what, cond)
}

// Until is For with a condition that has no error to report.
func Until(t T, what string, cond func() bool) time.Duration {
	t.Helper()
	return For(t, what, True(cond))
}

// Within is like For, with a timeout of its own. Use it in virtual time, to test a promised time, or for work that
// takes longer than Timeout.
func Within(t T, limit time.Duration, what string, cond func() error) time.Duration {
	t.Helper()
	for begun := time.Now(); ; {
		asked := time.Now()
		err := cond()
		waited := time.Since(begun)
		if err == nil {
			return waited
		}
		if waited > limit {
			t.Fatalf("%s: not within %s: %v", what, limit, err)
			return waited
		}

		// Poll often at first, so that a short wait ends soon. Later, poll a costly condition less, to leave the CPU to
		// the product.
		cost := time.Since(asked)
		pause := max(min(time.Millisecond+waited/10, 20*time.Millisecond), min(cost+waited/5, 10*cost))
		<-time.After(min(pause, 300*time.Millisecond))
	}
}

// True turns a condition without an error into one for Within.
func True(cond func() bool) func() error {
	return func() error {
		if !cond() {
			return errors.New("the condition is false")
		}
		return nil
	}
}

// RemoveAll removes a directory in which another process or goroutine may still create files, such as the collector of
// output. One call of os.RemoveAll fails if a file appears between its listing and its removal of a directory.
func RemoveAll(t T, dir string) {
	t.Helper()
	For(t, "remove "+dir, func() error { return os.RemoveAll(dir) })
}
