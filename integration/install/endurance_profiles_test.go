//go:build linux

package install

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/pprof/profile"

	"github.com/ganglion-mesh/ganglion/internal/troubles/debuginfo"
)

// streamBlockAllocator is the function of NATS that allocates the buffers for a stream's blocks.
const streamBlockAllocator = "github.com/nats-io/nats-server/v2/server.getMsgBlockBuf"

// goroutineCounts holds the number of goroutines by the function with which they started.
type goroutineCounts map[string]int

// countGoroutines reads the goroutines.txt of a bug report. After a heading, it has one paragraph for each stack:
// a line that begins with the number of goroutines, and one line for each frame, the outermost last.
func countGoroutines(stacks string) (goroutineCounts, error) {
	_, stacks, _ = strings.Cut(strings.TrimSpace(stacks), "\n")
	counts := goroutineCounts{}
	for paragraph := range strings.SplitSeq(stacks, "\n\n") {
		var n int
		if _, err := fmt.Sscan(paragraph, &n); err != nil {
			return nil, fmt.Errorf("no count in %q: %w", paragraph, err)
		}
		function := "unknown" // a goroutine that runs only the runtime's code has no frames
		for line := range strings.Lines(paragraph) {
			if frame := strings.Fields(line); strings.HasPrefix(line, "#\t") && len(frame) > 2 {
				function, _, _ = strings.Cut(frame[2], "+0x")
			}
		}
		counts[function] += n
	}
	return counts, nil
}

// bytesAllocatedBy returns how many of the live bytes in a heap profile were allocated within a function.
func bytesAllocatedBy(heap []byte, function string) (int, error) {
	parsed, err := profile.ParseData(heap)
	if err != nil {
		return 0, err
	}
	live := slices.IndexFunc(parsed.SampleType, func(t *profile.ValueType) bool { return t.Type == "inuse_space" })
	if live < 0 {
		return 0, errors.New("it has no inuse_space")
	}
	inFunction := func(l *profile.Location) bool {
		return slices.ContainsFunc(l.Line, func(line profile.Line) bool { return line.Function.Name == function })
	}
	total := 0
	for _, sample := range parsed.Sample {
		if slices.ContainsFunc(sample.Location, inFunction) {
			total += int(sample.Value[live])
		}
	}
	return total, nil
}

const thisPackage = "github.com/ganglion-mesh/ganglion/integration/install"

func TestGoroutinesAreCountedByTheirFirstFunction(t *testing.T) {
	started := make(chan struct{})
	for range 3 {
		go func() {
			started <- struct{}{}
			<-t.Context().Done()
		}()
		<-started
	}
	stacks, err := debuginfo.Goroutines()
	if err != nil {
		t.Fatal(err)
	}
	counts, err := countGoroutines(string(stacks))
	if n := counts[thisPackage+"."+t.Name()+".func1"]; err != nil || n != 3 {
		t.Errorf("counted %d of 3 goroutines (%v) in:\n%s", n, err, stacks)
	}
}

//go:noinline
func allocateBlock() []byte { return make([]byte, 32<<20) }

func TestLiveBytesAreAttributedToTheirAllocator(t *testing.T) {
	block := allocateBlock()
	runtime.GC()
	runtime.GC() // the profile lags by one collection
	heap, err := debuginfo.Heap()
	if err != nil {
		t.Fatal(err)
	}
	for function, want := range map[string]int{thisPackage + ".allocateBlock": len(block), streamBlockAllocator: 0} {
		if got, err := bytesAllocatedBy(heap, function); err != nil || got != want {
			t.Errorf("%s allocated %d bytes (%v), want %d", function, got, err, want)
		}
	}
	runtime.KeepAlive(block)
}
