package diskwatch

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// probeFile is the name of a file of one block, which probeDisk reads.
const (
	probeFile = "touched"
	blockSize = 4 << 10
)

func createProbeFile(dir string) error {
	path := filepath.Join(dir, probeFile)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.Replace(path, make([]byte, blockSize), 0o600)
}

// probeDisk detects a broken disk without writing to it. A write of zero bytes blocks on a frozen file system, and fails on
// one that the kernel has made read-only. A direct read waits for the device.
func probeDisk(dir string) error {
	fd, err := unix.Open(filepath.Join(dir, probeFile), unix.O_RDWR|unix.O_CLOEXEC|unix.O_NOATIME, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if _, err := unix.Write(fd, nil); err != nil {
		return err
	}

	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_DIRECT|unix.O_NOATIME); err != nil {
		return nil //nolint:nilerr // a file system in memory has no device
	}
	block, err := unix.Mmap(-1, 0, blockSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE) // a direct read needs aligned memory
	if err != nil {
		return err
	}
	_, err = unix.Pread(fd, block, 0)
	return errors.Join(err, unix.Munmap(block))
}
