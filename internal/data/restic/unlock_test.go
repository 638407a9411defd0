//go:build linux

package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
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
	if found, err := r.removeStaleLocks(t.Context(), true); err != nil || !found || !slices.Equal(locks(r), living) {
		t.Errorf("%v; the locks %v are left, want %v", err, locks(r), living)
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", stranger.Pid))
	if must(t, err); !strings.Contains(string(status), "ShdPnd:\t0000000000000000") {
		t.Errorf("the stranger has got a signal:\n%s", status)
	}
}

// killDump kills the restic of a dump once it has its lock, and returns the record that remains.
func killDump(t *testing.T, r Repository) runRecord {
	before := len(locks(r))
	_, err := r.Backup(t.Context(), Backup{BackupSource: db, Dump: func(ctx context.Context, w io.Writer) error {
		if _, err := w.Write(make([]byte, 4<<20)); err != nil { // more than a socket holds, so restic has its lock
			return err
		}
		if err := r.RemoveLocksOfKilledRuns(ctx); err != nil || len(locks(r)) != before+1 {
			t.Errorf("a running restic has left the locks %v: %v", locks(r), err)
		}
		records, _ := os.ReadDir(filepath.Join(r.CacheDir, runsDir))
		for _, record := range records {
			if pid, _ := strconv.Atoi(record.Name()); mayBeAlive(pid) {
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
		}
		<-ctx.Done()
		return nil
	}})
	wantError(t, err, KindOther, "killed")
	killed := killedRuns(r.CacheDir)
	if len(killed) != 1 || len(locks(r)) != before+1 {
		t.Fatalf("the killed runs are %+v, and the locks %v", killed, locks(r))
	}
	return killed[0]
}

func TestLockOfAKilledResticIsRemoved(t *testing.T) {
	r := quick(t)
	killDump(t, r)
	must(t, r.Prune(t.Context()))

	holdLock(t, r)
	clone := holdLock(t, r)
	must(t, clone.Process.Kill())
	clone.Wait()
	others := locks(r)
	killDump(t, r)
	if err := r.RemoveLocksOfKilledRuns(t.Context()); err != nil || !slices.Equal(locks(r), others) || HasKilledRuns(r.CacheDir) {
		t.Errorf("%v; the locks %v are left, want %v; the killed runs are %+v", err, locks(r), others, killedRuns(r.CacheDir))
	}
}

// Each change of the record makes the lock one that a clone of this machine may hold.
func TestResticLockIsKeptUnlessAKilledLocalRunProvablyOwnsIt(t *testing.T) {
	r := quick(t)
	killed := killDump(t, r)
	for name, change := range map[string]func(*runRecord){
		"another boot":       func(run *runRecord) { run.PIDSpace = "another" },
		"another hostname":   func(run *runRecord) { run.Hostname += "2" },
		"another repository": func(run *runRecord) { run.Repository = "another" },
		"a later run":        func(run *runRecord) { run.Started = time.Now() },
		"an earlier run":     func(run *runRecord) { run.lastSeen = run.Started.Add(-maxUnseen) },
	} {
		run, path := killed, runRecordPath(r.CacheDir, killed.PID)
		change(&run)
		content, err := json.Marshal(run)
		must(t, errors.Join(err, os.WriteFile(path, content, 0o600), os.Chtimes(path, run.lastSeen, run.lastSeen)))
		if err := r.RemoveLocksOfKilledRuns(t.Context()); err != nil || len(locks(r)) != 1 {
			t.Fatalf("%s: %v; the locks are %v", name, err, locks(r))
		}
	}
}

func TestLockOfADeadHostExpires(t *testing.T) {
	r := quick(t)
	must(t, os.CopyFS(filepath.Join(r.Location, "locks"), os.DirFS("testdata/expired")))
	must(t, r.Prune(t.Context()))
}

func TestOnlyAUserRequestWaitsForARepositoryLock(t *testing.T) {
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
