package removed

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

const (
	deadlinesName   = ".deadlines.json"
	deadlinesFormat = 1

	// saveEvery is how often unchanged deadlines are saved, to record that the time until then has really passed.
	saveEvery = time.Hour
	// maxRestartGap is the longest time between the last save and the next agent that counts as having passed.
	maxRestartGap = 2 * saveEvery
	// minClockStep is the smallest difference between the wall clock and the monotonic clock that counts as a step.
	minClockStep = time.Minute
)

// deadlines holds when each entry is deleted, and moves these times with each step of the wall clock. So a wrong clock
// neither deletes data early nor keeps it for ever. A long time without an agent cannot be told from a step, and counts as one.
type deadlines struct {
	clock func() (wall time.Time, monotonic time.Duration)

	mu        sync.Mutex
	until     map[string]time.Time // by the entry's path; nil until the file is read
	wall      time.Time            // the clocks at the last call of correct
	monotonic time.Duration
	saved     deadlinesFile
}

type deadlinesFile struct {
	At    time.Time            `json:"at"` // the wall clock to which Until refers
	Until map[string]time.Time `json:"until"`
}

// readClocks returns a function that reads the wall clock, and the monotonic time since start.
func readClocks(start time.Time) func() (time.Time, time.Duration) {
	return func() (time.Time, time.Duration) {
		now := time.Now()
		return now.Round(0), now.Sub(start)
	}
}

// correct sets Until of the entries in list, which are all that the store has. An entry that is not yet known keeps the
// deadline that follows from its name, but gets at most Keep. The caller holds mu.
func (d *deadlines) correct(path string, list []Entry) {
	wall, monotonic := d.clock()
	step := wall.Sub(d.wall) - (monotonic - d.monotonic)
	if d.until == nil {
		if durable.Read(path, deadlinesFormat, &d.saved) != nil {
			d.saved = deadlinesFile{}
		}
		d.until = d.saved.Until
		if step = wall.Sub(d.saved.At); step >= 0 && step <= maxRestartGap {
			step = 0
		}
	}
	if step.Abs() < minClockStep {
		step = 0
	}

	next := make(map[string]time.Time, len(list))
	for i, e := range list {
		if until, known := d.until[e.Path]; known {
			list[i].Until = until.Add(step.Round(time.Second))
		} else if latest := wall.Add(Keep); e.Until.After(latest) {
			list[i].Until = latest.UTC().Truncate(time.Second)
		}
		next[e.Path] = list[i].Until
	}
	d.until, d.wall, d.monotonic = next, wall, monotonic
}

func (s *Store) deadlinesPath() string { return filepath.Join(s.Dir(), deadlinesName) }

// SaveDeadlines stores when the entries are deleted, unless the stored times are current. Call it at least once an hour.
func (s *Store) SaveDeadlines() error {
	d, path := &s.deadlines, s.deadlinesPath()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.correct(path, s.readEntries())
	if maps.EqualFunc(d.until, d.saved.Until, time.Time.Equal) && (len(d.until) == 0 || d.wall.Sub(d.saved.At) < saveEvery) {
		return nil
	}

	file := deadlinesFile{At: d.wall, Until: d.until}
	if err := file.write(path); err != nil {
		return err
	}
	d.saved = file
	return nil
}

// write replaces the file at path, or removes it if there are no deadlines.
func (f deadlinesFile) write(path string) error {
	if len(f.Until) == 0 {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}

	data, err := durable.Marshal(deadlinesFormat, f)
	if err != nil {
		return err
	}
	if err := durable.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.Replace(path, data, 0o600)
}
