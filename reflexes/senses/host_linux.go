package senses

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses/procfs"
)

// HostConfig configures the sensors that poll files in /proc: NewMemory, NewCPU, NewLoad and NewLimits.
type HostConfig struct {
	// Now is the boot clock; required.
	Now Clock
	// Interval is the time between two reads. Default: 200 ms for memory, 1 s for the CPU,
	// 5 s for load and limits.
	Interval time.Duration
	// Proc is the mount point of procfs. Default: /proc.
	Proc string
}

// validate fills in defaults, and rejects a polling interval above maxInterval. With a longer interval, readings could
// expire before the next poll. Callers include a margin of half a second for delays.
func (c *HostConfig) validate(interval, most time.Duration) error {
	if c.Interval == 0 {
		c.Interval = interval
	}
	if c.Proc == "" {
		c.Proc = "/proc"
	}
	if c.Now == nil {
		return errNoClock
	}
	if c.Interval < 10*time.Millisecond || c.Interval > most {
		return fmt.Errorf("interval %s: want 10ms to %s, or values are too old to be known", c.Interval, most)
	}
	return nil
}

// procFileSense is a sensor that polls a few files in /proc. It keeps them open, and allocates nothing when it reads them.
type procFileSense struct {
	cfg   HostConfig
	name  string
	vars  []reflexes.VarID
	paths []string // the files to read, relative to cfg.Proc
	size  int      // the approximate size of each file, in bytes
	// newParser returns the function that turns the files' contents into sensor readings. It is called once for each Run.
	newParser func() func(at reflexes.Boot, files [][]byte, to []reflexes.Fact) ([]reflexes.Fact, error)
}

func (s *procFileSense) Name() string           { return s.name }
func (s *procFileSense) Vars() []reflexes.VarID { return s.vars }

func (s *procFileSense) Run(ctx context.Context, emit Emit) error {
	files := make([]*procfs.File, 0, len(s.paths))
	defer func() {
		for _, f := range files {
			_ = f.Close()
		}
	}()
	for _, p := range s.paths {
		f, err := procfs.Open(s.cfg.Proc+"/"+p, s.size)
		if err != nil {
			return err
		}
		files = append(files, f)
	}

	r := fileReader{sense: s, files: files, texts: make([][]byte, len(files)), parse: s.newParser()}
	return pollEvery(ctx, s.cfg.Now, s.cfg.Interval, func() error {
		facts, err := r.read()
		if err == nil {
			emit(facts)
		}
		return err
	})
}

// fileReader holds the open files and buffers for one Run of a procFileSense.
type fileReader struct {
	sense *procFileSense
	files []*procfs.File
	texts [][]byte
	facts []reflexes.Fact
	parse func(reflexes.Boot, [][]byte, []reflexes.Fact) ([]reflexes.Fact, error)
}

func (r *fileReader) read() (facts []reflexes.Fact, err error) {
	at := r.sense.cfg.Now()
	for i, f := range r.files {
		if r.texts[i], err = f.Read(); err != nil {
			return nil, err
		}
	}
	r.facts, err = r.parse(at, r.texts, r.facts[:0])
	return r.facts, err
}

// NewMemory returns a sensor that reports the host's available memory and used swap.
func NewMemory(cfg HostConfig) (Sense, error) {
	if err := cfg.validate(200*time.Millisecond, time.Second*3/2); err != nil {
		return nil, fmt.Errorf("set up the sense of memory: %w", err)
	}
	return &procFileSense{
		cfg: cfg, name: "memory", paths: []string{"meminfo"}, size: 4 << 10,
		vars:      []reflexes.VarID{reflexes.HostMemAvail, reflexes.HostMemAvailBytes, reflexes.HostSwapUsed},
		newParser: func() func(reflexes.Boot, [][]byte, []reflexes.Fact) ([]reflexes.Fact, error) { return memoryFacts },
	}, nil
}

func memoryFacts(at reflexes.Boot, files [][]byte, to []reflexes.Fact) ([]reflexes.Fact, error) {
	m, err := procfs.ParseMeminfo(files[0])
	if err != nil {
		return to, err
	}
	swap := 0.0
	if m.SwapTotal > 0 {
		swap = float64(m.SwapTotal-m.SwapFree) / float64(m.SwapTotal)
	}
	return append(to,
		hostFact(reflexes.HostMemAvail, reflexes.Float(float64(m.Available)/float64(m.Total)), at),
		hostFact(reflexes.HostMemAvailBytes, reflexes.Int(int64(m.Available)), at),
		hostFact(reflexes.HostSwapUsed, reflexes.Float(swap), at)), nil
}

// NewCPU returns a sensor that reports how busy the host's processors are.
func NewCPU(cfg HostConfig) (Sense, error) {
	if err := cfg.validate(time.Second, time.Second*9/2); err != nil {
		return nil, fmt.Errorf("set up the sense of the CPU: %w", err)
	}
	return &procFileSense{
		cfg: cfg, name: "cpu", paths: []string{"stat"}, size: 8 << 10,
		vars: []reflexes.VarID{reflexes.HostCPUBusy, reflexes.HostCPUCount},
		newParser: func() func(reflexes.Boot, [][]byte, []reflexes.Fact) ([]reflexes.Fact, error) {
			var busy busyRatio
			return busy.appendFacts
		},
	}, nil
}

// busyRatio computes how busy the processors were since the last read of /proc/stat.
type busyRatio struct {
	last    procfs.CPU
	started bool
}

func (b *busyRatio) appendFacts(at reflexes.Boot, files [][]byte, to []reflexes.Fact) ([]reflexes.Fact, error) {
	now, err := procfs.ParseCPU(files[0])
	if err != nil {
		return to, err
	}
	last, began := b.last, b.started
	b.last, b.started = now, true
	to = append(to, hostFact(reflexes.HostCPUCount, reflexes.Int(int64(countCPUs(files[0]))), at))
	// The kernel's idle counters can decrease slightly; no ratio is reported for such a read.
	if began && now.Total > last.Total && now.Busy >= last.Busy {
		ratio := min(1, float64(now.Busy-last.Busy)/float64(now.Total-last.Total))
		to = append(to, hostFact(reflexes.HostCPUBusy, reflexes.Float(ratio), at))
	}
	return to, nil
}

// countCPUs counts the per-processor lines of /proc/stat, which follow its first line.
func countCPUs(stat []byte) (n int) {
	for {
		i := bytes.IndexByte(stat, '\n')
		if i < 0 {
			return n
		}
		stat = stat[i+1:]
		if len(stat) < 4 || string(stat[:3]) != "cpu" {
			return n
		}
		n++
	}
}

// NewLoad returns a sensor that reports the host's load average and its number of processes.
func NewLoad(cfg HostConfig) (Sense, error) {
	if err := cfg.validate(5*time.Second, time.Second*29/2); err != nil {
		return nil, fmt.Errorf("set up the sense of load: %w", err)
	}
	return &procFileSense{
		cfg: cfg, name: "load", paths: []string{"loadavg", "stat", "sys/kernel/pid_max", "sys/kernel/threads-max"}, size: 8 << 10,
		vars: []reflexes.VarID{reflexes.HostLoad, reflexes.HostPids},
		newParser: func() func(reflexes.Boot, [][]byte, []reflexes.Fact) ([]reflexes.Fact, error) {
			return appendLoadAverageFacts
		},
	}, nil
}

func appendLoadAverageFacts(at reflexes.Boot, files [][]byte, to []reflexes.Fact) ([]reflexes.Fact, error) {
	load, err := procfs.ParseLoad(files[0])
	if err != nil {
		return to, err
	}
	pids, err1 := procfs.Number(files[2])
	threads, err2 := procfs.Number(files[3])
	if err := errors.Join(err1, err2); err != nil {
		return to, err
	}
	return append(to,
		hostFact(reflexes.HostLoad, reflexes.Float(load.One/float64(max(1, countCPUs(files[1])))), at),
		hostFact(reflexes.HostPids, reflexes.Float(float64(load.Tasks)/float64(max(1, min(pids, threads)))), at)), nil
}

// NewLimits returns a sensor that reports how much of the host's limit of open files is used.
func NewLimits(cfg HostConfig) (Sense, error) {
	if err := cfg.validate(5*time.Second, time.Second*29/2); err != nil {
		return nil, fmt.Errorf("set up the sense of limits: %w", err)
	}
	return &procFileSense{
		cfg: cfg, name: "limits", paths: []string{"sys/fs/file-nr"}, size: 128,
		vars:      []reflexes.VarID{reflexes.HostFiles},
		newParser: func() func(reflexes.Boot, [][]byte, []reflexes.Fact) ([]reflexes.Fact, error) { return openFilesFacts },
	}, nil
}

func openFilesFacts(at reflexes.Boot, files [][]byte, to []reflexes.Fact) ([]reflexes.Fact, error) {
	used, most, err := procfs.ParseFileNr(files[0])
	if err != nil {
		return to, err
	}
	return append(to, hostFact(reflexes.HostFiles, reflexes.Float(float64(used)/float64(max(1, most))), at)), nil
}
