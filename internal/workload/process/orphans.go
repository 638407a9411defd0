//go:build linux

package process

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// sweepDelay postpones the search for orphans, so that it does not slow down the restart.
const sweepDelay = 250 * time.Millisecond

// scheduleOrphanKill arranges to kill the processes that an exited copy has left behind. They are recognized by the given
// NonceVar value in their environment. Requests are batched into one scan of /proc, however fast copies crash. If the driver
// is closed first, the next agent finds the processes in Adopt.
func (d *Driver) scheduleOrphanKill(envNonce string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	d.noncesToSweep = append(d.noncesToSweep, envNonce)
	if len(d.noncesToSweep) == 1 {
		d.wg.Go(d.killOrphansAfterDelay)
	}
}

func (d *Driver) killOrphansAfterDelay() {
	t := time.NewTimer(sweepDelay)
	defer t.Stop()
	select {
	case <-t.C:
	case <-d.closing:
		return
	}

	d.mu.Lock()
	nonces := d.noncesToSweep
	d.noncesToSweep = nil
	d.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), orphanKillTimeout)
	defer cancel()
	if err := killOrphans(ctx, nonces); err != nil {
		d.log.Warn("kill the orphans of copies", "marks", nonces, "error", err)
	}
}

// killOrphans kills every process whose environment has one of the given NonceVar values, and waits until they have exited.
// It is used for copies without a cgroup.
func killOrphans(ctx context.Context, nonces []string) error {
	if len(nonces) == 0 {
		return nil
	}
	r := orphanSearch{nonces: nonces, begun: time.Now(), mayHaveMore: true, killed: map[int]uint64{}, unreadable: map[int]uint64{}}
	return poll(ctx, r.kill)
}

// unreadableTimeout limits how long a search for orphans waits for processes whose environment is unreadable. Most are
// not the copy's, and one may hang in disk I/O for ever.
const unreadableTimeout = 5 * time.Second

// orphanSearch finds and kills the leftover processes of copies, by scanning /proc repeatedly for their NonceVar values. An
// exiting process has no readable environment, but still holds files, locks and ports. So the search also waits for
// unreadable processes, in case they are orphans. Once a scan finds no orphan, no more can be forked, and newly unreadable
// processes are ignored.
type orphanSearch struct {
	// NonceVar values of the processes to kill. They may have another prefix than this driver uses, if data_dir was moved.
	nonces      []string
	begun       time.Time
	mayHaveMore bool           // there may be orphans that no scan has seen
	killed      map[int]uint64 // start times of killed processes that have not exited yet, by pid
	unreadable  map[int]uint64 // processes whose environment was unreadable
}

// kill kills the orphans that it finds, and reports whether none is left.
func (s *orphanSearch) kill() (done bool, err error) {
	found, silent, err := scanProcessesByEnvNonce("")
	if err != nil {
		return false, err
	}

	for pid, start := range s.unreadable {
		if silent[pid] != start {
			delete(s.unreadable, pid) // it has ended or become readable
		}
	}
	if s.mayHaveMore {
		maps.Copy(s.unreadable, silent)
	}
	s.mayHaveMore = false

	for _, m := range found {
		st, err := program.ReadStat(m.pid)
		if err != nil || !st.Running() || !slices.Contains(s.nonces, m.nonce) {
			continue
		}
		s.mayHaveMore = true // the process may have forked since the scan
		s.killed[m.pid] = st.Start
		program.KillIfSameProcess(m.pid, st.Start)
	}

	for pid, start := range s.killed {
		if st, err := program.ReadStat(pid); err != nil || st.Start != start || !st.Running() {
			delete(s.killed, pid)
		}
	}
	return !s.mayHaveMore && len(s.killed) == 0 && (len(s.unreadable) == 0 || time.Since(s.begun) > unreadableTimeout), nil
}
