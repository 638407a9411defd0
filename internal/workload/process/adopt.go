//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/keeper"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Adopt implements workload.Driver. It finds the copies that kept running while the agent was down. Normally the saved boot
// id, pid and start time identify a copy's process. The saved state can be stale or lost, for example if the agent died just
// after restarting a copy. Adopt then identifies the process by the nonce in its environment (NonceVar). A nonce that is not
// on record counts only if the process runs as its app's user. Any other processes with a nonce are orphans; the copy's next
// start or EndLeftovers kills them.
func (d *Driver) Adopt(ctx context.Context) ([]workload.Handle, error) {
	d.cg.killLeftoverChecks()

	a := &copyAdopter{
		d: d, leaseKeeperWatches: map[workload.CopyID]*keeper.Watch{}, byID: map[workload.CopyID]*handle{},
		runs: map[workload.CopyID]runRecord{}, execDeadline: time.Now().Add(execWaitTimeout),
	}
	defer a.close()
	var err error
	if a.found, err = findProcessesByEnvNonce(d.tag + "-"); err != nil {
		return nil, fmt.Errorf("adopt copies: %w", err)
	}
	a.found = slices.DeleteFunc(a.found, func(m discoveredProcess) bool {
		return !m.runsInContainer(d) && program.BelongsToOtherAgent(m.pid, d.cfg.Dir)
	})

	entries, err := os.ReadDir(filepath.Join(d.cfg.Dir, privateDir, copiesDir))
	if err != nil {
		return nil, fmt.Errorf("adopt copies: %w", err)
	}
	for _, e := range entries {
		if id, ok := parseCopyName(e.Name()); ok {
			if err := a.adoptRecorded(ctx, id); err != nil {
				return nil, fmt.Errorf("adopt %s: %w", id, err)
			}
		}
	}

	for _, group := range groupProcessesByNonce(a.found) {
		a.adoptUnrecorded(group)
	}

	handles, err := a.registerAdoptedCopies()
	if err == nil {
		d.dirs.containers.Adopt(handles)
	}
	return handles, err
}

// copyAdopter is the state of one call of Adopt.
type copyAdopter struct {
	d                  *Driver
	leaseKeeperWatches map[workload.CopyID]*keeper.Watch // status connections to the processes that supervise adopted singleton copies
	found              []discoveredProcess
	byID               map[workload.CopyID]*handle
	runs               map[workload.CopyID]runRecord
	orphans            map[workload.CopyID][]string
	execDeadline       time.Time // by this time every forked process has done its exec
}

// close closes the status connections to lease keeper processes that were not passed on to a handle. Some remain only if
// Adopt has failed.
func (a *copyAdopter) close() {
	for _, watch := range a.leaseKeeperWatches {
		watch.Close()
	}
}

// adoptRecorded adopts the process whose pid was saved for the copy. If that process is gone, it looks for a successor that
// the previous agent started but had no time to save.
func (a *copyAdopter) adoptRecorded(ctx context.Context, id workload.CopyID) error {
	dir := a.d.dirs.recordDir(id)
	r, err := readRunRecord(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		a.d.log.Warn("record of a copy is unreadable, its mark is looked for", "copy", id.String(), "error", err)
		return nil
	}

	if r.Boot != a.d.bootID || a.adoptProcess(id, r) {
		return nil
	}
	if err := a.killOrphanedSingleton(ctx, id, r); err != nil {
		return err
	}
	if r.Next.Nonce == "" {
		return nil
	}
	return a.adoptRestartedProcess(ctx, id, r.Next)
}

// adoptRestartedProcess adopts the process that was started after the recorded one, if there is such a process.
func (a *copyAdopter) adoptRestartedProcess(ctx context.Context, id workload.CopyID, n nextRunIdentity) error {
	s, _ := readSpec(a.d.dirs.recordDir(id), n.Spec)
	m, err := a.awaitProcessWithNonce(ctx, n.Nonce, s.Cgroup)
	if err != nil || m.pid == 0 {
		return err
	}
	st, err := program.ReadStat(m.pid)
	if err != nil {
		return nil // it has just ended
	}
	r := runRecord{Boot: a.d.bootID, Spec: n.Spec, Nonce: n.Nonce, Pid: m.pid, StartTime: st.Start, Since: startWallTime(st.Start)}
	r.Start, _ = strconv.Atoi(m.getenv("GANGLION_START"))
	if a.adoptProcess(id, r) {
		a.saveRecord(id, r)
	}
	return nil
}

func startWallTime(start uint64) time.Time { return time.Now().Add(-processAge(start)) }

// saveRecord writes an adopted process to the copy's run record.
func (a *copyAdopter) saveRecord(id workload.CopyID, r runRecord) {
	f, err := os.OpenFile(filepath.Join(a.d.dirs.recordDir(id), runFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		err = errors.Join(writeRunRecord(f, r), f.Close())
	}
	if err != nil {
		a.d.log.Warn("adopted copy is not recorded", "copy", id.String(), "error", err)
	}
}

// adoptProcess adopts the process that r describes, and reports whether it did. The process must still run, with the
// recorded start time.
func (a *copyAdopter) adoptProcess(id workload.CopyID, r runRecord) bool {
	if r.Pid <= 0 {
		return false
	}

	fd, err := unix.PidfdOpen(r.Pid, 0)
	if err != nil {
		return false
	}
	st, err := program.ReadStat(r.Pid) // read after opening the pidfd, so that both refer to the same process
	if err != nil || st.Start != r.StartTime || !st.Running() {
		unix.Close(fd)
		return false
	}

	if dir := a.d.expectedPaths(id).DataDirOfStdout(r.Pid); dir != "" && dir != a.d.cfg.Dir && a.d.cfg.InUse(dir) {
		unix.Close(fd)
		a.d.log.Error("copy not adopted: data_dir was copied from an agent that is still running", "copy", id.String(), "pid", r.Pid, "data_dir", dir)
		return false
	}

	s, err := readSpec(a.d.dirs.recordDir(id), r.Spec)
	if err != nil {
		unix.Close(fd)
		a.d.log.Warn("spec of a copy is unreadable, its mark is looked for", "copy", id.String(), "error", err)
		return false
	}
	h, err := a.d.newHandle(s.Spec, r.Start, r.Pid, fd, r)
	if err != nil {
		a.d.log.Warn("adopt copy", "copy", id.String(), "error", err)
		return false
	}

	h.resumeIfLeftPaused(s.Cgroup)
	if s.Spec.Lease != nil {
		return a.adoptSingletonCopy(id, h, s, r)
	}
	if s.Cgroup != "" {
		if cg, err := program.OpenCgroup(s.Cgroup); err == nil && cg.Holds(r.Pid) {
			h.group.cg = cg
		} else if err == nil {
			cg.Close()
		}
	}
	a.byID[id] = h
	a.runs[id] = r
	return true
}

// execWaitTimeout is how long Adopt searches for a process that the previous agent may have just forked. The nonce in the process's
// environment (NonceVar) is visible only after its exec. The wait ends early if the copy's cgroup is empty.
const execWaitTimeout = 500 * time.Millisecond

func (a *copyAdopter) awaitProcessWithNonce(ctx context.Context, nonce, cgroup string) (m discoveredProcess, err error) {
	ctx, cancel := context.WithDeadline(ctx, a.execDeadline)
	defer cancel()
	cg, cgErr := program.OpenCgroup(cgroup)
	if cgErr == nil {
		defer cg.Close()
	}
	err = poll(ctx, func() (bool, error) {
		found, err := findProcessesByEnvNonce(nonce)
		if err != nil {
			return false, err
		}
		m, _ = oldestSessionLeader(found)
		return m.pid != 0 || (cgErr == nil && !cg.Populated()), nil
	})
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	return m, err
}

// oldestSessionLeader returns the main process of one run of a copy, which is the oldest session leader, and the start time of that
// process.
func oldestSessionLeader(found []discoveredProcess) (leader discoveredProcess, start uint64) {
	for _, m := range found {
		st, err := program.ReadStat(m.pid)
		if err == nil && st.Running() && st.Session == m.pid && (leader.pid == 0 || st.Start < start) {
			leader, start = m, st.Start
		}
	}
	return leader, start
}

// registerAdoptedCopies hands the adopted copies to the driver and prepares their next start, so
// that their first restart is fast too.
func (a *copyAdopter) registerAdoptedCopies() ([]workload.Handle, error) {
	for id, nonces := range a.orphans {
		s, err := a.d.getOrCreateCopyState(id)
		if err != nil {
			return nil, err
		}
		s.mu.Lock()
		s.orphans = append(s.orphans, nonces...)
		s.mu.Unlock()
	}

	// A directory server that hangs must not hold up the agent. A copy whose user is unknown now is prepared at its next start.
	lookups, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()

	var hs []workload.Handle
	for _, id := range slices.SortedFunc(maps.Keys(a.byID), workload.CopyID.Compare) {
		h := a.byID[id]
		s, err := a.d.getOrCreateCopyState(id)
		if err != nil {
			return nil, err
		}

		s.mu.Lock()
		s.live = h
		s.latest.Store(&h.inst)
		if p, err := a.d.prepare(lookups, h.inst.Spec, a.d.out.Reopen); err == nil {
			s.prep = p
			if h.group.cg != nil && p.cg != nil && h.group.cg.Path == p.cg.Path {
				h.group.cg.Close()
				// Share one Cgroup value. It remembers whether the cgroup was killed, in which case the next start must
				// recreate it.
				h.group.cg = p.cg
			}
			if err := a.d.recordRun(p, a.runs[id]); err != nil {
				a.d.log.Warn("adopted copy is not recorded", "copy", id.String(), "error", err)
			}
		}
		s.mu.Unlock()

		a.d.out.WatchAdoptedCopy(id)
		h.watch()
		watch, kept := a.leaseKeeperWatches[id]
		if pid := h.inst.Pid; !kept {
			a.d.noteIfPathsMoved(id, pid)
		} else {
			a.d.noteIfPathsMoved(id, watch.InitialStatus().Pid)
		}
		if kept {
			delete(a.leaseKeeperWatches, id) // the handle owns the watch now
			hs = append(hs, a.d.newSingletonHandle(s, h, watch, watch.InitialStatus()))
			continue
		}
		hs = append(hs, h)
	}
	return hs, nil
}

// refuseIfRunningUnadopted keeps Start from duplicating a copy that an earlier agent
// process started and that was not adopted.
func (d *Driver) refuseIfRunningUnadopted(id workload.CopyID) error {
	r, err := readRunRecord(d.dirs.recordDir(id))
	if err != nil || r.Boot != d.bootID {
		return nil
	}
	pid := r.Pid
	if st, err := program.ReadStat(pid); err != nil || st.Start != r.StartTime || !st.Running() {
		pid = 0
	}
	if pid == 0 && r.Next.Nonce != "" {
		found, err := findProcessesByEnvNonce(r.Next.Nonce)
		if err != nil {
			return err
		}
		l, _ := oldestSessionLeader(found)
		pid = l.pid
	}
	if pid != 0 {
		return fmt.Errorf("copy %s: process %d of an earlier agent process runs; adopt it first", id, pid)
	}
	return nil
}
