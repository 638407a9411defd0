//go:build linux

package process

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/workload/program"
)

// sweepDelay postpones the search for orphans, so that it does not slow down the restart.
const sweepDelay = 250 * time.Millisecond

// scheduleOrphanKill arranges to kill the processes that an exited copy has left behind. They are recognized by the given
// NonceVar value in their environment. Requests are batched into one scan of /proc, however fast copies crash. If the driver
// is closed first, the next agent finds the processes in Adopt.
func (d *Driver) scheduleOrphanKill(mark string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	d.marksToSweep = append(d.marksToSweep, mark)
	if len(d.marksToSweep) == 1 {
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
	marks := d.marksToSweep
	d.marksToSweep = nil
	d.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), orphanKillTimeout)
	defer cancel()
	if err := killOrphans(ctx, marks); err != nil {
		d.log.Warn("kill the orphans of copies", "marks", marks, "error", err)
	}
}

// killOrphans kills every process whose environment has one of the given NonceVar values, and waits until they have exited.
// It is used for copies without a cgroup.
func killOrphans(ctx context.Context, marks []string) error {
	if len(marks) == 0 {
		return nil
	}
	r := orphanSearch{marks: marks, begun: time.Now(), mayHaveMore: true, killed: map[int]uint64{}, unreadable: map[int]uint64{}}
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
	marks       []string
	begun       time.Time
	mayHaveMore bool           // there may be orphans that no scan has seen
	killed      map[int]uint64 // start times of killed processes that have not exited yet, by pid
	unreadable  map[int]uint64 // processes whose environment was unreadable
}

// kill kills the orphans that it finds, and reports whether none is left.
func (r *orphanSearch) kill() (done bool, err error) {
	found, silent, err := scanMarkedProcesses("")
	if err != nil {
		return false, err
	}

	for pid, start := range r.unreadable {
		if silent[pid] != start {
			delete(r.unreadable, pid) // it has ended or become readable
		}
	}
	if r.mayHaveMore {
		maps.Copy(r.unreadable, silent)
	}
	r.mayHaveMore = false

	for _, m := range found {
		st, err := program.ReadStat(m.pid)
		if err != nil || !st.Running() || !slices.Contains(r.marks, m.nonce) {
			continue
		}
		r.mayHaveMore = true // the process may have forked since the scan
		r.killed[m.pid] = st.Start
		program.KillExact(m.pid, st.Start)
	}

	for pid, start := range r.killed {
		if st, err := program.ReadStat(pid); err != nil || st.Start != start || !st.Running() {
			delete(r.killed, pid)
		}
	}
	return !r.mayHaveMore && len(r.killed) == 0 && (len(r.unreadable) == 0 || time.Since(r.begun) > unreadableTimeout), nil
}
