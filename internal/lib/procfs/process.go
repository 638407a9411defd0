package procfs

import (
	"bytes"
	"fmt"
	"slices"
	"time"
)

// Tick is the unit of the times in /proc. It is the same on every Linux system.
const Tick = 10 * time.Millisecond

// Process holds fields of /proc/PID/stat.
type Process struct {
	State    byte
	Parent   int
	Session  int
	CPU      time.Duration // user and system time of the process itself
	Reaped   time.Duration // user and system time of the children that the process has waited for
	Threads  int
	Start    uint64 // start time of the process, in ticks since boot
	Resident uint64 // resident memory, in pages
}

// Running reports whether the process is neither dead nor a zombie.
func (p Process) Running() bool { return p.State != 'Z' && p.State != 'X' }

// ParseProcess parses /proc/PID/stat. The program's name in that file may contain any character, so the fields are
// counted from the last closing parenthesis.
func ParseProcess(b []byte) (Process, error) {
	i := bytes.LastIndexByte(b, ')')
	if i < 0 {
		return Process{}, fmt.Errorf("parse stat of process %.40q: no name", b)
	}

	line, _ := cutLine(b[i+1:])
	var p Process
	var ticks [4]uint64 // user and system time of the process, then of its children
	rest := line
	for field := 3; field <= 24; field++ {
		var word []byte
		word, rest = cutWord(rest)
		if len(word) == 0 {
			return Process{}, fmt.Errorf("parse stat of process: %d fields", field-1)
		}

		dst := (*uint64)(nil)
		var small uint64
		switch field {
		case 3:
			p.State = word[0]
			continue
		case 4, 6, 20:
			dst = &small
		case 14, 15, 16, 17:
			dst = &ticks[field-14]
		case 22:
			dst = &p.Start
		case 24:
			dst = &p.Resident
		default:
			continue
		}

		n, err := parseUint(word)
		if err != nil {
			return Process{}, fmt.Errorf("parse stat of process, field %d, %.40q: %w", field, word, err)
		}
		*dst = n
		if small > 1<<31 {
			return Process{}, fmt.Errorf("parse stat of process, field %d, %.40q: %w", field, word, errNumber)
		}
		switch field {
		case 4:
			p.Parent = int(small)
		case 6:
			p.Session = int(small)
		case 20:
			p.Threads = int(small)
		}
	}

	if slices.Max(ticks[:]) > 1<<48 {
		return Process{}, fmt.Errorf("parse stat of process: %w", errNumber)
	}
	p.CPU, p.Reaped = time.Duration(ticks[0]+ticks[1])*Tick, time.Duration(ticks[2]+ticks[3])*Tick
	return p, nil
}
