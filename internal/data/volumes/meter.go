package volumes

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/scratch"
)

const (
	// measureEvery is the time between two passes of the disk usage meter. maxMeasuredFiles is the number of files after
	// which a pass stops. The scan of a single app has the same limit.
	measureEvery     = 2 * time.Second
	maxMeasuredFiles = 20_000
	// The time between two scans of an app's files doubles after each scan, up to maxMeasureInterval. The pause after a scan
	// is also at least measureTimeShare times as long as the scan, which keeps the load low.
	maxMeasureInterval = 5 * time.Minute
	measureTimeShare   = 1000
	// maxVolumeMeasureInterval is the shorter limit for apps with volumes. A scan also finds the time of the last write. If
	// the host dies, users need that time to be accurate to judge what they have lost.
	maxVolumeMeasureInterval = 20 * time.Second
)

// DiskUsageMeter measures the disk usage of each app on this host. Only Run changes the measurements; the other methods may be
// called from any goroutine.
type DiskUsageMeter struct {
	// Changed returns, by app, a writable file that a copy has changed. Set it before Run; it may be nil.
	Changed func() map[string]string

	dirs       []string // parent directories of the copies' directories, which are named <app>/<n>
	apps       map[string]*measuredApp
	hasVolumes func(app string) bool          // whether an app has volumes; nil: none has
	scratch    func(app string) scratch.Usage // measures an app's scratch files; nil: there are none
	result     atomic.Pointer[[]peerapi.Stored]
	copies     atomic.Pointer[map[workload.CopyID]Usage]

	// required is the time since which each app must have been measured, or nil. met is the last such time that result meets.
	required, met atomic.Pointer[time.Time]
}

// NewDiskUsageMeter returns a DiskUsageMeter for the copies below the given directories.
func NewDiskUsageMeter(dirs []string, hasVolumes func(app string) bool, measureScratch func(app string) scratch.Usage) *DiskUsageMeter {
	return &DiskUsageMeter{dirs: dirs, apps: map[string]*measuredApp{}, hasVolumes: hasVolumes, scratch: measureScratch}
}

// Usage is the size of one copy's files, and the time of the last write.
type Usage struct {
	Bytes   int64
	Written time.Time // the newest modification time of a file
}

type measuredApp struct {
	peerapi.Stored
	files    int // number of files that the last measurement counted, which may not be all
	byCopy   map[int]Usage
	measured time.Time
	nextDue  time.Time
	interval time.Duration
}

// UsageByApp returns the last measurement of each app that has files.
func (m *DiskUsageMeter) UsageByApp() []peerapi.Stored {
	if l := m.result.Load(); l != nil {
		return *l
	}
	return nil
}

// UsageOfCopy returns the last measurement of a copy.
func (m *DiskUsageMeter) UsageOfCopy(id workload.CopyID) Usage {
	if l := m.copies.Load(); l != nil {
		return (*l)[id]
	}
	return Usage{}
}

// RequireFresh sets whether the measurements must be new. It reports whether all apps have been measured since that
// requirement began.
func (m *DiskUsageMeter) RequireFresh(required bool) (fresh bool) {
	if !required {
		m.required.Store(nil)
		return false
	}
	m.required.CompareAndSwap(nil, new(time.Now()))
	return m.met.Load() == m.required.Load()
}

// Run measures until ctx ends.
func (m *DiskUsageMeter) Run(ctx context.Context) error {
	for sleep.For(ctx, sleep.UntilNextTick(measureEvery)) {
		m.update(time.Now)
	}
	return nil
}

// appDirs returns the directories of each app.
func (m *DiskUsageMeter) appDirs() map[string][]string {
	dirsByApp := map[string][]string{}
	for _, dir := range m.dirs {
		list, _ := os.ReadDir(dir) // the directory may not exist
		for _, e := range list {
			if !strings.HasPrefix(e.Name(), ".") {
				dirsByApp[e.Name()] = append(dirsByApp[e.Name()], filepath.Join(dir, e.Name()))
			}
		}
	}
	return dirsByApp
}

// update measures the apps that are due.
func (m *DiskUsageMeter) update(clock func() time.Time) {
	required := m.required.Load()
	isStale := func(a *measuredApp) bool { return a == nil || required != nil && a.measured.Before(*required) }
	begun, dirsByApp, budget := clock(), m.appDirs(), maxMeasuredFiles
	maps.DeleteFunc(m.apps, func(app string, _ *measuredApp) bool { return dirsByApp[app] == nil })

	for app, dirs := range dirsByApp {
		a := m.apps[app]
		if a == nil {
			a = &measuredApp{Stored: peerapi.Stored{App: app}, interval: measureEvery}
			m.apps[app] = a
		}
		if begun.Before(a.nextDue) && !isStale(a) || budget < min(a.files, maxMeasuredFiles) {
			continue
		}

		scanStart := clock()
		t := measureCopies(dirs, maxMeasuredFiles)
		a.Bytes, a.files, a.More, a.byCopy = t.Bytes, t.files, t.entriesLeft <= 0, t.byCopy
		a.measured = scanStart
		budget -= a.files
		if m.scratch != nil {
			budget -= a.setScratchUsage(m.scratch(app))
		}
		now, maxInterval := clock(), maxMeasureInterval
		if m.hasVolumes != nil && m.hasVolumes(app) {
			maxInterval = maxVolumeMeasureInterval
		}
		a.nextDue = now.Add(max(min(a.interval, maxInterval), measureTimeShare*now.Sub(scanStart)))
		a.interval = doubling.Next(a.interval, measureEvery, maxInterval)
		if budget <= 0 {
			break
		}
	}

	var changed map[string]string
	if m.Changed != nil {
		changed = m.Changed()
	}

	var out []peerapi.Stored
	copies := map[workload.CopyID]Usage{}
	for _, app := range slices.Sorted(maps.Keys(m.apps)) {
		a := m.apps[app]
		if a.File = state.Clip(changed[app]); a.files > 0 || a.Scratch > 0 || a.File != "" {
			out = append(out, a.Stored)
		}
		for n, c := range a.byCopy {
			copies[workload.CopyID{App: app, N: n}] = c
		}
	}
	m.result.Store(&out)
	m.copies.Store(&copies)

	for app := range dirsByApp {
		if isStale(m.apps[app]) {
			return
		}
	}
	m.met.Store(required)
}

// setScratchUsage notes the size of the app's scratch files if it is large, and returns their number.
func (a *measuredApp) setScratchUsage(u scratch.Usage) int {
	if a.Scratch, a.ScratchDir = 0, ""; u.Bytes >= state.MuchData {
		a.Scratch, a.ScratchDir = u.Bytes, state.Clip(u.Dir)
	}
	return u.Files
}

// diskUsageCounter adds up the sizes of files. It visits at most entriesLeft more entries, directories included.
type diskUsageCounter struct {
	Usage
	files       int
	entriesLeft int
	byCopy      map[int]Usage // disk usage of each copy, by copy number
}

// measureCopies adds up the files in the directories of an app's copies. It stops after limit entries, directories included.
// A copy's directory may be a symbolic link that systemd made; below it no link is followed.
func measureCopies(apps []string, limit int) diskUsageCounter {
	t := diskUsageCounter{entriesLeft: limit, byCopy: map[int]Usage{}}
	for _, app := range apps {
		copies, _ := os.ReadDir(app)
		for _, c := range copies {
			if t.entriesLeft <= 0 {
				return t
			}
			one := diskUsageCounter{entriesLeft: t.entriesLeft}
			one.addCopy(filepath.Join(app, c.Name()))
			t.Bytes, t.files, t.entriesLeft = t.Bytes+one.Bytes, t.files+one.files, one.entriesLeft
			if n, err := strconv.Atoi(c.Name()); err == nil && one.files > 0 {
				t.byCopy[n] = one.Usage
			}
		}
	}
	return t
}

// addCopy adds the files of one copy.
func (c *diskUsageCounter) addCopy(dir string) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer root.Close()
	for dirs := []string{"."}; len(dirs) > 0 && c.entriesLeft > 0; {
		name := dirs[len(dirs)-1]
		dirs = append(dirs[:len(dirs)-1], c.addDir(root, name)...)
	}
}

// addDir adds the files of one directory and returns the directories in it.
func (c *diskUsageCounter) addDir(root *os.Root, name string) (dirs []string) {
	dir, err := root.Open(name)
	if err != nil {
		return nil // the directory is gone, or an unprivileged agent may not read it
	}
	defer dir.Close()
	for err == nil && c.entriesLeft > 0 {
		var list []os.DirEntry
		list, err = dir.ReadDir(min(256, c.entriesLeft))
		c.entriesLeft -= len(list)
		for _, e := range list {
			if e.IsDir() {
				dirs = append(dirs, filepath.Join(name, e.Name()))
				continue
			}
			c.files++
			if info, err := e.Info(); err == nil {
				c.Bytes += info.Size()
				if info.Mode().IsRegular() && info.ModTime().After(c.Written) {
					c.Written = info.ModTime()
				}
			}
		}
	}
	return dirs
}
