//go:build linux

package container

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// addUlimits adds the system calls that set the limits of run.ulimits. If this process may not raise a hard limit as far
// as requested, that limit keeps its current value.
func addUlimits(s *spawn.Script, ulimits map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(ulimits)) {
		u, err := syntax.ParseUlimit(name, ulimits[name])
		var current unix.Rlimit
		if err == nil {
			err = unix.Getrlimit(u.Resource, &current)
		}
		if err != nil {
			return fmt.Errorf("set the limit %s (run.ulimits): %w", name, err)
		}

		if u.Resource == unix.RLIMIT_NOFILE {
			u.Hard = min(u.Hard, maxOpenFiles())
		}
		set := func(hard uint64) {
			s.Add("set the limit "+name+" (run.ulimits)", unix.SYS_PRLIMIT64, 0, u.Resource, &unix.Rlimit{Cur: min(u.Soft, hard), Max: hard}, 0)
		}
		if set(min(u.Hard, current.Max)); u.Hard > current.Max {
			set(u.Hard)
			s.Tolerate(unix.EPERM)
		}
	}
	return nil
}

// maxOpenFiles returns the highest RLIMIT_NOFILE that the kernel allows.
func maxOpenFiles() uint64 {
	text, _ := os.ReadFile("/proc/sys/fs/nr_open")
	if n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil {
		return n
	}
	return 1 << 20 // the kernel's default for fs.nr_open
}
