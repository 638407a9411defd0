package procfs

import (
	"bytes"
	"errors"
	"fmt"
	"time"
)

// Pressure holds the totals of a pressure stall information (PSI) file. Some is the total time in which at least one
// task waited for the resource, and Full the total time in which all tasks did.
type Pressure struct {
	Some, Full time.Duration
	HasFull    bool // the file has a "full" line; old kernels have none for the CPU
}

// ParsePressure reads /proc/pressure/* or a cgroup's *.pressure.
func ParsePressure(b []byte) (Pressure, error) {
	var p Pressure
	some := false
	for len(b) > 0 {
		var line []byte
		line, b = cutLine(b)
		kind, _ := cutWord(line)
		i := bytes.LastIndex(line, []byte(" total="))
		if i < 0 {
			continue
		}
		us, err := parseUint(line[i+len(" total="):])
		if err != nil || us > 1<<63/1000 {
			return Pressure{}, fmt.Errorf("parse pressure %.80q: %w", line, errNumber)
		}
		switch string(kind) {
		case "some":
			p.Some, some = time.Duration(us)*time.Microsecond, true
		case "full":
			p.Full, p.HasFull = time.Duration(us)*time.Microsecond, true
		}
	}
	if !some {
		return Pressure{}, errors.New("parse pressure: it says no total of some")
	}
	return p, nil
}

// Meminfo is the host's memory, in bytes.
type Meminfo struct {
	Total, Available    uint64
	SwapTotal, SwapFree uint64
}

// ParseMeminfo reads /proc/meminfo.
func ParseMeminfo(b []byte) (Meminfo, error) {
	var m Meminfo
	var ok [2]bool
	m.Total, ok[0] = kilobyteField(b, "MemTotal")
	m.Available, ok[1] = kilobyteField(b, "MemAvailable")
	if !ok[0] || !ok[1] || m.Total == 0 {
		return Meminfo{}, errors.New("parse meminfo: no MemTotal or MemAvailable")
	}
	m.SwapTotal, _ = kilobyteField(b, "SwapTotal")
	m.SwapFree, _ = kilobyteField(b, "SwapFree")
	m.Available = min(m.Available, m.Total)
	m.SwapFree = min(m.SwapFree, m.SwapTotal)
	return m, nil
}

func kilobyteField(b []byte, key string) (uint64, bool) {
	n, ok := Field(b, key)
	if !ok || n > 1<<54 {
		return 0, false
	}
	return n << 10, true
}

// CPU holds the cumulative time of the host's processors, in ticks of 10 ms, summed over all processors. IOWait counts
// as idle.
type CPU struct {
	Busy, IOWait, Steal, Total uint64
}

// ParseCPU parses the first line of /proc/stat. The input may be cut off after that line.
func ParseCPU(b []byte) (CPU, error) {
	line, _ := cutLine(b)
	word, rest := cutWord(line)
	if string(word) != "cpu" {
		return CPU{}, errors.New("parse stat: it does not begin with cpu")
	}

	// The fields are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is already included in user.
	var f [8]uint64
	n := 0
	for ; n < len(f); n++ {
		word, rest = cutWord(rest)
		if len(word) == 0 {
			break
		}
		v, err := parseUint(word)
		if err != nil || v > 1<<56 {
			return CPU{}, fmt.Errorf("parse stat %.80q: %w", line, errNumber)
		}
		f[n] = v
	}
	if n < 5 {
		return CPU{}, fmt.Errorf("parse stat: %d fields of cpu", n)
	}

	var c CPU
	for _, v := range f {
		c.Total += v
	}
	c.IOWait, c.Steal = f[4], f[7]
	c.Busy = c.Total - f[3] - f[4]
	return c, nil
}

// Load holds /proc/loadavg: the number of running or waiting tasks, averaged over 1, 5 and 15 minutes.
type Load struct {
	One, Five, Fifteen float64
	Running, Tasks     uint64 // current number of runnable tasks, and of all tasks
}

// ParseLoad reads /proc/loadavg.
func ParseLoad(b []byte) (Load, error) {
	line, _ := cutLine(b)
	var l Load
	var word []byte
	rest := line
	for _, to := range []*float64{&l.One, &l.Five, &l.Fifteen} {
		var err error
		word, rest = cutWord(rest)
		if *to, err = parseDecimal(word); err != nil {
			return Load{}, fmt.Errorf("parse loadavg %.80q: %w", line, err)
		}
	}

	word, _ = cutWord(rest)
	i := bytes.IndexByte(word, '/')
	if i < 0 {
		return Load{}, fmt.Errorf("parse loadavg %.80q: no tasks", line)
	}
	var err1, err2 error
	l.Running, err1 = parseUint(word[:i])
	l.Tasks, err2 = parseUint(word[i+1:])
	if err := errors.Join(err1, err2); err != nil {
		return Load{}, fmt.Errorf("parse loadavg %.80q: %w", line, err)
	}
	return l, nil
}

// ParseFileNr parses /proc/sys/fs/file-nr, and returns the number of open files on the host and their limit.
func ParseFileNr(b []byte) (used, limit uint64, err error) {
	line, _ := cutLine(b)
	var f [3]uint64 // allocated, free (always 0 on current kernels), limit
	rest := line
	for i := range f {
		var word []byte
		word, rest = cutWord(rest)
		if f[i], err = parseUint(word); err != nil {
			return 0, 0, fmt.Errorf("parse file-nr %.80q: %w", line, err)
		}
	}
	return f[0] - min(f[0], f[1]), f[2], nil
}
