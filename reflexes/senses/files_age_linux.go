package senses

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/wakeup"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// The age of files is measured each second. A scan of many files is followed by a pause of ageScanPause times its duration.
const (
	minAgeInterval = time.Second
	maxAgeInterval = time.Minute
	ageScanPause   = 100
)

// maxClockSkew is how far in the future a modification time may be, as on a network file system. A later time is ignored,
// because it would hide the age of all other files.
const maxClockSkew = time.Minute

// setDependentRules implements dependentRulesSetter.
func (f *Files) setDependentRules(rules []*reflexes.Rule, others bool) {
	isRead := others || slices.ContainsFunc(rules, func(r *reflexes.Rule) bool { return slices.Contains(r.Reads(), reflexes.SenseAge) })
	if f.ageIsRead.Swap(isRead) != isRead {
		wakeup.Send(f.readersChanged)
	}
}

// reportAge emits sense.age_seconds, and sets the timer for the next measurement. While nothing reads the age, it is Unknown
// and the timer is stopped.
func (f *Files) reportAge(emit Emit, next *time.Timer) {
	if !f.ageIsRead.Load() {
		next.Stop()
		emit(appendEmptyReadings(nil, f.target, f.cfg.Now(), reflexes.SenseAge))
		return
	}

	began := time.Now()
	age := f.measureAge(began)
	pause := min(ageScanPause*time.Since(began), maxAgeInterval)
	emit([]reflexes.Reading{newReading(reflexes.SenseAge, f.target, age, f.cfg.Now())})
	next.Reset(max(pause, untilNextTick(f.cfg.Now(), minAgeInterval)))
}

// measureAge returns the seconds since the newest modification time of the watched files. The age is Unknown if no path
// exists, or if some files could not be read.
func (f *Files) measureAge(now time.Time) reflexes.Value {
	scan := modificationScan{tree: f.cfg.Tree, notAfter: now.Add(maxClockSkew), visited: map[string]bool{}}
	for _, p := range f.cfg.Paths {
		info, err := os.Stat(f.cfg.Root + p)
		if scan.add(info, err) && info.IsDir() {
			scan.addEntries(f.cfg.Root + p)
		}
	}
	if scan.incomplete || scan.newest.IsZero() {
		return reflexes.Value{}
	}
	return reflexes.Float(max(0, now.Sub(scan.newest).Round(time.Millisecond).Seconds()))
}

// modificationScan finds the newest modification time of files and directories.
type modificationScan struct {
	tree     bool
	notAfter time.Time
	visited  map[string]bool // directories

	newest     time.Time
	incomplete bool
}

// add takes the result of a stat call, and reports whether the file exists.
func (s *modificationScan) add(info fs.FileInfo, err error) bool {
	if err != nil {
		s.noteError(err)
		return false
	}
	if at := info.ModTime(); at.After(s.newest) && !at.After(s.notAfter) {
		s.newest = at
	}
	return true
}

func (s *modificationScan) addEntries(dir string) {
	if s.visited[dir] || s.incomplete {
		return
	}
	if s.visited[dir] = true; len(s.visited) > maxDirectories {
		s.incomplete = true
		return
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		s.noteError(err)
	}
	for _, e := range entries {
		if s.add(e.Info()) && s.tree && e.IsDir() {
			s.addEntries(filepath.Join(dir, e.Name()))
		}
	}
}

// noteError marks the scan as incomplete, unless the error only means that a file does not exist.
func (s *modificationScan) noteError(err error) {
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		s.incomplete = true
	}
}
