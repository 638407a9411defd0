package senses

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses/procfs"
)

// OOMConfig configures the sense of OOM kills.
type OOMConfig struct {
	CopiesConfig
	// Log is the kernel's. Default: /dev/kmsg.
	Log string
	// Logger; default: discard.
	Logger *slog.Logger
}

// OOM reports OOM kills. For a copy with its own memory group it reads the group's
// counter, woken by inotify (version 2) or an eventfd (version 1). For other copies and
// the host it follows the kernel's log. If the log is unreadable, it polls the host's
// counter.
type OOM struct {
	cfg OOMConfig

	// Kept between runs.
	next     uint64                // message of the log
	copies   map[string]*copyKills // by copy
	host     int64                 // kills since the sense first ran
	hostLast int64                 // last reading of the kernel's counter; -1 before the first
}

// copyKills counts the kills of one copy, across changes of its group.
type copyKills struct {
	kills int64
	noted int64  // how many of them Copies has heard of
	group uint64 // whose counter was read last; 0 if none was
	last  int64  // last reading of that counter
}

// read applies a reading of a group's counter.
func (k *copyKills) read(group uint64, n int64) (rose bool) {
	before := k.kills
	switch {
	case k.group == group:
		k.kills += max(0, n-k.last)
	case k.group != 0: // a new group: all its kills are new
		k.kills += n
	}
	k.group, k.last = group, n
	return k.kills > before
}

// NewOOM returns the sense of OOM kills.
func NewOOM(cfg OOMConfig) (*OOM, error) {
	cfg.Log = defaulted(cfg.Log, "/dev/kmsg")
	cfg.Logger = loggerOr(cfg.Logger)
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of OOM kills: %w", err)
	}
	return &OOM{cfg: cfg, copies: map[string]*copyKills{}, hostLast: -1}, nil
}

// Name implements Sense.
func (o *OOM) Name() string { return "oom" }

// Vars implements Sense.
func (o *OOM) Vars() []reflexes.VarID {
	return []reflexes.VarID{reflexes.OOMCount, reflexes.HostOOMCount}
}

// reset implements resettable.
func (o *OOM) reset() {
	o.next, o.hostLast = 0, -1
	for _, k := range o.copies {
		k.group = 0
	}
}

// Run implements Sense.
func (o *OOM) Run(ctx context.Context, emit Emit) error {
	r := &oomRun{o: o, emit: emit, news: newOOMNews(), victims: map[int]string{}, reported: map[string]bool{}}
	var err error
	if r.watch, err = newOOMWatch(r.news, o.cfg.Logger); err != nil {
		return err
	}
	defer r.watch.close()
	if r.track, err = newTracker(o.cfg.CopiesConfig, r.watch.open, nil); err != nil {
		return err
	}
	defer r.track.close()
	r.news.where = func(pid int) string {
		dirs, _ := r.track.finder.find(pid)
		return dirs.v2
	}
	log, err := openKmsg(o.cfg.Log, o.next)
	if err != nil {
		o.cfg.Logger.Warn("the kernel's log cannot be read: OOM kills are detected only for copies with their own memory group", "error", err)
		return r.loop(ctx)
	}
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		log.close()
		wg.Wait()
		o.next = log.next
	}()
	wg.Go(func() { r.news.fail(log.follow(ctx, r.news.message, r.news.lost)) })
	return r.loop(ctx)
}

// oomRun is one run of the sense: all its state belongs to loop.
type oomRun struct {
	o            *OOM
	emit         Emit
	news         *oomNews
	watch        *oomWatch
	track        *tracker[*oomCounter]
	victims      map[int]string  // groups of the victims that the log announced, by pid
	reported     map[string]bool // copies of which a count was reported
	reportedHost bool
}

// The kernel signals a lack of memory just before it counts the kill. These set how long
// and how often the counter is polled then. Version 1 signals only kills, and counts
// most of them at once.
const (
	lateKill     = 250 * time.Millisecond
	lateKillStep = 2 * time.Millisecond
	soonKill     = 10 * time.Millisecond
	soonKillStep = 250 * time.Microsecond
)

func (r *oomRun) loop(ctx context.Context) error {
	again := time.NewTicker(lookAgain)
	defer again.Stop()
	for all := true; ; {
		news, err := r.news.take()
		if err != nil {
			return fmt.Errorf("read the kernel's log: %w", err)
		}
		r.track.facts = r.track.facts[:0]
		for _, v := range news.victims {
			r.killed(v)
		}
		soon := r.counters(all, news) // before refresh closes any group
		if len(r.track.facts) > 0 {   // emit kills at once, because the rest is slow
			r.emit(r.track.facts)
			r.track.facts = r.track.facts[:0]
		}
		r.track.refresh()
		r.began()
		if all || len(news.victims) > 0 || news.missed {
			r.host()
		}
		r.emit(r.track.facts)
		if soon > 0 {
			if err := r.watch.alarm.set(soon); err != nil {
				return err
			}
		}
		all = false
		select {
		case <-ctx.Done():
			return nil
		case <-r.track.changed:
		case <-r.news.wake:
		case <-again.C:
			all = true
		}
	}
}

// counters reads the counters of the groups that signalled, or of all, and reports
// increases. If a kill is still expected, it returns when to poll again.
func (r *oomRun) counters(all bool, news oomBatch) (soon time.Duration) {
	now := r.o.cfg.Now()
	for _, c := range r.track.copies {
		f := c.files
		if f == nil {
			continue
		}
		if news.rings[f] {
			f.signalled = now
		}
		changed := f.watch != 0 && news.watches[f.watch]
		if !all && !changed && !f.waits(now) {
			continue
		}
		rose, err := r.read(c)
		if err != nil { // the group is gone, perhaps before its last kill was read
			if r.unread(c) {
				r.report(c.copy.ID, now)
			}
			r.track.drop(c)
			continue
		}
		if rose { // the expected kill
			f.signalled = now - lateKill
			r.report(c.copy.ID, now)
		}
		if f.waits(now) && (soon == 0 || f.step(now) < soon) {
			soon = f.step(now)
		}
	}
	return soon
}

func (r *oomRun) read(c *trackedCopy[*oomCounter]) (rose bool, err error) {
	n, err := c.files.read(r.o.cfg.Now())
	if err != nil {
		return false, err
	}
	k := r.of(c.copy.ID)
	before := k.kills
	rose = k.read(c.files.group, n)
	c.files.counted += k.kills - before
	return rose, nil
}

// unread adds the kills that the log showed but the vanished group's counter did not.
func (r *oomRun) unread(c *trackedCopy[*oomCounter]) (rose bool) {
	rest := max(0, c.files.logged-c.files.counted)
	r.of(c.copy.ID).kills += rest
	return rest > 0
}

// began reports the counters of new copies and withdraws those of removed ones. A copy
// whose process has exited keeps its counter.
func (r *oomRun) began() {
	for id := range r.reported {
		if r.track.copies[id] == nil {
			r.track.facts = gone(r.track.facts, reflexes.CopyTarget(id), r.o.cfg.Now(), reflexes.OOMCount)
			delete(r.reported, id)
			delete(r.o.copies, id)
		}
	}
	for id, c := range r.track.copies {
		if c.copy.PID == 0 {
			continue
		}
		if c.files != nil && !c.files.began {
			c.files.began = true
			if rose, err := r.read(c); err == nil && rose {
				delete(r.reported, id)
			}
		}
		if !r.reported[id] {
			r.report(id, r.o.cfg.Now())
		}
	}
}

// of returns the count of a copy.
func (r *oomRun) of(copyID string) *copyKills {
	k := r.o.copies[copyID]
	if k == nil {
		if len(r.o.copies) >= maxFacts { // of copies long gone
			clear(r.o.copies)
		}
		k = &copyKills{}
		r.o.copies[copyID] = k
	}
	return k
}

func (r *oomRun) report(copyID string, at reflexes.Boot) {
	r.reported[copyID] = true
	if r.of(copyID).kills > r.of(copyID).noted {
		r.of(copyID).noted = r.of(copyID).kills
		r.o.cfg.Copies.killed(copyID, at)
	}
	r.track.facts = append(r.track.facts, fact(reflexes.OOMCount, reflexes.CopyTarget(copyID), reflexes.Int(r.of(copyID).kills), at))
}

// killed applies one kill from the log.
func (r *oomRun) killed(k oomVictim) {
	if !k.done {
		if len(r.victims) < maxVictims {
			r.victims[k.pid] = k.v2
		}
		return
	}
	v2, chosen := r.victims[k.pid]
	delete(r.victims, k.pid)
	if !chosen {
		v2 = k.v2
	}
	for id, c := range r.track.copies {
		switch {
		case c.copy.PID != k.pid && (v2 == "" || c.dirs.v2 != v2):
			continue
		case c.files != nil: // it has a counter, which is read next
			if c.files.logged++; c.files.logged > c.files.counted {
				c.files.signalled = r.o.cfg.Now()
			}
		default:
			r.of(id).kills++
			r.report(id, r.o.cfg.Now())
		}
		return
	}
}

// host reports the kills on the host since the sense first ran.
func (r *oomRun) host() {
	text, err := os.ReadFile(r.o.cfg.Proc + "/vmstat")
	count, ok := procfs.Field(text, "oom_kill")
	if err != nil || !ok {
		return // Linux says it since 4.13
	}
	n, rose := int64(count), false
	if r.o.hostLast >= 0 && n > r.o.hostLast {
		r.o.host += n - r.o.hostLast
		rose = true
	}
	r.o.hostLast = n
	if rose || !r.reportedHost {
		r.reportedHost = true
		r.track.facts = append(r.track.facts, hostFact(reflexes.HostOOMCount, reflexes.Int(r.o.host), r.o.cfg.Now()))
	}
}
