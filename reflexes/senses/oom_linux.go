package senses

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// OOMConfig configures the sense that counts OOM kills.
type OOMConfig struct {
	CopiesConfig
	// Log is the path of the kernel's log. Default: /dev/kmsg.
	Log string
	// Logger receives warnings. Default: discard.
	Logger *slog.Logger
}

// OOM reports OOM kills. For a copy with its own memory cgroup, it reads the cgroup's counter when inotify (v2) or an
// eventfd (v1) signals. For other copies and for the host it follows the kernel's log. If the log is unreadable, it
// polls the host's counter.
type OOM struct {
	cfg OOMConfig

	// These fields are kept between calls of Run.
	nextLogSeq      uint64                       // the sequence number of the next message in the kernel's log
	copies          map[string]*copyOOMKillCount // OOM kill counts, keyed by copy id
	hostKills       int64                        // OOM kills on the whole host since this sense first ran
	lastHostReading int64                        // last reading of the kernel's counter; -1 before the first
}

// copyOOMKillCount counts the OOM kills of one copy, across changes of its control group.
type copyOOMKillCount struct {
	kills int64
	noted int64  // how many of the kills have been passed on to Copies.recordOOMKill
	group uint64 // the inode of the cgroup whose counter was read last; 0 if none was
	last  int64  // the last value read from the cgroup's OOM kill counter
}

// applyReading applies a reading of a cgroup's kill counter, and reports whether the copy's count rose.
func (k *copyOOMKillCount) applyReading(group uint64, n int64) (rose bool) {
	before := k.kills
	switch {
	case k.group == group:
		k.kills += max(0, n-k.last)
	case k.group != 0: // the copy has a new cgroup, so none of its kills has been counted yet
		k.kills += n
	}
	k.group, k.last = group, n
	return k.kills > before
}

// NewOOM returns a sense that counts OOM kills, for each copy and for the host.
func NewOOM(cfg OOMConfig) (*OOM, error) {
	cfg.Log = orDefault(cfg.Log, "/dev/kmsg")
	cfg.Logger = loggerOrDiscard(cfg.Logger)
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of OOM kills: %w", err)
	}
	return &OOM{cfg: cfg, copies: map[string]*copyOOMKillCount{}, lastHostReading: -1}, nil
}

// Name implements Sense.
func (o *OOM) Name() string { return "oom" }

// Vars implements Sense.
func (o *OOM) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.OOMCount, reflexes.HostOOMCount}
}

// reset implements resettable.
func (o *OOM) reset() {
	o.nextLogSeq, o.lastHostReading = 0, -1
	for _, k := range o.copies {
		k.group = 0
	}
}

// Run implements Sense.
func (o *OOM) Run(ctx context.Context, emit Emit) error {
	r := &oomMonitorState{sense: o, emit: emit, queue: newOOMQueue(), victims: map[int]string{}, reported: map[string]bool{}}
	var err error
	if r.watch, err = newOOMWatch(r.queue, o.cfg.Logger); err != nil {
		return err
	}
	defer r.watch.close()
	if r.tracker, err = newCopyTracker(o.cfg.CopiesConfig, r.watch.open, nil); err != nil {
		return err
	}
	defer r.tracker.close()

	r.queue.cgroupOf = func(pid int) string {
		dirs, _ := r.tracker.finder.find(pid)
		return dirs.v2
	}

	log, err := openKmsg(o.cfg.Log, o.nextLogSeq)
	if err != nil {
		o.cfg.Logger.Warn("the kernel's log cannot be read: OOM kills are detected only for copies with their own memory group", "error", err)
		return r.watchOOMKills(ctx)
	}

	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		log.close()
		wg.Wait()
		o.nextLogSeq = log.nextSeq
	}()
	wg.Go(func() { r.queue.fail(log.follow(ctx, r.queue.handleLogMessage, r.queue.noteLostMessages)) })
	return r.watchOOMKills(ctx)
}

// oomMonitorState holds the state of one call of OOM.Run. Only the goroutine that runs watchOOMKills uses that state.
type oomMonitorState struct {
	sense        *OOM
	emit         Emit
	queue        *oomQueue
	watch        *oomWatch
	tracker      *copyTracker[*oomCounter]
	victims      map[int]string  // cgroup directory, by pid, of each process that the OOM killer has chosen to kill
	reported     map[string]bool // the copies whose count was reported
	reportedHost bool
}

// The kernel signals a lack of memory just before it counts the OOM kill, so the kill counter is polled after a signal.
// These constants set how long and how often. With cgroup v1 a signal always means a kill, which is usually counted at once,
// so polling is faster at first.
const (
	killPollTime         = 250 * time.Millisecond
	killPollInterval     = 2 * time.Millisecond
	fastKillPollTime     = 10 * time.Millisecond
	fastKillPollInterval = 250 * time.Microsecond
)

func (s *oomMonitorState) watchOOMKills(ctx context.Context) error {
	poll := time.NewTicker(groupLookupInterval)
	defer poll.Stop()
	for all := true; ; {
		batch, err := s.queue.take()
		if err != nil {
			return fmt.Errorf("read the kernel's log: %w", err)
		}

		s.tracker.readings = s.tracker.readings[:0]
		for _, v := range batch.victims {
			s.applyVictimMessage(v)
		}
		nextPoll := s.readCounters(all, batch) // must run before tracker.refresh, which may close a cgroup's files
		if len(s.tracker.readings) > 0 {       // emit the kills now, because the remaining steps of the loop are slow
			s.emit(s.tracker.readings)
			s.tracker.readings = s.tracker.readings[:0]
		}

		s.tracker.refresh()
		s.reportNewCopies()
		if all || len(batch.victims) > 0 || batch.missed {
			s.reportHostKills()
		}
		s.emit(s.tracker.readings)
		if nextPoll > 0 {
			if err := s.watch.alarm.set(nextPoll); err != nil {
				return err
			}
		}

		all = false
		select {
		case <-ctx.Done():
			return nil
		case <-s.tracker.changed:
		case <-s.queue.wake:
		case <-poll.C:
			all = true
		}
	}
}

// readCounters reads the OOM kill counters of the cgroups that have signalled, or of all cgroups, and reports increases. The
// kernel signals just before it counts a kill. If a counter has not caught up with its signal yet, readCounters returns how
// soon to poll again.
func (s *oomMonitorState) readCounters(all bool, batch oomBatch) (nextPoll time.Duration) {
	now := s.sense.cfg.Now()
	for _, c := range s.tracker.copies {
		f := c.files
		if f == nil {
			continue
		}
		if batch.signalled[f] {
			f.signalledAt = now
		}
		changed := f.watch != 0 && batch.watches[f.watch]
		if !all && !changed && !f.recentlySignalledOOM(now) {
			continue
		}

		rose, err := s.readCounter(c)
		if err != nil { // the group is gone, perhaps before its last kill was read
			if s.addKillsSeenOnlyInLog(c) {
				s.reportKillCount(c.copy.ID, now)
			}
			s.tracker.drop(c)
			continue
		}
		if rose { // the expected kill has been counted
			f.signalledAt = now - killPollTime
			s.reportKillCount(c.copy.ID, now)
		}

		if f.recentlySignalledOOM(now) && (nextPoll == 0 || f.pollInterval(now) < nextPoll) {
			nextPoll = f.pollInterval(now)
		}
	}
	return nextPoll
}

func (s *oomMonitorState) readCounter(c *trackedCopy[*oomCounter]) (rose bool, err error) {
	n, err := c.files.readKillCount(s.sense.cfg.Now())
	if err != nil {
		return false, err
	}
	k := s.killsOf(c.copy.ID)
	before := k.kills
	rose = k.applyReading(c.files.group, n)
	c.files.counted += k.kills - before
	return rose, nil
}

// addKillsSeenOnlyInLog adds the kills that the kernel's log showed, but that were not read from a cgroup's counter before the cgroup
// vanished.
func (s *oomMonitorState) addKillsSeenOnlyInLog(c *trackedCopy[*oomCounter]) (rose bool) {
	rest := max(0, c.files.logged-c.files.counted)
	s.killsOf(c.copy.ID).kills += rest
	return rest > 0
}

// reportNewCopies reports the kill counts of new copies, and withdraws those of removed copies. A copy whose process has exited
// keeps its count.
func (s *oomMonitorState) reportNewCopies() {
	for id := range s.reported {
		if s.tracker.copies[id] == nil {
			s.tracker.readings = appendEmptyReadings(s.tracker.readings, reflexes.CopyTarget(id), s.sense.cfg.Now(), reflexes.OOMCount)
			delete(s.reported, id)
			delete(s.sense.copies, id)
		}
	}

	for id, c := range s.tracker.copies {
		if c.copy.PID == 0 {
			continue
		}
		if c.files != nil && !c.files.wasRead {
			c.files.wasRead = true
			if rose, err := s.readCounter(c); err == nil && rose {
				delete(s.reported, id)
			}
		}
		if !s.reported[id] {
			s.reportKillCount(id, s.sense.cfg.Now())
		}
	}
}

// killsOf returns the kill count of a copy, and creates it if needed.
func (s *oomMonitorState) killsOf(copyID string) *copyOOMKillCount {
	k := s.sense.copies[copyID]
	if k == nil {
		if len(s.sense.copies) >= maxReadings { // bound the map, which has filled up with copies that are long gone
			clear(s.sense.copies)
		}
		k = &copyOOMKillCount{}
		s.sense.copies[copyID] = k
	}
	return k
}

func (s *oomMonitorState) reportKillCount(copyID string, at reflexes.Uptime) {
	s.reported[copyID] = true
	if s.killsOf(copyID).kills > s.killsOf(copyID).noted {
		s.killsOf(copyID).noted = s.killsOf(copyID).kills
		s.sense.cfg.Copies.recordOOMKill(copyID, at)
	}
	s.tracker.readings = append(s.tracker.readings, newReading(reflexes.OOMCount, reflexes.CopyTarget(copyID), reflexes.Int(s.killsOf(copyID).kills), at))
}

// applyVictimMessage applies one message of the kernel's log about an OOM victim.
func (s *oomMonitorState) applyVictimMessage(victim oomVictim) {
	if !victim.killed {
		if len(s.victims) < maxVictims {
			s.victims[victim.pid] = victim.v2
		}
		return
	}
	v2, chosen := s.victims[victim.pid]
	delete(s.victims, victim.pid)
	if !chosen {
		v2 = victim.v2
	}

	for id, c := range s.tracker.copies {
		switch {
		case c.copy.PID != victim.pid && (v2 == "" || c.dirs.v2 != v2):
			continue
		case c.files != nil: // the copy has a cgroup kill counter, so leave the counting to readCounters
			if c.files.logged++; c.files.logged > c.files.counted {
				c.files.signalledAt = s.sense.cfg.Now()
			}
		default:
			s.killsOf(id).kills++
			s.reportKillCount(id, s.sense.cfg.Now())
		}
		return
	}
}

// reportHostKills reports the number of OOM kills on the whole host since this sense first ran.
func (s *oomMonitorState) reportHostKills() {
	text, err := os.ReadFile(s.sense.cfg.Proc + "/vmstat")
	count, ok := procfs.Field(text, "oom_kill")
	if err != nil || !ok {
		return // Linux reports oom_kill only since 4.13
	}
	n, rose := int64(count), false
	if s.sense.lastHostReading >= 0 && n > s.sense.lastHostReading {
		s.sense.hostKills += n - s.sense.lastHostReading
		rose = true
	}
	s.sense.lastHostReading = n
	if rose || !s.reportedHost {
		s.reportedHost = true
		s.tracker.readings = append(s.tracker.readings, newHostReading(reflexes.HostOOMCount, reflexes.Int(s.sense.hostKills), s.sense.cfg.Now()))
	}
}
