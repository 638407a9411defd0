package senses

import (
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// groupLookupInterval is how often a copy's control groups are looked up again, because a copy may join a control
// group after its start.
const groupLookupInterval = 5 * time.Second

// perCopyFiles is the set of /proc and cgroup files that a sense keeps open to measure one copy.
type perCopyFiles interface {
	comparable
	close()
}

// copyTracker keeps a sense's open files in sync with the copies on this host. It opens the files for each running copy,
// and closes them when the copy ends or changes.
type copyTracker[F perCopyFiles] struct {
	cfg      CopiesConfig
	finder   *cgroupFinder
	open     func(Copy, cgroupDirs) (F, error)
	vars     []reflexes.VarID
	copies   map[string]*trackedCopy[F]
	readings []reflexes.Reading // reused buffer for the readings of the current poll

	changed    <-chan struct{}
	lookedUpAt reflexes.Uptime
}

type trackedCopy[F perCopyFiles] struct {
	copy  Copy
	dirs  cgroupDirs
	files F // the open files from which the copy is measured; the zero value if it does not run
}

func newCopyTracker[F perCopyFiles](cfg CopiesConfig, open func(Copy, cgroupDirs) (F, error), vars []reflexes.VarID) (*copyTracker[F], error) {
	finder, err := newCgroupFinder(cfg.Proc)
	if err != nil {
		return nil, err
	}
	return &copyTracker[F]{cfg: cfg, finder: finder, open: open, vars: vars, copies: map[string]*trackedCopy[F]{}}, nil
}

// refresh updates the tracked copies if their list has changed or groupLookupInterval has passed. If a copy has ended or
// changed, its old measurements no longer apply, so refresh adds readings that clear them.
func (t *copyTracker[F]) refresh() {
	now := t.cfg.Now()
	select {
	case <-t.changed:
	default:
		if t.changed != nil && now-t.lookedUpAt < groupLookupInterval {
			return
		}
	}

	var list []Copy
	list, t.changed = t.cfg.Copies.get()
	t.lookedUpAt = now
	wanted := make(map[string]bool, len(list))
	dirs := make([]cgroupDirs, len(list))
	all := make([]*cgroupDirs, len(list))
	for i, c := range list {
		wanted[c.ID] = true
		all[i] = &dirs[i]
		if c.PID > 0 {
			dirs[i], _ = t.finder.find(c.PID) // a process that has just ended has no control group
		}
	}
	clearSharedCgroups(all)

	for id, c := range t.copies {
		if !wanted[id] {
			t.drop(c)
			delete(t.copies, id)
		}
	}
	for i, c := range list {
		t.trackCopy(c, dirs[i])
	}
}

// trackCopy opens the files of one copy, unless they are already open for the same process and control groups.
func (t *copyTracker[F]) trackCopy(c Copy, d cgroupDirs) {
	tracked := t.copies[c.ID]
	if tracked == nil {
		tracked = &trackedCopy[F]{}
		t.copies[c.ID] = tracked
	}

	var none F
	old := tracked.copy
	tracked.copy = c
	if tracked.files != none && old.PID == c.PID && tracked.dirs == d {
		if old != c { // the declared resources changed, so a usage ratio may no longer apply
			t.readings = appendEmptyReadings(t.readings, reflexes.CopyTarget(c.ID), t.cfg.Now(), t.vars...)
		}
		return
	}

	if tracked.files != none {
		t.drop(tracked)
	}
	tracked.dirs = d
	if c.PID > 0 {
		if f, err := t.open(c, d); err == nil {
			tracked.files = f
		}
	}
}

// drop closes the files of a copy and makes its variables Unknown.
func (t *copyTracker[F]) drop(tracked *trackedCopy[F]) {
	var none F
	if tracked.files == none {
		return
	}
	tracked.files.close()
	tracked.files = none
	t.readings = appendEmptyReadings(t.readings, reflexes.CopyTarget(tracked.copy.ID), t.cfg.Now(), t.vars...)
}

func (t *copyTracker[F]) close() {
	var none F
	for _, k := range t.copies {
		if k.files != none {
			k.files.close()
		}
	}
}
