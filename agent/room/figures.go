package room

import (
	"fmt"
	"math"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/durable"
)

// figures are the statistics of a file system.
type figures struct {
	free, size       int64 // bytes, as users other than root see them
	filesFree, files int64 // inodes; 0 files: it has no limit
	readOnly         bool
}

func statfs(dir string) (figures, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return figures{size: math.MaxInt64, free: math.MaxInt64}, fmt.Errorf("statfs %s: %w", dir, err)
	}
	bytes := func(blocks uint64) int64 { return int64(min(blocks, math.MaxInt64/uint64(st.Bsize))) * st.Bsize }
	count := func(n uint64) int64 { return int64(min(n, math.MaxInt64)) }
	return figures{
		free: bytes(st.Bavail), size: bytes(st.Blocks), filesFree: count(st.Ffree), files: count(st.Files),
		readOnly: st.Flags&unix.ST_RDONLY != 0,
	}, nil
}

// A disk is full with less than fullBelow free, or a 64th of a small disk. It stays full until
// twice as much is free. The same applies to inodes.
const (
	fullBelow  = 4 << 20
	filesBelow = 64
	smallPart  = 64
)

// short returns why the file system cannot take writes, empty if it can. was reports whether it
// was short before.
func (f figures) short(was bool) string {
	margin := int64(1)
	if was {
		margin = 2
	}
	switch {
	case f.readOnly:
		return durable.ReadOnly
	case f.free < margin*min(fullBelow, f.size/smallPart):
		return durable.Full
	case f.files > 0 && f.filesFree < margin*min(filesBelow, f.files/smallPart):
		return durable.NoInodes
	}
	return ""
}

// A disk is low with less than lowBelow free, or a fifth of a small disk. A database needs room to work.
const (
	lowBelow = 1 << 30
	lowPart  = 5
)

// lacks returns how many bytes have to be freed until the disk is not low.
func (f figures) lacks() int64 { return min(lowBelow, f.size/lowPart) - f.free }

// Full reports whether the file system of a directory has too little room for writes.
func Full(dir string) bool {
	f, err := statfs(dir)
	return err == nil && !f.readOnly && f.short(true) != ""
}
