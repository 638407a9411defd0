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

// DiskBusy reports for how much of the time the devices of file systems were busy.
type DiskBusy struct {
	*named
	cfg DisksConfig
}

// NewDiskBusy returns the sense of busy disks.
func NewDiskBusy(cfg DisksConfig) (*DiskBusy, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of busy disks: %w", err)
	}
	return &DiskBusy{named: newNamed(), cfg: cfg}, nil
}

// Name implements Sense.
func (d *DiskBusy) Name() string { return "disk-busy" }

// Vars implements Sense.
func (d *DiskBusy) Vars() []reflexes.VarID { return []reflexes.VarID{reflexes.DiskBusy} }

// Run implements Sense.
func (d *DiskBusy) Run(ctx context.Context, emit Emit) error {
	g := newGrowth(reflexes.DiskBusy)
	return every(ctx, d.cfg.Now, d.cfg.Interval, func() error {
		disks, err := localDisks(d.cfg.Proc, d.get())
		if err != nil {
			return err
		}
		counters, err := disk.IOCountersWithContext(ctx)
		if err != nil {
			return fmt.Errorf("read counters of disks: %w", err)
		}
		g.begin(d.cfg.Now())
		for _, m := range disks {
			c, ok := counters[deviceName(m.Device)]
			if !ok {
				continue // a file system in memory, or of several devices
			}
			busy := time.Duration(c.IoTime) * time.Millisecond
			g.add(reflexes.Target{Scope: reflexes.ScopeDisk, Name: m.path}, int64(busy), func(grown int64, over time.Duration) float64 {
				return min(1, float64(grown)/float64(over))
			})
		}
		emit(g.end())
		return nil
	})
}

// deviceName is the kernel's name of a block device, given its number; "" if it
// has none.
func deviceName(number string) string {
	link, err := os.Readlink("/sys/dev/block/" + number)
	if err != nil {
		return ""
	}
	return strings.ReplaceAll(filepath.Base(link), "!", "/") // as sysfs writes the slash of cciss/c0d0
}

// LinkErrorsConfig configures the sense of errors on links.
type LinkErrorsConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Interval between two reads. Default: 2 s.
	Interval time.Duration
}

// LinkErrors reports how many packets were in error, or lost for lack of buffers.
type LinkErrors struct{ cfg LinkErrorsConfig }

// NewLinkErrors returns the sense of errors on links.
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
	g := newGrowth(reflexes.LinkErrors)
	return every(ctx, l.cfg.Now, l.cfg.Interval, func() error {
		links, err := handle.LinkList()
		if errors.Is(err, netlink.ErrDumpInterrupted) {
			return nil // links came or went during the read, so some may be missing
		}
		if err != nil {
			return fmt.Errorf("read counters of links: %w", err)
		}
		g.begin(l.cfg.Now())
		for _, link := range links {
			g.add(reflexes.Target{Scope: reflexes.ScopeLink, Name: link.Attrs().Name}, faultsOf(link.Attrs().Statistics), func(grown int64, over time.Duration) float64 {
				return float64(grown) / over.Seconds()
			})
		}
		emit(g.end())
		return nil
	})
}

// faultsOf leaves out rx_dropped. The kernel counts there the frames of protocols that nobody
// handles, such as the LLDP and spanning tree of any managed switch.
func faultsOf(s *netlink.LinkStatistics) int64 {
	if s == nil {
		return 0
	}
	return int64(s.RxErrors + s.RxMissedErrors + s.TxErrors + s.TxDropped)
}

// growth turns counters of many targets into one variable of each.
type growth struct {
	id    reflexes.VarID
	at    reflexes.Boot
	last  map[reflexes.Target]counted
	facts []reflexes.Fact
}

type counted struct {
	reading
	reported bool
}

func newGrowth(id reflexes.VarID) *growth {
	return &growth{id: id, last: map[reflexes.Target]counted{}}
}

func (g *growth) begin(at reflexes.Boot) { g.at, g.facts = at, g.facts[:0] }

// add records a counter and appends the value that meaning computes from its growth.
func (g *growth) add(t reflexes.Target, value int64, meaning func(grown int64, over time.Duration) float64) {
	last, ok := g.last[t]
	reported := last.reported
	if ok && g.at > last.at && value >= last.value {
		g.facts = append(g.facts, fact(g.id, t, reflexes.Float(meaning(value-last.value, g.at-last.at)), g.at))
		reported = true
	}
	g.last[t] = counted{reading{g.at, value}, reported}
}

// end returns the facts. Targets that were not added in this round become Unknown.
func (g *growth) end() []reflexes.Fact {
	for t, last := range g.last {
		if last.at != g.at {
			delete(g.last, t)
			if last.reported {
				g.facts = gone(g.facts, t, g.at, g.id)
			}
		}
	}
	return g.facts
}
