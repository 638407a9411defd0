package senses

import (
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/inotify"
	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// oomCounter reads the kernel's count of OOM kills in one memory cgroup.
type oomCounter struct {
	file        *procfs.File
	group       uint64          // identifies the cgroup: the inode number of the counter's file
	signalledAt reflexes.Uptime // when the cgroup last signalled a lack of memory
	oomEvents   uint64          // cgroup v2: how often the cgroup has run out of memory
	wasRead     bool            // the counter has been read at least once

	// Number of OOM kills since the counter was opened, as read from the counter (counted) and as seen in the kernel's log
	// (logged).
	counted, logged int64

	owner   *oomWatch
	watch   int32    // cgroup v2: the inotify watch descriptor
	eventfd *os.File // cgroup v1: signals a lack of memory
	wg      sync.WaitGroup
}

// oomWatch waits for OOM signals of memory cgroups, and for the time of the next poll.
type oomWatch struct {
	queue *oomQueue
	ino   *inotify.Watcher // nil if inotify is unavailable
	alarm *alarm
	wg    sync.WaitGroup
}

func newOOMWatch(queue *oomQueue, log *slog.Logger) (*oomWatch, error) {
	alarm, err := newAlarm()
	if err != nil {
		return nil, err
	}
	w := &oomWatch{queue: queue, alarm: alarm}
	if w.ino, err = inotify.New(); err == nil {
		w.wg.Go(w.readInotify)
	} else {
		log.Warn("memory groups cannot be watched, so their OOM kills are polled", "every", groupLookupInterval, "error", err)
	}
	w.wg.Go(func() {
		for w.alarm.wait() == nil {
			w.queue.add(func(*oomBatch) {})
		}
	})
	return w, nil
}

func (w *oomWatch) readInotify() {
	for {
		events, err := w.ino.Read()
		w.queue.add(func(b *oomBatch) {
			for _, e := range events {
				b.watches[e.Watch] = true
			}
		})
		if err != nil {
			return // normally the watcher was closed; after any other error, polling still finds kills
		}
	}
}

func (w *oomWatch) close() {
	if w.ino != nil {
		w.ino.Close()
	}
	w.alarm.close()
	w.wg.Wait()
}

// open starts to watch the memory cgroup of a copy: that of v2 if there is one, or else that of v1.
func (w *oomWatch) open(_ Copy, d cgroupDirs) (*oomCounter, error) {
	c := &oomCounter{owner: w, signalledAt: -killPollTime}
	if d.v2 != "" {
		if f, err := procfs.Open(d.v2+"/memory.events", 256); err == nil {
			c.file = f
			c.group, err = f.Inode()
			if err == nil && w.ino != nil {
				c.watch, err = w.ino.Add(f.Path(), unix.IN_MODIFY)
			}
			if err != nil {
				_ = f.Close()
				return nil, err
			}
			return c, nil
		}
	}

	if d.memory == "" {
		return nil, errNoOwnCgroup
	}
	if err := c.openV1(d.memory); err != nil {
		return nil, err
	}
	return c, nil
}

// openV1 opens the counter of a v1 cgroup, and has the kernel signal an eventfd when the cgroup runs out of memory.
func (c *oomCounter) openV1(dir string) (err error) {
	if c.file, err = procfs.Open(dir+"/memory.oom_control", 256); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = c.file.Close()
		}
	}()

	if _, err := c.readKillCount(0); err != nil {
		return err
	}
	if c.group, err = c.file.Inode(); err != nil {
		return err
	}

	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return os.NewSyscallError("eventfd", err)
	}
	c.eventfd = os.NewFile(uintptr(fd), "eventfd")
	if err := c.registerEventFD(dir, fd); err != nil {
		c.eventfd.Close()
		return err
	}
	c.wg.Go(c.listen)
	return nil
}

func (c *oomCounter) registerEventFD(dir string, eventFD int) error {
	control, err := os.Open(dir + "/memory.oom_control")
	if err != nil {
		return err
	}
	defer control.Close()
	return os.WriteFile(dir+"/cgroup.event_control", fmt.Appendf(nil, "%d %d", eventFD, control.Fd()), 0)
}

func (c *oomCounter) listen() {
	var b [8]byte
	for {
		if _, err := c.eventfd.Read(b[:]); err != nil {
			return // the eventfd was closed
		}
		c.owner.queue.add(func(b *oomBatch) { b.signalled[c] = true })
	}
}

// readKillCount returns the number of OOM kills since the cgroup was created. For cgroup v2 it also reads the "oom" counter, to see
// whether the cgroup has really run out of memory. An inotify event does not prove that: it comes whenever the cgroup is at
// its limit, which may be constantly.
func (c *oomCounter) readKillCount(now reflexes.Uptime) (int64, error) {
	text, err := c.file.Read()
	if err != nil {
		return 0, err
	}
	if events, _ := procfs.Field(text, "oom"); events != c.oomEvents {
		c.oomEvents, c.signalledAt = events, now
	}
	n, ok := procfs.Field(text, "oom_kill")
	if !ok {
		return 0, fmt.Errorf("%s: it counts no kills (Linux does since 4.13)", c.file.Path())
	}
	return int64(n), nil
}

// recentlySignalledOOM reports whether the cgroup has just signalled a lack of memory, so that a kill may be about to be counted.
func (c *oomCounter) recentlySignalledOOM(now reflexes.Uptime) bool {
	return now-c.signalledAt < killPollTime
}

// pollInterval returns how often to read the counter after the cgroup has run out of memory, until the kill shows up.
func (c *oomCounter) pollInterval(now reflexes.Uptime) time.Duration {
	if c.eventfd != nil && now-c.signalledAt < fastKillPollTime {
		return fastKillPollInterval
	}
	return killPollInterval
}

func (c *oomCounter) close() {
	if c.eventfd != nil {
		c.eventfd.Close()
		c.wg.Wait()
	} else if c.watch != 0 {
		c.owner.ino.Remove(c.watch)
	}
	_ = c.file.Close()
}
