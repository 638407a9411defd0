//go:build linux

package restic

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// runsDir is the directory in Repository.CacheDir that has the runRecords, each in a file that is named by its pid.
const runsDir = "runs"

// runRecord describes a restic process that may hold a lock. Its file exists from the start of the process until the
// process exits by itself, so the file of a killed one remains.
//
// A lock names only a hostname and a pid, and cloned machines share a hostname. The record adds when this machine's restic
// had that pid.
type runRecord struct {
	Repository string    `json:"repository"` // see Repository.locationHash
	PIDSpace   string    `json:"pid_space"`  // see currentPIDSpace
	Hostname   string    `json:"hostname"`
	PID        int       `json:"pid"`
	Started    time.Time `json:"started"`

	lastSeen time.Time // the modification time of the file, which the watchdog renews
}

// maxUnseen is the longest time for which a restic runs without a renewal of its record: one round of the watchdog.
const maxUnseen = stallCheckEvery + probeTimeout

// locationHash identifies the repository in a record. The location itself may have credentials.
func (r Repository) locationHash() string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(r.Location)))
}

// currentPIDSpace names the boot and the namespace in which this process's pids are valid. It is empty if either is unknown.
func currentPIDSpace() string {
	boot, bootErr := bootclock.ID()
	namespace, err := os.Readlink("/proc/self/ns/pid")
	if bootErr != nil || err != nil {
		return ""
	}
	return boot + " " + namespace
}

func runRecordPath(cacheDir string, pid int) string {
	return filepath.Join(cacheDir, runsDir, strconv.Itoa(pid))
}

// recordRun writes the record of a new restic process. Errors are ignored: without a record, a lock stays until it expires.
// The file is not flushed, because it is valid only until the next boot.
func (r Repository) recordRun(pid int, started time.Time) {
	hostname, _ := os.Hostname()
	content, _ := json.Marshal(runRecord{Repository: r.locationHash(), PIDSpace: currentPIDSpace(), Hostname: hostname, PID: pid, Started: started})
	_ = os.MkdirAll(filepath.Join(r.CacheDir, runsDir), 0o700)
	_ = os.WriteFile(runRecordPath(r.CacheDir, pid), content, 0o600)
}

// renewRunRecord records that a restic process is still running. It does nothing if the process has no record.
func (r Repository) renewRunRecord(pid int) {
	if r.CacheDir != "" {
		_ = os.Chtimes(runRecordPath(r.CacheDir, pid), time.Time{}, time.Now())
	}
}

// killedRuns returns the records of the processes that are known to be gone. It removes the records that can no longer
// free a lock: those whose locks have expired, and those of another boot. Another boot does not prove that a process is
// gone, because this machine may be a clone of the one that still runs it.
func killedRuns(cacheDir string) (killed []runRecord) {
	if cacheDir == "" {
		return nil
	}
	files, _ := os.ReadDir(filepath.Join(cacheDir, runsDir)) // the directory is missing before the first run
	for _, file := range files {
		pid, pidErr := strconv.Atoi(file.Name())
		info, err := file.Info()
		if pidErr != nil || err != nil || mayBeAlive(pid) {
			continue
		}

		run, path := runRecord{lastSeen: info.ModTime()}, runRecordPath(cacheDir, pid)
		content, _ := os.ReadFile(path) // an unreadable record counts as invalid
		valid := json.Unmarshal(content, &run) == nil && run.PIDSpace != "" && run.PIDSpace == currentPIDSpace()
		if valid && time.Since(run.lastSeen) < lockExpiry {
			killed = append(killed, run)
		} else {
			_ = os.Remove(path)
		}
	}
	return killed
}

// mayBeAlive reports whether any process may be running with this pid.
func mayBeAlive(pid int) bool {
	if st, err := program.ReadStat(pid); err == nil {
		return st.Running()
	}
	return !errors.Is(unix.Kill(pid, 0), unix.ESRCH) // /proc may hide the processes of other users
}

// ownsLocks reports whether the run has left a lock, and has written all locks with its hostname and pid. restic can only
// remove those together.
func (run runRecord) ownsLocks(locks []lock) (owns bool) {
	for _, l := range locks {
		switch {
		case l.Hostname != run.Hostname || l.PID != run.PID:
		case l.Time.Before(run.Started) || l.Time.After(run.lastSeen.Add(maxUnseen)):
			return false
		default:
			owns = true
		}
	}
	return owns
}

// HasKilledRuns reports whether a restic that used this cache directory was killed, and may have left a lock in its
// repository. It runs no restic.
func HasKilledRuns(cacheDir string) bool { return len(killedRuns(cacheDir)) > 0 }

// RemoveLocksOfKilledRuns removes the locks that were left by restic processes that used r.CacheDir and are known to be
// gone. It runs restic only if there are such processes.
func (r Repository) RemoveLocksOfKilledRuns(ctx context.Context) error {
	if len(r.ownKilledRuns()) == 0 {
		return nil
	}
	err := r.verifyRepository(ctx)
	if err == nil {
		_, err = r.removeStaleLocks(ctx, true)
	}
	return r.annotateAndRedact("remove stale locks from", err)
}

func (r Repository) ownKilledRuns() []runRecord {
	return slices.DeleteFunc(killedRuns(r.CacheDir), func(run runRecord) bool { return run.Repository != r.locationHash() })
}
