//go:build linux

package transfer

import (
	"bytes"
	"errors"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// processCost is the cost of inspecting one process in /proc, expressed as a number of tree entries to visit.
const processCost = 20

var errOpenFilesUnknown = errors.New("the files in use are not known")

// eachInodeInUse calls f with the inode number of each file that the given processes have open or mapped as shared, on any
// file system. It gives up with an error if the work exceeds the budget. Each descriptor costs 1, about as much as scanning
// one file, and each process costs processCost.
func eachInodeInUse(pids []int, budget int, f func(ino uint64)) error {
	if budget -= len(pids) * processCost; pids == nil || budget < 0 {
		return errOpenFilesUnknown
	}
	for _, pid := range pids {
		dir, maps, err := liveThreadDirAndMaps(pid)
		if err != nil {
			return err
		}
		if dir == "" {
			continue
		}
		if err := eachSharedMapping(maps, f); err != nil {
			return err
		}
		if err := eachOpenFile(dir+"/fd", &budget, f); err != nil {
			return err
		}
	}
	return nil
}

// liveThreadDirAndMaps returns the /proc directory and the memory maps of a running thread of a process, whose main thread may have
// exited. It returns no directory for a process that has exited, and so has closed its files.
func liveThreadDirAndMaps(pid int) (dir string, maps []byte, err error) {
	tasks := "/proc/" + strconv.Itoa(pid) + "/task/"
	dir = tasks + strconv.Itoa(pid)
	if maps, err = os.ReadFile(dir + "/maps"); len(maps) > 0 {
		return dir, maps, err
	}
	threads, _ := os.ReadDir(tasks)
	for _, thread := range threads {
		if maps, err = os.ReadFile(tasks + thread.Name() + "/maps"); len(maps) > 0 {
			return tasks + thread.Name(), maps, err
		}
	}
	if st, err := program.ReadStat(pid); err == nil && st.State == 'Z' && len(threads) == 1 || errors.Is(unix.Kill(pid, 0), unix.ESRCH) {
		return "", nil, nil
	}
	return "", nil, errOpenFilesUnknown
}

// eachSharedMapping calls f with the inode of each shared mapping in the content of /proc/PID/maps. Read-only mappings count
// too, because the process may have written to one before calling mprotect.
func eachSharedMapping(maps []byte, f func(ino uint64)) error {
	for line := range bytes.Lines(maps) {
		fields := bytes.Fields(line) // range, rights, offset, device, inode
		if len(fields) < 5 {
			return errOpenFilesUnknown
		}
		if bytes.HasSuffix(fields[1], []byte("s")) {
			ino, err := strconv.ParseUint(string(fields[4]), 10, 64)
			if err != nil {
				return err
			}
			f(ino)
		}
	}
	return nil
}

func eachOpenFile(fds string, budget *int, f func(ino uint64)) error {
	dir, err := os.Open(fds)
	if err != nil {
		return err
	}
	defer dir.Close()
	return eachNameInDir(dir, func(name string) error {
		if *budget--; *budget < 0 {
			return errOpenFilesUnknown
		}
		var st unix.Statx_t // statx with DONT_SYNC does not wait for a network file server
		err := unix.Statx(int(dir.Fd()), name, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE|unix.STATX_INO, &st)
		if err == nil && st.Mode&unix.S_IFMT == unix.S_IFREG {
			f(st.Ino)
		}
		if errors.Is(err, unix.ENOENT) { // the descriptor was closed meanwhile
			return nil
		}
		return err
	})
}
