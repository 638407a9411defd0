//go:build linux

package restic

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/waittest"
	"github.com/ganglion-mesh/ganglion/workload/program"
)

// holdLock starts a backup that waits for its input, and returns when that has its lock.
func holdLock(t *testing.T, r Repository) *exec.Cmd {
	holder, before := byHand(r, "backup", "--stdin"), len(locks(r))
	_, err := holder.StdinPipe()
	must(t, err)
	must(t, holder.Start())
	t.Cleanup(func() { holder.Process.Kill(); holder.Wait() })
	waittest.Until(t, "the lock", func() bool { return len(locks(r)) > before })
	return holder
}

// A lock with this host's name may be that of a clone of this machine. Its pid is then nobody's
// here, or a stranger's.
func TestUnlockRemovesOnlyExpiredLocks(t *testing.T) {
	r := quick(t)
	clone := holdLock(t, r)
	must(t, clone.Process.Kill())
	clone.Wait()
	wantError(t, r.Prune(t.Context()), KindLocked, fmt.Sprintf("PID %d on ", clone.Process.Pid), "since 2", "restic unlock")

	stranger := holdLock(t, r).Process
	must(t, stranger.Signal(syscall.SIGSTOP)) // so that a signal stays pending
	waittest.Until(t, "the stop", func() bool { st, _ := program.ReadStat(stranger.Pid); return st.State == 'T' })
	living := locks(r)
	must(t, os.CopyFS(r.Location+"/locks", os.DirFS("testdata/expired")))
	if err := r.removeExpiredLocks(t.Context(), true); err != nil || !slices.Equal(locks(r), living) {
		t.Errorf("%v; the locks %v are left, want %v", err, locks(r), living)
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", stranger.Pid))
	if must(t, err); !strings.Contains(string(status), "ShdPnd:\t0000000000000000") {
		t.Errorf("the stranger has got a signal:\n%s", status)
	}
}

func TestLockOfADeadHostExpires(t *testing.T) {
	r := quick(t)
	must(t, os.CopyFS(filepath.Join(r.Location, "locks"), os.DirFS("testdata/expired")))
	must(t, r.Prune(t.Context()))
}

func TestOnlyARequestWaitsForALock(t *testing.T) {
	for _, c := range []struct {
		requested  bool
		kind       Kind
		held, want time.Duration
	}{{true, KindLocked, time.Minute, time.Minute}, {true, KindLocked, time.Hour, lockWait}, {false, KindLocked, time.Minute, 0}, {true, 0, time.Minute, 0}} {
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			err := RetryWhileLocked(t.Context(), c.requested, func() error {
				if time.Since(begun) < c.held {
					return &Error{Kind: c.kind}
				}
				return nil
			})
			if took := time.Since(begun); took != c.want || (err == nil) != (c.held == c.want) {
				t.Errorf("%+v: %v after %v", c, err, took)
			}
		})
	}
}
