package copies

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	memoryDir  = "supervision"
	doneSuffix = ".done.json"
)

// supervisionStore saves the part of a supervisor's state that the driver does not know: restarts, back-off and the last
// completed generation of a job. It belongs to the copy's runner.
type supervisionStore struct {
	path  string
	clock func() (boot string, up time.Duration)
	last  workload.Memory // the state that was last saved to disk or loaded from it

	// donePath is an extra file that records which run of a job has completed. The main state file records that too, so
	// losing one of the two files does not make the job run again.
	donePath string
	done     jobCompletionFile // current content of the file at donePath
}

// jobCompletionFile records on disk which run of a job has started and which has completed. It is separate from the
// supervisor's state file, so that it survives the loss of that file.
type jobCompletionFile struct {
	Completed uint64 `json:"completed"`
	Begun     uint64 `json:"begun,omitempty"` // identifies the last run that was started; only for jobs that must not run twice
}

// supervisorStateFile is a workload.Memory on disk. Its times are milliseconds on the boot clock,
// valid only in that boot.
type supervisorStateFile struct {
	Boot       string  `json:"boot"`
	Generation uint64  `json:"generation"`
	Up         bool    `json:"up,omitempty"`
	Token      uint64  `json:"token,omitempty"`
	Starts     int     `json:"starts,omitempty"`
	BeganMS    int64   `json:"began_ms,omitempty"`
	Tries      int     `json:"tries,omitempty"`
	GaveUp     bool    `json:"gave_up,omitempty"`
	OOM        bool    `json:"oom,omitempty"`
	OOMLimit   int64   `json:"oom_limit,omitempty"`
	Failed     bool    `json:"failed,omitempty"`
	Streak     int     `json:"streak,omitempty"`
	RestartsMS []int64 `json:"restarts_ms,omitempty"`
	RetryAtMS  int64   `json:"retry_at_ms,omitempty"`
	Why        string  `json:"why,omitempty"`
	Held       bool    `json:"held,omitempty"`
	Completed  uint64  `json:"completed,omitempty"`

	ReloadedFrom uint64 `json:"reloaded_from,omitempty"`
	Version      string `json:"version,omitempty"`
}

func newSupervisionStore(cfg *Config, id workload.CopyID) supervisionStore {
	base := filepath.Join(cfg.Dir, memoryDir, id.App+"."+id.String()[len(id.App)+1:])
	return supervisionStore{path: base + ".json", donePath: base + doneSuffix, clock: cfg.BootClock}
}

// Unflushed lists the files below dir that matter for one boot only, and are not flushed.
func Unflushed(dir string) (paths []string) {
	entries, _ := os.ReadDir(filepath.Join(dir, memoryDir))
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), doneSuffix) {
			paths = append(paths, filepath.Join(dir, memoryDir, e.Name()))
		}
	}
	return paths
}

// load reads the supervisor state that the previous agent saved. After a reboot, it returns only a job's progress and
// discards the restart history, because a reboot is not the copy's fault. The state is spread over a main file and a job
// completion file. If one is unreadable, load returns the other's content along with the error.
func (m *supervisionStore) load(now time.Time) (workload.Memory, error) {
	var f supervisorStateFile
	var done jobCompletionFile
	err := errors.Join(durable.Read(m.path, fileFormat, &f), durable.Read(m.donePath, fileFormat, &done))
	m.done, f.Completed = done, max(f.Completed, done.Completed)
	boot, up := m.clock()
	if boot == "" || boot != f.Boot {
		return workload.Memory{Completed: f.Completed, Begun: done.Begun}, err
	}

	at := func(ms int64) time.Time { return now.Add(time.Duration(ms)*time.Millisecond - up) }
	out := workload.Memory{
		Generation: f.Generation, Up: f.Up, Token: f.Token, Starts: f.Starts, Tries: f.Tries, GaveUp: f.GaveUp, Failed: f.Failed,
		OOM:    workload.OOM{Killed: f.OOM, Limit: f.OOMLimit},
		Streak: f.Streak, Why: f.Why, Held: f.Held, Completed: f.Completed, Begun: done.Begun, ReloadedFrom: f.ReloadedFrom, Version: f.Version,
	}
	for _, ms := range f.RestartsMS {
		out.Restarts = append(out.Restarts, at(ms))
	}
	if f.BeganMS != 0 {
		out.Began = at(f.BeganMS)
	}
	if f.RetryAtMS != 0 {
		out.RetryAt = at(f.RetryAtMS)
	}
	return out, err
}

// save writes the supervisor's state if it has changed. It uses fsync only when a job has completed, so that a power loss
// cannot make the job run again.
func (m *supervisionStore) save(now time.Time, mem workload.Memory) error {
	if err := m.saveState(now, mem); err != nil || mem.Completed == m.done.Completed {
		return err
	}
	return m.saveJobCompletion(jobCompletionFile{Completed: mem.Completed, Begun: m.done.Begun})
}

// recordGenerationStart records durably that a generation is about to start.
func (m *supervisionStore) recordGenerationStart(generation uint64) error {
	return m.saveJobCompletion(jobCompletionFile{Completed: m.done.Completed, Begun: generation})
}

func (m *supervisionStore) saveJobCompletion(done jobCompletionFile) error {
	if err := writeFile(m.donePath, done); err != nil {
		return err
	}
	m.done = done
	return nil
}

func (m *supervisionStore) saveState(now time.Time, mem workload.Memory) error {
	if mem.Equal(m.last) {
		return nil
	}

	boot, up := m.clock()
	ms := func(t time.Time) int64 { return (up + t.Sub(now)).Milliseconds() }
	f := supervisorStateFile{
		Boot: boot, Generation: mem.Generation, Up: mem.Up, Token: mem.Token, Starts: mem.Starts, Tries: mem.Tries, GaveUp: mem.GaveUp, Failed: mem.Failed,
		OOM: mem.OOM.Killed, OOMLimit: mem.OOM.Limit,
		Streak: mem.Streak, Why: mem.Why, Held: mem.Held, Completed: mem.Completed, ReloadedFrom: mem.ReloadedFrom, Version: mem.Version,
	}
	for _, t := range mem.Restarts {
		f.RestartsMS = append(f.RestartsMS, ms(t))
	}
	if !mem.Began.IsZero() {
		f.BeganMS = ms(mem.Began)
	}
	if !mem.RetryAt.IsZero() {
		f.RetryAtMS = ms(mem.RetryAt)
	}

	write := writeJSONWithoutFlush
	if mem.Completed != m.last.Completed {
		write = writeFile
	}
	if err := write(m.path, f); err != nil {
		return err
	}
	mem.Restarts = slices.Clone(mem.Restarts) // the supervisor keeps changing the original
	m.last = mem
	return nil
}

// remove removes the saved state.
func (m *supervisionStore) remove() error {
	m.last, m.done = workload.Memory{}, jobCompletionFile{}
	return errors.Join(os.RemoveAll(m.donePath), os.RemoveAll(m.path))
}

// writeJSONWithoutFlush atomically replaces path by v as JSON, without a flush.
func writeJSONWithoutFlush(path string, v any) error {
	b, err := durable.Marshal(fileFormat, v)
	if err != nil {
		return err
	}
	return durable.Swap(path, b, 0o600)
}
