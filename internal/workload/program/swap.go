//go:build linux

package program

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// LimitMemoryV1 limits the memory of a v1 cgroup. It also denies swap, by setting the combined limit for memory and swap to
// the same value.
func LimitMemoryV1(dir string, limit int64) error {
	// Lift the combined limit for memory and swap first, because the kernel refuses a memory limit above it.
	if err := writeControlFile(dir, "memory.memsw.limit_in_bytes", -1); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := writeControlFile(dir, "memory.limit_in_bytes", limit); err != nil {
		return err
	}
	return DenySwapV1(dir, limit)
}

// DenySwapV1 keeps a group of cgroup version 1 that has a memory limit out of
// swap. Where the kernel does not account swap (swapaccount=0), it sets the
// group's swappiness to 0.
func DenySwapV1(dir string, limit int64) error {
	err := writeControlFile(dir, "memory.memsw.limit_in_bytes", limit)
	if errors.Is(err, fs.ErrNotExist) {
		err = writeControlFile(dir, "memory.swappiness", 0)
	}
	return err
}

// DenySwap keeps a group of cgroup version 2 out of swap. A kernel without swap has
// no such limit.
func DenySwap(dir string) error {
	if err := writeControlFile(dir, "memory.swap.max", 0); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// MemoryGroupV1 returns the path of a process's group in the memory hierarchy of
// cgroup version 1, empty if there is none.
func MemoryGroupV1(pid int) string {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	if err != nil {
		return ""
	}
	return procfs.ParseCgroupPaths(string(b)).V1("memory")
}

// writeControlFile writes a number to a cgroup's control file. It fails with fs.ErrNotExist if the kernel has no such file.
func writeControlFile(dir, file string, value int64) error {
	f, err := os.OpenFile(filepath.Join(dir, file), os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(strconv.FormatInt(value, 10))
	return errors.Join(err, f.Close())
}
