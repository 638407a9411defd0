package resident

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// UnmapProgram drops the pages of this process's executable from its resident memory. Call it once after startup, because
// package initialisation touches most of the file. Pages that are needed again come from the page cache, and the kernel can
// reclaim the others first. Errors are ignored.
func UnmapProgram() {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return
	}
	smaps, _ := os.ReadFile("/proc/self/smaps")
	for _, m := range unmodifiedFileMappings(string(smaps), program) {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, uintptr(m.from), uintptr(m.to-m.from), unix.MADV_DONTNEED)
	}
}

type mapping struct{ from, to uint64 }

// unmodifiedFileMappings returns the read-only mappings of a file that no linker or debugger has written to. It ignores
// other files, because they can be unmapped at any time and their addresses reused.
func unmodifiedFileMappings(smaps, file string) (clean []mapping) {
	var m mapping // the mapping that the next lines describe; zero if writable or of another file
	for line := range strings.Lines(smaps) {
		f := strings.Fields(line)
		switch {
		case len(f) >= 5 && strings.Contains(f[0], "-"):
			if m = (mapping{}); strings.HasSuffix(line, " "+file+"\n") && !strings.Contains(f[1], "w") {
				m = parseRange(f[0])
			}
		case len(f) == 3 && f[0] == "Anonymous:" && f[1] == "0" && m.from < m.to:
			clean = append(clean, m)
		}
	}
	return clean
}

func parseRange(s string) mapping {
	a, b, _ := strings.Cut(s, "-")
	from, err1 := strconv.ParseUint(a, 16, 64)
	to, err2 := strconv.ParseUint(b, 16, 64)
	if err1 != nil || err2 != nil {
		return mapping{}
	}
	return mapping{from, to}
}
