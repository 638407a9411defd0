package senses

import (
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/inotify"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses/procfs"
)

// oomCounter is the kernel's count of kills in one memory group.
type oomCounter struct {
	file      *procfs.File
	group     uint64        // its number, which no other group gets
	signalled reflexes.Boot // when the group last signalled a lack of memory
	lacks     uint64        // of version 2: how often it has lacked memory
	began     bool          // it was read

	// Kills since it was opened, according to the counter and to the log.
	counted, logged int64

	owner   *oomWatch
	watch   int32    // of version 2: the number of the inotify watch
	eventfd *os.File // of version 1: an eventfd
	wg      sync.WaitGroup
}

// oomWatch waits for signals of memory groups, and for the time of the next poll.
type oomWatch struct {
	news  *oomNews
	ino   *inotify.Watcher // nil if the kernel gave none
	alarm *alarm
	wg    sync.WaitGroup
}

func newOOMWatch(news *oomNews, log *slog.Logger) (*oomWatch, error) {
	alarm, err := newAlarm()
	if err != nil {
		return nil, err
	}
	w := &oomWatch{news: news, alarm: alarm}
	if w.ino, err = inotify.New(); err == nil {
		w.wg.Go(w.read)
	} else {
		log.Warn("memory groups cannot be watched, so their OOM kills are polled", "every", lookAgain, "error", err)
	}
	w.wg.Go(func() {
		for w.alarm.wait() == nil {
			w.news.add(func(*oomBatch) {})
		}
	})
	return w, nil
}

func (w *oomWatch) read() {
	for {
		events, err := w.ino.Read()
		w.news.add(func(b *oomBatch) {
			for _, e := range events {
				b.watches[e.Watch] = true
			}
		})
		if err != nil {
			return // closed; after any other error the counters are still polled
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

// open watches the memory group of a copy, of version 2 or else 1.
func (w *oomWatch) open(_ Copy, d groupDirs) (*oomCounter, error) {
	c := &oomCounter{owner: w, signalled: -lateKill}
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
		return nil, errNoGroup
	}
	if err := c.openV1(d.memory); err != nil {
		return nil, err
	}
	return c, nil
}

// openV1 has the kernel ring an eventfd when the group lacks memory.
func (c *oomCounter) openV1(dir string) (err error) {
	if c.file, err = procfs.Open(dir+"/memory.oom_control", 256); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = c.file.Close()
		}
	}()
	if _, err := c.read(0); err != nil {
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
	if err := c.register(dir, fd); err != nil {
		c.eventfd.Close()
		return err
	}
	c.wg.Go(c.listen)
	return nil
}

func (c *oomCounter) register(dir string, bell int) error {
	control, err := os.Open(dir + "/memory.oom_control")
	if err != nil {
		return err
	}
	defer control.Close()
	return os.WriteFile(dir+"/cgroup.event_control", fmt.Appendf(nil, "%d %d", bell, control.Fd()), 0)
}

func (c *oomCounter) listen() {
	var b [8]byte
	for {
		if _, err := c.eventfd.Read(b[:]); err != nil {
			return // closed
		}
		c.owner.news.add(func(b *oomBatch) { b.rings[c] = true })
	}
}

// read returns the kills since the group was created. For version 2 it also checks for a
// lack of memory, because inotify fires whenever the group is at its limit, which may be
// constantly.
func (c *oomCounter) read(now reflexes.Boot) (int64, error) {
	text, err := c.file.Read()
	if err != nil {
		return 0, err
	}
	if lacks, _ := procfs.Field(text, "oom"); lacks != c.lacks {
		c.lacks, c.signalled = lacks, now
	}
	n, ok := procfs.Field(text, "oom_kill")
	if !ok {
		return 0, fmt.Errorf("%s: it counts no kills (Linux does since 4.13)", c.file.Path())
	}
	return int64(n), nil
}

// waits reports whether the group has signalled a lack of memory and the kill may still
// be counted.
func (c *oomCounter) waits(now reflexes.Boot) bool { return now-c.signalled < lateKill }

// step returns the polling interval for an expected kill.
func (c *oomCounter) step(now reflexes.Boot) time.Duration {
	if c.eventfd != nil && now-c.signalled < soonKill {
		return soonKillStep
	}
	return lateKillStep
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
