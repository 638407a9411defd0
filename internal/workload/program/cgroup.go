//go:build linux

package program

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Cgroup is an open cgroup v2, in which processes can be started and killed.
//
// After a write to cgroup.kill, the cgroup must be recreated before it is used again. Otherwise, since Linux 6.14 (seen on
// 6.18), any process started in it with CLONE_INTO_CGROUP is killed at once. The reason is that the kernel compares the
// cgroup's kill counter with that of the forking process's cgroup.
type Cgroup struct {
	Path   string
	Dir    *os.File // the cgroup's open directory, for starting processes in the cgroup
	events *os.File
	kill   *os.File
	killed atomic.Bool // cgroup.kill has been written
}

// OpenCgroup opens an existing cgroup.
func OpenCgroup(path string) (*Cgroup, error) {
	g := &Cgroup{Path: path}
	var errs [3]error
	g.Dir, errs[0] = os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
	g.events, errs[1] = os.Open(filepath.Join(path, "cgroup.events"))
	g.kill, errs[2] = os.OpenFile(filepath.Join(path, "cgroup.kill"), os.O_WRONLY, 0)
	if err := errors.Join(errs[:]...); err != nil {
		g.Close()
		return nil, err
	}
	return g, nil
}

// MakeCgroup creates or recreates a cgroup. A cgroup that has processes is opened as it is.
func MakeCgroup(path string) (*Cgroup, error) {
	_ = unix.Rmdir(path)
	if err := os.MkdirAll(path, 0o755); err != nil {
		return nil, err
	}
	return OpenCgroup(path)
}

// WasKilled reports whether the cgroup was killed and has to be recreated before the next start.
func (c *Cgroup) WasKilled() bool { return c.killed.Load() }

// RecreateIfKilled returns c or, if c was killed, a recreated cgroup with the same limits. The cgroup must be empty.
func (c *Cgroup) RecreateIfKilled() (*Cgroup, error) {
	if !c.killed.Load() {
		return c, nil
	}

	limits := map[string][]byte{}
	for _, name := range []string{"memory.max", "memory.swap.max", "cpu.max"} {
		if b, err := os.ReadFile(filepath.Join(c.Path, name)); err == nil {
			limits[name] = b
		}
	}

	if err := unix.Rmdir(c.Path); err != nil {
		return c, fmt.Errorf("renew %s: %w", c.Path, err)
	}
	fresh, err := MakeCgroup(c.Path)
	if err != nil {
		return c, err
	}
	c.Close()
	for name, b := range limits {
		if err := os.WriteFile(filepath.Join(c.Path, name), b, 0); err != nil {
			return fresh, fmt.Errorf("renew %s: %w", c.Path, err)
		}
	}
	return fresh, nil
}

// Close closes the cgroup's files, without removing the cgroup. It may be called on nil.
func (c *Cgroup) Close() {
	if c == nil {
		return
	}
	for _, f := range []*os.File{c.Dir, c.events, c.kill} {
		if f != nil {
			f.Close()
		}
	}
}

// Remove removes the group if it is empty, and closes it. It may be called on
// nil.
func (c *Cgroup) Remove() {
	if c != nil {
		_ = unix.Rmdir(c.Path)
		c.Close()
	}
}

// Populated reports whether the cgroup has any process. It costs one read.
func (c *Cgroup) Populated() bool {
	// This is the first line of cgroup.events. Read exactly that many bytes, because ReadAt would make a second system call
	// to fill a larger buffer.
	const first = "populated 1"
	var buf [len(first)]byte
	n, _ := c.events.ReadAt(buf[:], 0)
	return string(buf[:n]) == first
}

// KillAll ends every process of the group, also those that are being forked.
func (c *Cgroup) KillAll() error {
	c.killed.Store(true)
	_, err := c.kill.WriteAt([]byte("1"), 0)
	return err
}

// Holds reports whether a process is in the group.
func (c *Cgroup) Holds(pid int) bool { return slices.Contains(c.Members(), pid) }
