//go:build linux

package container

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Both the agent and the container may write to the container's hosts file, without locking. To make that safe, the agent
// tags its lines with lineMark and touches no others. It either appends a line, or overwrites one in place with the same
// length. So the container's additions are never lost, and concurrent readers always see the unchanged entries.
const (
	lineMark = " # ganglion\n"
	lineUnit = 48 // lines are padded to a multiple of this, so that a new entry usually fits an old line

	// maxForeignBytes limits how much a container may add to its hosts file. The agent refuses to read a file that has grown
	// by more.
	maxForeignBytes = 16 << 20
)

// lineEdit replaces the line at an offset. Its text is as long as that line.
type lineEdit struct {
	offset int
	text   string
}

func paddedHostsLineSize(entry string) int {
	return (len(entry) + len(lineMark) + lineUnit - 1) / lineUnit * lineUnit
}

func formatManagedHostsLine(entry string, size int) string {
	return entry + strings.Repeat(" ", size-len(entry)-len(lineMark)) + lineMark
}

// planHostsFileEdits works out how to update the agent's lines in a hosts file so that they hold exactly the given entries.
// It returns the in-place edits and the text to append. Entries that share a name keep their order, because a resolver may
// take the first.
func planHostsFileEdits(file []byte, entries []string) (edits []lineEdit, tail string) {
	lines := findManagedHostsLines(file, entries)
	var added strings.Builder
	last := map[string]int{} // for each host name, the offset at which the last line with that name ends
	for _, entry := range entries {
		names, size, minOffset := strings.Fields(entry)[1:], paddedHostsLineSize(entry), 0
		for _, name := range names {
			minOffset = max(minOffset, last[name])
		}
		offset, ok := lines.wanted[entry]
		if ok && offset >= minOffset {
			delete(lines.wanted, entry)
		} else if offset, ok = lines.takeLineToOverwrite(size, minOffset); ok {
			edits = append(edits, lineEdit{offset, formatManagedHostsLine(entry, size)})
		} else {
			offset = len(file) + added.Len()
			added.WriteString(formatManagedHostsLine(entry, size))
		}
		for _, name := range names {
			last[name] = offset + size
		}
	}

	for entry, offset := range lines.wanted { // blank the lines that were out of order, and were written again further down
		lines.stale[offset] = paddedHostsLineSize(entry)
	}
	for offset, size := range lines.stale {
		edits = append(edits, lineEdit{offset, formatManagedHostsLine("", size)})
	}

	if added.Len() > 0 && len(file) > 0 && file[len(file)-1] != '\n' {
		return edits, "\n" + added.String()
	}
	return edits, added.String()
}

// managedHostsLines holds the offsets of the agent's own lines in a hosts file.
type managedHostsLines struct {
	wanted map[string]int // offsets of the lines that are to stay, by entry
	free   map[int][]int  // offsets of the lines that may be overwritten, by size
	stale  map[int]int    // size, by offset, of each obsolete line that must be blanked unless it is reused
}

func findManagedHostsLines(file []byte, entries []string) managedHostsLines {
	m := managedHostsLines{map[string]int{}, map[int][]int{}, map[int]int{}}
	missing := make(map[string]bool, len(entries))
	for _, entry := range entries {
		missing[entry] = true
	}
	end := 0
	for line := range bytes.Lines(file) {
		offset := end
		end += len(line)
		text, ok := bytes.CutSuffix(line, []byte(lineMark))
		if !ok {
			continue
		}
		entry := string(bytes.TrimRight(text, " "))
		if missing[entry] && len(line) == paddedHostsLineSize(entry) {
			m.wanted[entry], missing[entry] = offset, false
			continue
		}
		if m.free[len(line)] = append(m.free[len(line)], offset); entry != "" {
			m.stale[offset] = len(line)
		}
	}
	return m
}

// takeLineToOverwrite finds a blank or obsolete line that a new entry can overwrite, and returns its offset. The line must have
// the given size and must not begin before minOffset. Only the first and the last line of that size are tried.
func (m managedHostsLines) takeLineToOverwrite(size, minOffset int) (offset int, ok bool) {
	switch free := m.free[size]; {
	case len(free) > 0 && free[0] >= minOffset:
		offset, m.free[size] = free[0], free[1:]
	case len(free) > 0 && free[len(free)-1] >= minOffset:
		offset, m.free[size] = free[len(free)-1], free[:len(free)-1]
	default:
		return 0, false
	}
	delete(m.stale, offset)
	return offset, true
}

// updateManagedHostsLines rewrites the agent's lines in an existing hosts file so that they hold exactly the given entries.
// It writes nothing if they already do.
//
// The file is a mount point in the copy, so the copy cannot replace it. The copy can take a file lease (F_SETLEASE) on it,
// so the file is opened with O_NONBLOCK to keep the agent from blocking.
func updateManagedHostsLines(path string, entries []string) error {
	open := func(how int) (*os.File, error) { return os.OpenFile(path, how|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0) }
	in, err := open(os.O_RDONLY)
	if err != nil {
		return err
	}
	defer in.Close()

	limit := int64(maxForeignBytes)
	for _, entry := range entries {
		limit += int64(paddedHostsLineSize(entry))
	}
	if info, err := in.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > limit {
		return errors.Join(err, fmt.Errorf("%s is not a regular file of at most %d bytes; restart the copy", path, limit))
	}
	file, err := io.ReadAll(io.LimitReader(in, limit))
	if err != nil {
		return err
	}

	edits, tail := planHostsFileEdits(file, entries)
	if len(edits) == 0 && tail == "" {
		return nil
	}

	out, err := open(os.O_WRONLY)
	if err != nil {
		return err
	}
	for _, e := range edits {
		if _, err := out.WriteAt([]byte(e.text), int64(e.offset)); err != nil {
			return errors.Join(err, out.Close())
		}
	}
	if _, err = unix.FcntlInt(out.Fd(), unix.F_SETFL, unix.O_APPEND); err == nil && tail != "" {
		_, err = out.WriteString(tail)
	}
	return errors.Join(err, out.Close())
}

// hostsEntries returns the entries of a hosts file, without comments and repetitions.
func hostsEntries(file []byte) (entries []string) {
	seen := map[string]bool{}
	for line := range strings.Lines(string(file)) {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if entry := strings.Join(fields, " "); len(fields) > 1 && !seen[entry] {
			entries, seen[entry] = append(entries, entry), true
		}
	}
	return entries
}
