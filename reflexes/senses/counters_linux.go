package senses

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v3/disk"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// DiskBusy reports the share of time for which the block device of each local file system was busy.
type DiskBusy struct {
	*ruleTargetNames
	cfg DisksConfig
}

// NewDiskBusy returns a sense that reports how busy the host's disks are.
func NewDiskBusy(cfg DisksConfig) (*DiskBusy, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of busy disks: %w", err)
	}
	return &DiskBusy{ruleTargetNames: newRuleTargetNames(), cfg: cfg}, nil
}

// Name implements Sense.
func (d *DiskBusy) Name() string { return "disk-busy" }

// Vars implements Sense.
func (d *DiskBusy) Vars() []reflexes.VarID { return []reflexes.VarID{reflexes.DiskBusy} }

// Run implements Sense.
func (d *DiskBusy) Run(ctx context.Context, emit Emit) error {
	rates := newRateTracker(reflexes.DiskBusy)
	return pollEvery(ctx, d.cfg.Now, d.cfg.Interval, func() error {
		disks, err := localDisks(d.cfg.Proc, d.currentNames())
		if err != nil {
			return err
		}
		counters, err := disk.IOCountersWithContext(ctx)
		if err != nil {
			return fmt.Errorf("read counters of disks: %w", err)
		}

		rates.beginPoll(d.cfg.Now())
		for _, m := range disks {
			c, ok := counters[deviceName(m.Device)]
			if !ok {
				continue // no single block device: the file system is in memory, or spans several devices
			}
			busy := time.Duration(c.IoTime) * time.Millisecond
			rates.add(reflexes.Target{Scope: reflexes.ScopeDisk, Name: m.path}, int64(busy), func(grown int64, over time.Duration) float64 {
				return min(1, float64(grown)/float64(over))
			})
		}
		emit(rates.endPoll())
		return nil
	})
}

// deviceName returns the kernel's name for the block device with a "major:minor" number, or "" if it has none.
func deviceName(number string) string {
	link, err := os.Readlink("/sys/dev/block/" + number)
	if err != nil {
		return ""
	}
	return strings.ReplaceAll(filepath.Base(link), "!", "/") // sysfs writes the slash in a name such as cciss/c0d0 as "!"
}

// LinkErrorsConfig configures the sense for packet errors on network links.
type LinkErrorsConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Interval is the time between two reads. Default: 2 s.
	Interval time.Duration
}

// LinkErrors reports, for each network link, the rate of packets that had errors or were lost for lack of buffers.
type LinkErrors struct{ cfg LinkErrorsConfig }

// NewLinkErrors returns a sense that reports the packet errors of network links.
func NewLinkErrors(cfg LinkErrorsConfig) (*LinkErrors, error) {
	disks := DisksConfig{Now: cfg.Now, Interval: cfg.Interval}
	if err := disks.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of errors on links: %w", err)
	}
	cfg.Interval = disks.Interval
	return &LinkErrors{cfg: cfg}, nil
}

// Name implements Sense.
func (l *LinkErrors) Name() string { return "link-errors" }

// Vars implements Sense.
func (l *LinkErrors) Vars() []reflexes.VarID { return []reflexes.VarID{reflexes.LinkErrors} }

// Run implements Sense.
func (l *LinkErrors) Run(ctx context.Context, emit Emit) error {
	handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("read counters of links: %w", err)
	}
	defer handle.Close()

	rates := newRateTracker(reflexes.LinkErrors)
	return pollEvery(ctx, l.cfg.Now, l.cfg.Interval, func() error {
		links, err := handle.LinkList()
		if errors.Is(err, netlink.ErrDumpInterrupted) {
			return nil // skip this read: links changed during it, so the list may be incomplete
		}
		if err != nil {
			return fmt.Errorf("read counters of links: %w", err)
		}

		rates.beginPoll(l.cfg.Now())
		for _, link := range links {
			rates.add(reflexes.Target{Scope: reflexes.ScopeLink, Name: link.Attrs().Name},
				linkErrorCount(link.Attrs().Statistics), func(grown int64, over time.Duration) float64 {
					return float64(grown) / over.Seconds()
				})
		}
		emit(rates.endPoll())
		return nil
	})
}

// linkErrorCount returns a link's total of packet errors and drops, without rx_dropped. That counter includes frames of
// protocols that nobody handles, such as the LLDP and spanning tree of any managed switch.
func linkErrorCount(s *netlink.LinkStatistics) int64 {
	if s == nil {
		return 0
	}
	return int64(s.RxErrors + s.RxMissedErrors + s.TxErrors + s.TxDropped)
}

// rateTracker turns a cumulative counter of each of many targets into a rate, which it reports as one variable.
type rateTracker struct {
	id       reflexes.VarID
	polledAt reflexes.Uptime
	last     map[reflexes.Target]trackedCounter
	readings []reflexes.Reading
}

type trackedCounter struct {
	counterReading
	reported bool
}

func newRateTracker(id reflexes.VarID) *rateTracker {
	return &rateTracker{id: id, last: map[reflexes.Target]trackedCounter{}}
}

func (r *rateTracker) beginPoll(now reflexes.Uptime) { r.polledAt, r.readings = now, r.readings[:0] }

// add records a target's counter. From the counter's growth since the previous poll, the callback computes the rate to
// report.
func (r *rateTracker) add(t reflexes.Target, value int64, toRate func(grown int64, over time.Duration) float64) {
	last, ok := r.last[t]
	reported := last.reported
	if ok && r.polledAt > last.at && value >= last.value {
		r.readings = append(r.readings, newReading(r.id, t, reflexes.Float(toRate(value-last.value, r.polledAt-last.at)), r.polledAt))
		reported = true
	}
	r.last[t] = trackedCounter{counterReading{r.polledAt, value}, reported}
}

// endPoll finishes one poll and returns the measured rates. If a disk or link has disappeared since the previous poll, its
// rate is reported as unknown.
func (r *rateTracker) endPoll() []reflexes.Reading {
	for t, last := range r.last {
		if last.at != r.polledAt {
			delete(r.last, t)
			if last.reported {
				r.readings = appendEmptyReadings(r.readings, t, r.polledAt, r.id)
			}
		}
	}
	return r.readings
}
