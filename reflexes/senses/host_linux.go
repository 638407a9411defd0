package senses

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// HostConfig configures the senses that poll files in /proc: NewMemory, NewCPU, NewLoad and NewFileHandleUsage.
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
func (c *HostConfig) validate(defaultInterval, maxInterval time.Duration) error {
	if c.Interval == 0 {
		c.Interval = defaultInterval
	}
	if c.Proc == "" {
		c.Proc = "/proc"
	}
	if c.Now == nil {
		return errNoClock
	}
	if c.Interval < 10*time.Millisecond || c.Interval > maxInterval {
		return fmt.Errorf("interval %s: want 10ms to %s, or values are too old to be known", c.Interval, maxInterval)
	}
	return nil
}

// procFilePoller is a sense that polls a few files in /proc. It keeps them open, and allocates nothing when it reads them.
type procFilePoller struct {
	cfg   HostConfig
	name  string
	vars  []reflexes.VarID
	paths []string // the files to read, relative to cfg.Proc
	size  int      // the approximate size of each file, in bytes
	// newParser returns the function that turns the files' contents into readings. It is called once for each Run.
	newParser func() func(at reflexes.Uptime, files [][]byte, to []reflexes.Reading) ([]reflexes.Reading, error)
}

func (fp *procFilePoller) Name() string           { return fp.name }
func (fp *procFilePoller) Vars() []reflexes.VarID { return fp.vars }

func (fp *procFilePoller) Run(ctx context.Context, emit Emit) error {
	files := make([]*procfs.File, 0, len(fp.paths))
	defer func() {
		for _, f := range files {
			_ = f.Close()
		}
	}()
	for _, p := range fp.paths {
		f, err := procfs.Open(fp.cfg.Proc+"/"+p, fp.size)
		if err != nil {
			return err
		}
		files = append(files, f)
	}

	r := fileReader{sense: fp, files: files, texts: make([][]byte, len(files)), parse: fp.newParser()}
	return pollEvery(ctx, fp.cfg.Now, fp.cfg.Interval, func() error {
		facts, err := r.read()
		if err == nil {
			emit(facts)
		}
		return err
	})
}

// fileReader holds the open files and buffers for one Run of a procFilePoller.
type fileReader struct {
	sense    *procFilePoller
	files    []*procfs.File
	texts    [][]byte
	readings []reflexes.Reading
	parse    func(reflexes.Uptime, [][]byte, []reflexes.Reading) ([]reflexes.Reading, error)
}

func (r *fileReader) read() (readings []reflexes.Reading, err error) {
	at := r.sense.cfg.Now()
	for i, f := range r.files {
		if r.texts[i], err = f.Read(); err != nil {
			return nil, err
		}
	}
	r.readings, err = r.parse(at, r.texts, r.readings[:0])
	return r.readings, err
}

// NewMemory returns a sense that reports the host's available memory and used swap.
func NewMemory(cfg HostConfig) (Sense, error) {
	if err := cfg.validate(200*time.Millisecond, time.Second*3/2); err != nil {
		return nil, fmt.Errorf("set up the sense of memory: %w", err)
	}
	return &procFilePoller{
		cfg: cfg, name: "memory", paths: []string{"meminfo"}, size: 4 << 10,
		vars: []reflexes.VarID{reflexes.HostMemAvail, reflexes.HostMemAvailBytes, reflexes.HostSwapUsed},
		newParser: func() func(reflexes.Uptime, [][]byte, []reflexes.Reading) ([]reflexes.Reading, error) {
			return appendMemoryReadings
		},
	}, nil
}

func appendMemoryReadings(at reflexes.Uptime, files [][]byte, dst []reflexes.Reading) ([]reflexes.Reading, error) {
	m, err := procfs.ParseMeminfo(files[0])
	if err != nil {
		return dst, err
	}
	swap := 0.0
	if m.SwapTotal > 0 {
		swap = float64(m.SwapTotal-m.SwapFree) / float64(m.SwapTotal)
	}
	return append(dst,
		newHostReading(reflexes.HostMemAvail, reflexes.Float(float64(m.Available)/float64(m.Total)), at),
		newHostReading(reflexes.HostMemAvailBytes, reflexes.Int(int64(m.Available)), at),
		newHostReading(reflexes.HostSwapUsed, reflexes.Float(swap), at)), nil
}

// NewCPU returns a sense that reports how busy the host's processors are.
func NewCPU(cfg HostConfig) (Sense, error) {
	if err := cfg.validate(time.Second, time.Second*9/2); err != nil {
		return nil, fmt.Errorf("set up the sense of the CPU: %w", err)
	}
	return &procFilePoller{
		cfg: cfg, name: "cpu", paths: []string{"stat"}, size: 8 << 10,
		vars: []reflexes.VarID{reflexes.HostCPUBusy, reflexes.HostCPUCount},
		newParser: func() func(reflexes.Uptime, [][]byte, []reflexes.Reading) ([]reflexes.Reading, error) {
			var busy busyRatio
			return busy.appendReadings
		},
	}, nil
}

// busyRatio computes how busy the processors were since the last read of /proc/stat.
type busyRatio struct {
	last    procfs.CPU
	started bool
}

func (b *busyRatio) appendReadings(at reflexes.Uptime, files [][]byte, dst []reflexes.Reading) ([]reflexes.Reading, error) {
	now, err := procfs.ParseCPU(files[0])
	if err != nil {
		return dst, err
	}
	last, began := b.last, b.started
	b.last, b.started = now, true
	dst = append(dst, newHostReading(reflexes.HostCPUCount, reflexes.Int(int64(countCPUs(files[0]))), at))
	// The kernel's idle counters can decrease slightly; no ratio is reported for such a read.
	if began && now.Total > last.Total && now.Busy >= last.Busy {
		ratio := min(1, float64(now.Busy-last.Busy)/float64(now.Total-last.Total))
		dst = append(dst, newHostReading(reflexes.HostCPUBusy, reflexes.Float(ratio), at))
	}
	return dst, nil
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

// NewLoad returns a sense that reports the host's load average and its number of processes.
func NewLoad(cfg HostConfig) (Sense, error) {
	if err := cfg.validate(5*time.Second, time.Second*29/2); err != nil {
		return nil, fmt.Errorf("set up the sense of load: %w", err)
	}
	return &procFilePoller{
		cfg: cfg, name: "load", paths: []string{"loadavg", "stat", "sys/kernel/pid_max", "sys/kernel/threads-max"}, size: 8 << 10,
		vars: []reflexes.VarID{reflexes.HostLoad, reflexes.HostPids},
		newParser: func() func(reflexes.Uptime, [][]byte, []reflexes.Reading) ([]reflexes.Reading, error) {
			return appendLoadAverageReadings
		},
	}, nil
}

func appendLoadAverageReadings(at reflexes.Uptime, files [][]byte, dst []reflexes.Reading) ([]reflexes.Reading, error) {
	load, err := procfs.ParseLoad(files[0])
	if err != nil {
		return dst, err
	}
	pids, err1 := procfs.Number(files[2])
	threads, err2 := procfs.Number(files[3])
	if err := errors.Join(err1, err2); err != nil {
		return dst, err
	}
	return append(dst,
		newHostReading(reflexes.HostLoad, reflexes.Float(load.One/float64(max(1, countCPUs(files[1])))), at),
		newHostReading(reflexes.HostPids, reflexes.Float(float64(load.Tasks)/float64(max(1, min(pids, threads)))), at)), nil
}

// NewFileHandleUsage returns a sense that reports how much of the host's limit of open files is used.
func NewFileHandleUsage(cfg HostConfig) (Sense, error) {
	if err := cfg.validate(5*time.Second, time.Second*29/2); err != nil {
		return nil, fmt.Errorf("set up the sense of limits: %w", err)
	}
	return &procFilePoller{
		cfg: cfg, name: "limits", paths: []string{"sys/fs/file-nr"}, size: 128,
		vars: []reflexes.VarID{reflexes.HostFiles},
		newParser: func() func(reflexes.Uptime, [][]byte, []reflexes.Reading) ([]reflexes.Reading, error) {
			return appendFileHandleUsage
		},
	}, nil
}

func appendFileHandleUsage(at reflexes.Uptime, files [][]byte, dst []reflexes.Reading) ([]reflexes.Reading, error) {
	used, limit, err := procfs.ParseFileNr(files[0])
	if err != nil {
		return dst, err
	}
	return append(dst, newHostReading(reflexes.HostFiles, reflexes.Float(float64(used)/float64(max(1, limit))), at)), nil
}
