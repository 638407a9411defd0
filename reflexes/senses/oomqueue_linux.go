package senses

import (
	"errors"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// oomVictim is a process that the OOM killer has chosen or killed.
type oomVictim struct {
	pid    int
	v2     string // the directory of the process's control group; "" if the process was already gone
	killed bool
}

// oomBatch holds the OOM notifications that have arrived since the last call of oomQueue.take.
type oomBatch struct {
	victims   []oomVictim
	missed    bool                 // the kernel's log or this queue overflowed, so the batch may lack some kills
	signalled map[*oomCounter]bool // the counters whose eventfd has signalled
	watches   map[int32]bool       // the inotify watches that have fired
}

// oomQueue passes OOM notifications from the goroutines that wait for them to oomMonitorState.watchOOMKills.
type oomQueue struct {
	wake     chan struct{}
	cgroupOf func(pid int) string // returns a process's cgroup directory; set before the log is read

	mu    sync.Mutex
	batch oomBatch
	err   error
}

func newOOMQueue() *oomQueue {
	q := &oomQueue{wake: make(chan struct{}, 1)}
	q.batch = oomBatch{signalled: map[*oomCounter]bool{}, watches: map[int32]bool{}}
	return q
}

func (q *oomQueue) add(do func(b *oomBatch)) {
	q.mu.Lock()
	do(&q.batch)
	q.mu.Unlock()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// maxVictims limits the queue of OOM victims. Kills beyond the limit still show in the kernel's counters for the cgroups and
// the host.
const maxVictims = 1024

// handleLogMessage queues the victim if a message of the kernel's log is about an OOM kill.
func (q *oomQueue) handleLogMessage(text []byte) {
	k, ok := procfs.ParseKill(text)
	if !ok {
		return
	}
	v := oomVictim{pid: k.PID, killed: k.Done, v2: q.cgroupOf(k.PID)} // look the cgroup up now, while the process may still exist
	q.add(func(b *oomBatch) {
		if len(b.victims) >= maxVictims {
			b.missed = true
			return
		}
		b.victims = append(b.victims, v)
	})
}

func (q *oomQueue) noteLostMessages() { q.add(func(b *oomBatch) { b.missed = true }) }

func (q *oomQueue) fail(err error) {
	q.add(func(*oomBatch) { q.err = errors.Join(q.err, err) })
}

// take returns and clears the queued notifications. It also returns an error if reading the kernel's log has failed.
func (q *oomQueue) take() (oomBatch, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	batch := q.batch
	q.batch = oomBatch{signalled: map[*oomCounter]bool{}, watches: map[int32]bool{}}
	return batch, q.err
}
