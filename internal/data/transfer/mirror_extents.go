//go:build linux

package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sort"
	"unsafe"

	"golang.org/x/sys/unix"
)

// span is the bytes from start to just before end, of a file or of a disk.
type span struct{ start, end int64 }

// spans is a sorted list of spans that do not overlap.
type spans []span

// after returns the spans that end after off.
func (list spans) after(off int64) spans {
	return list[sort.Search(len(list), func(i int) bool { return list[i].end > off }):]
}

// union returns the bytes that are in list or in more. It sorts more, whose spans may overlap.
func (list spans) union(more []span) spans {
	if len(more) == 0 {
		return list
	}
	slices.SortFunc(more, func(a, b span) int { return cmp.Compare(a.start, b.start) })
	all := make(spans, 0, len(list)+len(more))
	for len(list)+len(more) > 0 {
		var next span
		if len(more) == 0 || len(list) > 0 && list[0].start <= more[0].start {
			next, list = list[0], list[1:]
		} else {
			next, more = more[0], more[1:]
		}
		if last := len(all) - 1; last >= 0 && next.start <= all[last].end {
			all[last].end = max(all[last].end, next.end)
		} else {
			all = append(all, next)
		}
	}
	return all
}

// blockSet selects blocks of one chunk.
type blockSet [chunkBlocks]bool

// blocksOf returns the blocks of a chunk that have a byte in one of the spans.
func (list spans) blocksOf(chunk int64) (set blockSet) {
	first := chunk * chunkSize
	for _, s := range list.after(first) {
		if s.start >= first+chunkSize {
			break
		}
		for i := max(s.start-first, 0) / blockSize; i*blockSize < min(s.end-first, chunkSize); i++ {
			set[i] = true
		}
	}
	return set
}

// extent is a span of a file whose content is on the disk, shift bytes further on.
type extent struct {
	span
	shift int64
}

// extents is a list that is sorted by the position in the file.
type extents []extent

// intersect returns the parts before size that both lists have at the same place of the disk.
func (list extents) intersect(other extents, size int64) (both extents) {
	for len(list) > 0 && len(other) > 0 {
		a, b := list[0], other[0]
		if s := (span{max(a.start, b.start), min(a.end, b.end, size)}); s.start < s.end && a.shift == b.shift {
			both = append(both, extent{s, a.shift})
		}
		if a.end < b.end {
			list = list[1:]
		} else {
			other = other[1:]
		}
	}
	return both
}

// without returns the parts that lie outside the given spans of the disk.
func (list extents) without(disk spans) (rest extents) {
	for _, e := range list {
		for _, cut := range disk.after(e.start + e.shift) {
			if cut.start >= e.end+e.shift {
				break
			}
			if end := cut.start - e.shift; end > e.start {
				rest = append(rest, extent{span{e.start, end}, e.shift})
			}
			e.start = cut.end - e.shift
		}
		if e.start < e.end {
			rest = append(rest, e)
		}
	}
	return rest
}

// gaps returns the spans of the file that are in no extent. The last one is endless.
func (list extents) gaps() (gaps spans) {
	var at int64
	for _, e := range list {
		if e.start > at {
			gaps = append(gaps, span{at, e.start})
		}
		at = e.end
	}
	return append(gaps, span{at, math.MaxInt64})
}

// extentMap says where the content of a file is.
type extentMap struct {
	written extents
	used    spans // all but the holes; this includes space that is only reserved, or has no place on the disk yet
}

// maxExtents bounds the extents of one file, and those that a round keeps of all files.
const maxExtents = 1 << 19

// From linux/fiemap.h.
const (
	ioctlFiemap     = 0xc020660b
	fiemapSync      = 0x1
	extentLast      = 0x1
	extentUnknown   = 0x2
	extentDelayed   = 0x4
	extentUnwritten = 0x800
)

type fiemapHeader struct {
	start, length           uint64
	flags, mapped, count, _ uint32
}

type fiemapRequest struct {
	fiemapHeader
	extents [256]struct {
		logical, physical, length int64
		_                         [2]uint64
		flags                     uint32
		_                         [3]uint32
	}
}

// readExtentMap returns the extent map of a file. It fails for a kind of extent whose content may not be in its sectors.
func readExtentMap(f *os.File) (m extentMap, err error) {
	req := new(fiemapRequest)
	for at := int64(0); len(m.used) < maxExtents; {
		req.start, req.length, req.count = uint64(at), math.MaxInt64, uint32(len(req.extents))
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlFiemap, uintptr(unsafe.Pointer(req))); errno != 0 {
			return m, fmt.Errorf("read the extent map: %w", errno)
		}
		for _, e := range req.extents[:req.mapped] {
			s := span{max(e.logical, at), e.logical + e.length} // a writer may have merged it with the extent before
			if s.start >= s.end {
				return m, errors.New("read the extent map: its extents are out of order")
			}
			switch e.flags &^ extentLast {
			case 0:
				m.written = append(m.written, extent{s, e.physical - e.logical})
			case extentUnwritten, extentDelayed | extentUnknown:
			default:
				return m, fmt.Errorf("read the extent map: an extent has the flags %#x", e.flags)
			}
			m.used, at = append(m.used, s), s.end
		}
		if req.mapped < req.count {
			return m, nil
		}
	}
	return m, errors.New("read the extent map: too many extents")
}
