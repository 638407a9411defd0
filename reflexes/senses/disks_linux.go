package senses

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// DisksConfig configures the senses for disk space (NewDisks) and disk utilization (NewDiskBusy).
type DisksConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Interval is the time between two reads. Default: 2 s.
	Interval time.Duration
	// Proc is the mount point of procfs. Default: /proc.
	Proc string
}

func (c *DisksConfig) validate() error {
	c.Interval = orDefault(c.Interval, 2*time.Second)
	c.Proc = orDefault(c.Proc, "/proc")
	if c.Now == nil {
		return errNoClock
	}
	if c.Interval < 10*time.Millisecond || c.Interval > 4*time.Second {
		return fmt.Errorf("interval %s: want 10ms to 4s, or values are too old to be known", c.Interval)
	}
	return nil
}

// Disks reports how full file systems are, and when they will be full. It polls, because
// Linux has no event for that. It reads only local file systems, so that an unresponsive
// server cannot block it. If a rule names a path that is not a mount point, Disks
// reports the file system that holds it.
type Disks struct {
	*ruleTargetNames
	cfg DisksConfig
}

// NewDisks returns a sense that reports how full the local file systems are.
func NewDisks(cfg DisksConfig) (*Disks, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("set up the sense of disks: %w", err)
	}
	return &Disks{ruleTargetNames: newRuleTargetNames(), cfg: cfg}, nil
}

// Name implements Sense.
func (d *Disks) Name() string { return "disks" }

var diskVars = []reflexes.VarID{
	reflexes.DiskFree, reflexes.DiskFreeBytes, reflexes.DiskInodes, reflexes.DiskFullIn, reflexes.DiskReadOnly,
}

// Vars implements Sense.
func (d *Disks) Vars() []reflexes.VarID { return diskVars }

// Run implements Sense.
func (d *Disks) Run(ctx context.Context, emit Emit) error {
	r := diskPollState{cfg: d.cfg, disks: map[string]*diskFillPredictor{}}
	return pollEvery(ctx, d.cfg.Now, d.cfg.Interval, func() error {
		disks, err := localDisks(d.cfg.Proc, d.currentNames())
		if err != nil {
			return err
		}
		emit(r.readDisks(disks))
		return nil
	})
}

// diskPollState holds the state of one call of Disks.Run.
type diskPollState struct {
	cfg      DisksConfig
	disks    map[string]*diskFillPredictor // fill predictor of each file system, keyed by mount point
	readings []reflexes.Reading
}

func (s *diskPollState) readDisks(disks []localDisk) []reflexes.Reading {
	s.readings = s.readings[:0]
	seen := make(map[string]bool, len(disks))
	for _, m := range disks {
		var st unix.Statfs_t
		if err := m.statfs(&st); err != nil || st.Blocks == 0 || st.Bsize <= 0 {
			continue // the file system has just been unmounted, or has no size limit
		}
		seen[m.path] = true
		s.appendDiskReadings(m, &st)
	}

	at := s.cfg.Now()
	for point, d := range s.disks {
		if !seen[point] {
			delete(s.disks, point)
			s.readings = appendEmptyReadings(s.readings, d.target, at, diskVars...)
		}
	}
	return s.readings
}

func (s *diskPollState) appendDiskReadings(m localDisk, st *unix.Statfs_t) {
	d := s.disks[m.path]
	if d == nil || d.device != m.Device { // a different file system is mounted now
		d = newDiskFillPredictor(m.path, m.Device)
		s.disks[m.path] = d
	}

	at := s.cfg.Now()
	// Like df, count the blocks reserved for root as neither free nor used.
	free, used := st.Bavail, st.Blocks-min(st.Blocks, st.Bfree)
	total := max(1, used+free)
	inodes := 1.0
	if st.Files > 0 {
		inodes = float64(st.Ffree) / float64(st.Files)
	}
	bytes := int64(min(free, 1<<62/uint64(st.Bsize)) * uint64(st.Bsize))
	s.readings = append(s.readings,
		newReading(reflexes.DiskFree, d.target, reflexes.Float(float64(free)/float64(total)), at),
		newReading(reflexes.DiskFreeBytes, d.target, reflexes.Int(bytes), at),
		newReading(reflexes.DiskInodes, d.target, reflexes.Float(inodes), at),
		newReading(reflexes.DiskReadOnly, d.target, reflexes.Bool(m.isReadOnly(s.cfg.Proc, st)), at))
	if seconds, ok := d.secondsUntilFull(at, bytes); ok {
		s.readings = append(s.readings, newReading(reflexes.DiskFullIn, d.target, reflexes.Float(seconds), at))
	}
}
