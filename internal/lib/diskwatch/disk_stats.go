package diskwatch

import (
	"fmt"
	"math"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// diskStats are the free space and inodes of a file system.
type diskStats struct {
	free, size       int64 // bytes, as users other than root see them
	filesFree, files int64 // free and total inodes; files is 0 if the file system has no inode limit
	readOnly         bool
}

func statfs(dir string) (diskStats, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return diskStats{size: math.MaxInt64, free: math.MaxInt64}, fmt.Errorf("statfs %s: %w", dir, err)
	}
	bytes := func(blocks uint64) int64 { return int64(min(blocks, math.MaxInt64/uint64(st.Bsize))) * st.Bsize }
	count := func(n uint64) int64 { return int64(min(n, math.MaxInt64)) }
	return diskStats{
		free: bytes(st.Bavail), size: bytes(st.Blocks), filesFree: count(st.Ffree), files: count(st.Files),
		readOnly: st.Flags&unix.ST_RDONLY != 0,
	}, nil
}

// A disk counts as full when less than 4 MiB or fewer than 64 inodes are free. On a tiny file system, each threshold is
// capped at 1/64 of the total. The disk stays full until twice the threshold is free.
const (
	fullBelow  = 4 << 20
	filesBelow = 64
	smallPart  = 64
)

// whyUnwritable returns why the file system cannot take writes, or "" if it can. wasUnwritable doubles the thresholds, so
// that the result does not flap.
func (s diskStats) whyUnwritable(wasUnwritable bool) string {
	margin := int64(1)
	if wasUnwritable {
		margin = 2
	}
	switch {
	case s.readOnly:
		return durable.ReadOnly
	case s.free < margin*min(fullBelow, s.size/smallPart):
		return durable.Full
	case s.files > 0 && s.filesFree < margin*min(filesBelow, s.files/smallPart):
		return durable.NoInodes
	}
	return ""
}

// A disk is low on space if its free space is below lowBelow bytes or a fifth of its size, whichever is less. The margin is
// large because databases need free space to work.
const (
	lowBelow = 1 << 30
	lowPart  = 5
)

// bytesToFree returns how many bytes must be freed until the disk is no longer low on space. It is not positive if there is
// enough.
func (s diskStats) bytesToFree() int64 { return min(lowBelow, s.size/lowPart) - s.free }

// IsDiskFull reports whether the file system of a directory has too little free space, or too few inodes, for writes.
func IsDiskFull(dir string) bool {
	f, err := statfs(dir)
	return err == nil && !f.readOnly && f.whyUnwritable(true) != ""
}
