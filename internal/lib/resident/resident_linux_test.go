package resident

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const sample = `00400000-019c5000 r-xp 00000000 fe:00 12   /opt/my bin/ganglion (deleted)
Rss:               17236 kB
Anonymous:             0 kB
019c5000-0301c000 r--p 015c5000 fe:00 12   /opt/my bin/ganglion (deleted)
Anonymous:             4 kB
0301c000-03177000 rw-p 02c1c000 fe:00 12   /opt/my bin/ganglion (deleted)
Anonymous:             0 kB
7f0000000000-7f0000100000 r--s 00000000 fe:00 13   /var/lib/ganglion/raft/raft.db
Anonymous:             0 kB
7f0000100000-7f0000200000 ---p 00000000 00:00 0
Anonymous:             0 kB
`

func TestOnlyUnwrittenPagesOfTheProgramAreUnmapped(t *testing.T) {
	got := unmodifiedFileMappings(sample, "/opt/my bin/ganglion (deleted)")
	if want := []mapping{{0x400000, 0x19c5000}}; !slices.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}

func FuzzCleanMappings(f *testing.F) {
	f.Add(sample, "/opt/my bin/ganglion (deleted)")
	f.Fuzz(func(t *testing.T, smaps, file string) {
		for _, m := range unmodifiedFileMappings(smaps, file) {
			if m.from >= m.to || !strings.Contains(smaps, file) {
				t.Errorf("mapping %x", m)
			}
		}
	})
}

// ballast is a constant, so it lies in a read-only part of the executable.
const ballast = row + row + row + row + row + row + row + row + row + row + row + row + row + row + row + row

const (
	row  = kb64 + kb64 + kb64 + kb64
	kb64 = kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4 + kb4
	kb4  = b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256 + b256
	b256 = b32 + b32 + b32 + b32 + b32 + b32 + b32 + b32
	b32  = "................................"
)

func TestUnmapProgramReleasesPagesThatStayReadable(t *testing.T) {
	dots := strings.Count(ballast, ".")
	before := mappedKB(t)
	UnmapProgram()
	if after := mappedKB(t); before-after < len(ballast)/1024/4 {
		t.Errorf("%d kB were mapped, and %d are now", before, after)
	}
	if again := strings.Count(ballast, "."); again != dots {
		t.Errorf("read %d bytes back, want %d", again, dots)
	}
}

// mappedKB returns the resident memory of this process that files back.
func mappedKB(t *testing.T) (kb int) {
	raw, err := os.ReadFile("/proc/self/smaps_rollup")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(raw)) {
		f := strings.Fields(line)
		n, _ := strconv.Atoi(f[1])
		kb += n * map[string]int{"Rss:": 1, "Anonymous:": -1}[f[0]]
	}
	return kb
}
