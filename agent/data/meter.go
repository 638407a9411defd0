package data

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

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/pause"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	// storedEvery is how often a host looks for apps to measure. storedFiles bounds the files of
	// one round, and of one app.
	storedEvery = 2 * time.Second
	storedFiles = 20_000
	// An app is measured again after storedEvery, then after twice as long each time, up to
	// storedRest, and never so often that it takes more than a thousandth of the time.
	storedRest  = 5 * time.Minute
	storedShare = 1000
	// storedData is storedRest of an app with volumes: when its host is lost, the last report
	// says how old the data is.
	storedData = 20 * time.Second
)

// Meter measures the data of each app on this host. Run owns it; List and Copy may be called
// from any goroutine.
type Meter struct {
	// Changed returns, by app, a writable file that a copy has changed. Set it before Run; it may be nil.
	Changed func() map[string]string

	dirs    []string // of copies, as <app>/<n>
	apps    map[string]*storedApp
	keeps   func(app string) bool     // whether an app has volumes; nil: none has
	scratch func(app string) []string // the directories with an app's scratch files; nil: none
	result  atomic.Pointer[[]api.Stored]
	copies  atomic.Pointer[map[workload.CopyID]Usage]
}

// NewMeter returns a Meter of the copies below dirs. keeps reports whether an app has volumes.
func NewMeter(dirs []string, keeps func(app string) bool, scratch func(app string) []string) *Meter {
	return &Meter{dirs: dirs, apps: map[string]*storedApp{}, keeps: keeps, scratch: scratch}
}

// Usage describes the data of one copy.
type Usage struct {
	Bytes   int64
	Written time.Time // the newest time of a file
}

type storedApp struct {
	api.Stored
	files int // as far as they were counted
	parts map[int]Usage
	next  time.Time
	rest  time.Duration
}

// List returns the last measurement of each app that has files.
func (m *Meter) List() []api.Stored {
	if l := m.result.Load(); l != nil {
		return *l
	}
	return nil
}

// Copy returns the last measurement of a copy.
func (m *Meter) Copy(id workload.CopyID) Usage {
	if l := m.copies.Load(); l != nil {
		return (*l)[id]
	}
	return Usage{}
}

// Run measures until ctx ends.
func (m *Meter) Run(ctx context.Context) error {
	for pause.For(ctx, pause.Tick(storedEvery)) {
		m.update(time.Now)
	}
	return nil
}

// present returns the directories of each app.
func (m *Meter) present() map[string][]string {
	there := map[string][]string{}
	for _, dir := range m.dirs {
		list, _ := os.ReadDir(dir) // there may be none
		for _, e := range list {
			if !strings.HasPrefix(e.Name(), ".") {
				there[e.Name()] = append(there[e.Name()], filepath.Join(dir, e.Name()))
			}
		}
	}
	return there
}

// update measures the apps that are due.
func (m *Meter) update(clock func() time.Time) {
	begun, there, budget := clock(), m.present(), storedFiles
	maps.DeleteFunc(m.apps, func(app string, _ *storedApp) bool { return there[app] == nil })
	for app, dirs := range there {
		a := m.apps[app]
		if a == nil {
			a = &storedApp{Stored: api.Stored{App: app}, rest: storedEvery}
			m.apps[app] = a
		}
		if begun.Before(a.next) || budget < min(a.files, storedFiles) {
			continue
		}
		at := clock()
		t := measure(dirs, storedFiles)
		a.Bytes, a.files, a.More, a.parts = t.Bytes, t.files, t.left <= 0, t.parts
		budget -= a.files
		if m.scratch != nil {
			budget -= a.measureScratch(m.scratch(app))
		}
		now, most := clock(), storedRest
		if m.keeps != nil && m.keeps(app) {
			most = storedData
		}
		a.next = now.Add(max(min(a.rest, most), storedShare*now.Sub(at)))
		a.rest = min(2*a.rest, most)
		if budget <= 0 {
			break
		}
	}
	var changed map[string]string
	if m.Changed != nil {
		changed = m.Changed()
	}
	var out []api.Stored
	copies := map[workload.CopyID]Usage{}
	for _, app := range slices.Sorted(maps.Keys(m.apps)) {
		a := m.apps[app]
		if a.File = topology.Clip(changed[app]); a.files > 0 || a.Scratch > 0 || a.File != "" {
			out = append(out, a.Stored)
		}
		for n, c := range a.parts {
			copies[workload.CopyID{App: app, N: n}] = c
		}
	}
	m.result.Store(&out)
	m.copies.Store(&copies)
}

// measureScratch measures the scratch files in dirs, and returns their number.
func (a *storedApp) measureScratch(dirs []string) int {
	t := tally{left: storedFiles, below: map[string]int64{}}
	for _, dir := range dirs {
		t.addCopy(dir)
	}
	if a.Scratch, a.ScratchDir = 0, ""; t.Bytes >= topology.MuchData {
		a.Scratch, a.ScratchDir = t.Bytes, topology.Clip(t.largestDir())
	}
	return t.files
}

// largestDir returns the deepest directory that has nearly as much as the largest one.
func (t *tally) largestDir() string {
	most, best := t.Bytes/10, ""
	for _, size := range t.below {
		most = max(most, size)
	}
	for _, dir := range slices.Sorted(maps.Keys(t.below)) {
		if t.below[dir] >= most*9/10 && len(dir) > len(best) {
			best = dir
		}
	}
	return "/" + best
}

// tally adds up files. It visits at most left more entries, directories included.
type tally struct {
	Usage
	files int
	left  int
	parts map[int]Usage    // by number of the copy
	below map[string]int64 // bytes below each directory; nil: not wanted
}

// measure adds up the files in the directories of an app's copies. It stops after most of
// them, directories included. A copy's directory may be a link that PID 1 made; below it
// no link is followed.
func measure(apps []string, most int) tally {
	t := tally{left: most, parts: map[int]Usage{}}
	for _, app := range apps {
		copies, _ := os.ReadDir(app)
		for _, c := range copies {
			if t.left <= 0 {
				return t
			}
			one := tally{left: t.left}
			one.addCopy(filepath.Join(app, c.Name()))
			t.Bytes, t.files, t.left = t.Bytes+one.Bytes, t.files+one.files, one.left
			if n, err := strconv.Atoi(c.Name()); err == nil && one.files > 0 {
				t.parts[n] = one.Usage
			}
		}
	}
	return t
}

// addCopy adds the files of one copy.
func (t *tally) addCopy(dir string) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer root.Close()
	for dirs := []string{"."}; len(dirs) > 0 && t.left > 0; {
		name, before := dirs[len(dirs)-1], t.Bytes
		dirs = append(dirs[:len(dirs)-1], t.addDir(root, name)...)
		for ; t.below != nil && t.Bytes > before && name != "."; name = filepath.Dir(name) {
			t.below[name] += t.Bytes - before
		}
	}
}

// addDir adds the files of one directory and returns the directories in it.
func (t *tally) addDir(root *os.Root, name string) (dirs []string) {
	dir, err := root.Open(name)
	if err != nil {
		return nil // gone, or closed to an unprivileged agent
	}
	defer dir.Close()
	for err == nil && t.left > 0 {
		var list []os.DirEntry
		list, err = dir.ReadDir(min(256, t.left))
		t.left -= len(list)
		for _, e := range list {
			if e.IsDir() {
				dirs = append(dirs, filepath.Join(name, e.Name()))
				continue
			}
			t.files++
			if info, err := e.Info(); err == nil {
				t.Bytes += info.Size()
				if info.Mode().IsRegular() && info.ModTime().After(t.Written) {
					t.Written = info.ModTime()
				}
			}
		}
	}
	return dirs
}
