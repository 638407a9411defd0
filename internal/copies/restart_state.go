package copies

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	restartStateDir = "supervision"
	doneSuffix      = ".done.json"
)

// restartStateStore saves the part of a supervisor's state that the driver does not know: restarts, back-off and the last
// completed generation of a job. It belongs to the copy's runner.
type restartStateStore struct {
	path  string
	clock func() (boot string, up time.Duration)
	last  workload.SavedState // the state that was last saved to disk or loaded from it

	// hostBoot is Config.HostBoot. It also changes when a host that is a container boots, while its kernel's clock runs on.
	hostBoot string

	// donePath is an extra file that records which run of a job has completed. The main state file records that too, so
	// losing one of the two files does not make the job run again.
	donePath string
	done     jobCompletionFile // current content of the file at donePath
}

// jobCompletionFile records on disk which run of a job has started and which has completed. It is separate from the
// supervisor's state file, so that it survives the loss of that file.
type jobCompletionFile struct {
	Completed uint64 `json:"completed"`
	Begun     uint64 `json:"begun,omitempty"` // identifies the last run that was started; only for copies that must not run twice
}

// supervisorStateFile is a workload.SavedState on disk. Its times are milliseconds on the boot clock,
// valid only in that boot.
type supervisorStateFile struct {
	Boot       string  `json:"boot"`
	Generation uint64  `json:"generation"`
	Up         bool    `json:"up,omitempty"`
	WasReady   bool    `json:"was_ready,omitempty"`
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

	AwaitsPorts  bool   `json:"awaits_ports,omitempty"`
	ReloadedFrom uint64 `json:"reloaded_from,omitempty"`
	Version      string `json:"version,omitempty"`
	HostBoot     string `json:"host_boot,omitempty"`
}

func newRestartStateStore(cfg *Config, id workload.CopyID) restartStateStore {
	base := filepath.Join(cfg.Dir, restartStateDir, id.App+"."+id.String()[len(id.App)+1:])
	return restartStateStore{path: base + ".json", donePath: base + doneSuffix, clock: cfg.BootClock, hostBoot: cfg.HostBoot}
}

// ListUnsyncedStateFiles lists the files below dir that matter for one boot only, and are not flushed.
func ListUnsyncedStateFiles(dir string) (paths []string) {
	entries, _ := os.ReadDir(filepath.Join(dir, restartStateDir))
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), doneSuffix) {
			paths = append(paths, filepath.Join(dir, restartStateDir, e.Name()))
		}
	}
	return paths
}

// loadState reads the supervisor state that the previous agent saved. After a reboot, it returns only a job's progress and
// discards the restart history, because a reboot is not the copy's fault. The state is spread over a main file and a job
// completion file. If one is unreadable, load returns the other's content along with the error.
func (s *restartStateStore) loadState(now time.Time) (workload.SavedState, error) {
	var f supervisorStateFile
	var done jobCompletionFile
	err := errors.Join(durable.Read(s.path, fileFormat, &f), durable.Read(s.donePath, fileFormat, &done))
	s.done, f.Completed = done, max(f.Completed, done.Completed)
	boot, up := s.clock()
	if boot == "" || boot != f.Boot || f.HostBoot != "" && f.HostBoot != s.hostBoot {
		return workload.SavedState{Completed: f.Completed, Begun: done.Begun}, err
	}

	at := func(ms int64) time.Time { return now.Add(time.Duration(ms)*time.Millisecond - up) }
	out := workload.SavedState{
		Generation: f.Generation, Up: f.Up, WasReady: f.WasReady, Token: f.Token, Starts: f.Starts, Tries: f.Tries, GaveUp: f.GaveUp, Failed: f.Failed,
		OOM: workload.OOM{Killed: f.OOM, Limit: f.OOMLimit}, AwaitsPorts: f.AwaitsPorts,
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

// saveIfChanged writes the supervisor's state if it has changed. It uses fsync only when a job has completed, so that a power loss
// cannot make the job run again.
func (s *restartStateStore) saveIfChanged(now time.Time, state workload.SavedState) error {
	if err := s.writeStateFile(now, state); err != nil || state.Completed == s.done.Completed {
		return err
	}
	return s.saveJobCompletion(jobCompletionFile{Completed: state.Completed, Begun: s.done.Begun})
}

// recordGenerationStart records durably that a generation is about to start.
func (s *restartStateStore) recordGenerationStart(generation uint64) error {
	return s.saveJobCompletion(jobCompletionFile{Completed: s.done.Completed, Begun: generation})
}

func (s *restartStateStore) saveJobCompletion(done jobCompletionFile) error {
	if err := writeFile(s.donePath, done); err != nil {
		return err
	}
	s.done = done
	return nil
}

func (s *restartStateStore) writeStateFile(now time.Time, state workload.SavedState) error {
	if state.Equal(s.last) {
		return nil
	}

	boot, up := s.clock()
	ms := func(t time.Time) int64 { return (up + t.Sub(now)).Milliseconds() }
	f := supervisorStateFile{
		Boot: boot, HostBoot: s.hostBoot, Generation: state.Generation, Up: state.Up, WasReady: state.WasReady, Token: state.Token,
		Starts: state.Starts, Tries: state.Tries, GaveUp: state.GaveUp, Failed: state.Failed,
		OOM: state.OOM.Killed, OOMLimit: state.OOM.Limit, AwaitsPorts: state.AwaitsPorts,
		Streak: state.Streak, Why: state.Why, Held: state.Held, Completed: state.Completed, ReloadedFrom: state.ReloadedFrom, Version: state.Version,
	}
	for _, t := range state.Restarts {
		f.RestartsMS = append(f.RestartsMS, ms(t))
	}
	if !state.Began.IsZero() {
		f.BeganMS = ms(state.Began)
	}
	if !state.RetryAt.IsZero() {
		f.RetryAtMS = ms(state.RetryAt)
	}

	write := writeJSONWithoutFlush
	if state.Completed != s.last.Completed {
		write = writeFile
	}
	if err := write(s.path, f); err != nil {
		return err
	}
	state.Restarts = slices.Clone(state.Restarts) // the supervisor keeps changing the original
	s.last = state
	return nil
}

// remove removes the saved state.
func (s *restartStateStore) remove() error {
	s.last, s.done = workload.SavedState{}, jobCompletionFile{}
	return errors.Join(os.RemoveAll(s.donePath), os.RemoveAll(s.path))
}

// writeJSONWithoutFlush atomically replaces path by v as JSON, without a flush.
func writeJSONWithoutFlush(path string, v any) error {
	b, err := durable.Marshal(fileFormat, v)
	if err != nil {
		return err
	}
	return durable.ReplaceNoSync(path, b, 0o600)
}
