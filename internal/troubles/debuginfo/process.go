package debuginfo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"runtime/pprof"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Host describes an agent and its machine.
type Host struct {
	api.Version
	Time       time.Time `json:"time"`
	Go         string    `json:"go"`
	Kernel     string    `json:"kernel"`
	CPUs       int       `json:"cpus"`
	Goroutines int       `json:"goroutines"`
	HeapBytes  uint64    `json:"heap_bytes"`
	LiveBytes  uint64    `json:"live_bytes"` // HeapBytes without garbage and pooled buffers
	UsedBytes  uint64    `json:"used_bytes"` // LiveBytes with stacks, gaps between objects and the runtime's own tables
	// GapBytes and ProfileBytes are parts of UsedBytes: the gaps between objects, and the table of the heap profile.
	GapBytes     uint64   `json:"gap_bytes"`
	ProfileBytes uint64   `json:"profile_bytes"`
	Notes        []string `json:"notes"`
}

// CollectHostInfo returns a Host with the agent's version and notes, and the current facts about this process.
func CollectHostInfo(v api.Version, notes []string) Host {
	var name unix.Utsname
	_ = unix.Uname(&name) // on an error, Kernel stays empty
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	host := Host{
		Version: v, Time: time.Now(), Go: runtime.Version() + " " + runtime.GOOS + "/" + runtime.GOARCH, Kernel: unix.ByteSliceToString(name.Release[:]),
		CPUs: runtime.NumCPU(), Goroutines: runtime.NumGoroutine(), HeapBytes: memory.HeapAlloc, Notes: notes,
	}
	host.measureWithoutGarbage()
	return host
}

// measureWithoutGarbage sets the size of the live heap, and that of all memory which the runtime has mapped and does not hold free.
func (h *Host) measureWithoutGarbage() {
	runtime.GC()
	runtime.GC() // collect twice, because the buffers in a sync.Pool survive one collection
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/profiling/buckets:bytes"},
	}
	metrics.Read(samples)
	free := samples[2].Value.Uint64() + samples[3].Value.Uint64()
	h.LiveBytes, h.UsedBytes = samples[0].Value.Uint64(), samples[1].Value.Uint64()-free
	h.GapBytes, h.ProfileBytes = samples[4].Value.Uint64(), samples[5].Value.Uint64()
}

// Goroutines returns the stacks of this process as text, without the arguments of calls.
func Goroutines() ([]byte, error) { return writeProfile("goroutine", 1) }

// Heap returns the heap profile as of the last collection. It has stacks and sizes, and no contents.
func Heap() ([]byte, error) { return writeProfile("heap", 0) }

func writeProfile(name string, form int) ([]byte, error) {
	var out bytes.Buffer
	err := pprof.Lookup(name).WriteTo(&out, form)
	return out.Bytes(), err
}

// CPU profiles this process for d, or until ctx ends. It fails while another profile is taken.
func CPU(ctx context.Context, d time.Duration) ([]byte, error) {
	var out bytes.Buffer
	if err := pprof.StartCPUProfile(&out); err != nil {
		return nil, err
	}
	sleep.For(ctx, d)
	pprof.StopCPUProfile()
	return out.Bytes(), nil
}

// The crash files in the data directory: the one to which this process would write, and that of the last crash.
const (
	nextCrashFile = "crash.next"
	lastCrashFile = "crash.txt"
)

// maxCrashBytes is how much of a crash file goes into a report. The goroutine that failed comes first.
const maxCrashBytes = 1 << 20

// RecordCrashes makes the Go runtime write a crash of this process to a file in dir as well.
func RecordCrashes(dir string) error {
	next := filepath.Join(dir, nextCrashFile)
	if info, err := os.Stat(next); err == nil && info.Size() > 0 {
		if err := os.Rename(next, filepath.Join(dir, lastCrashFile)); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(next, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(debug.SetCrashOutput(f, debug.CrashOptions{}), f.Close())
}

// LastCrash returns the time and the stacks of the last crash that was recorded in dir, or nil.
func LastCrash(dir string) ([]byte, error) {
	f, err := os.Open(filepath.Join(dir, lastCrashFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(f, maxCrashBytes))
	return fmt.Appendf(nil, "%s\n%s", info.ModTime().UTC().Format(time.RFC3339), redactCrash(string(text))), err
}

// redactCrash returns a crash dump with only the runtime's own messages and the stack frames. It omits the value of a panic,
// the arguments of calls and the registers.
func redactCrash(text string) string {
	header := regexp.MustCompile(`^(panic: runtime error: |fatal error: |SIG[A-Z]+: |goroutine \d+ .*\]:$)`)
	place := regexp.MustCompile(`^\t\S+\.(go|s):\d+`)
	arguments := regexp.MustCompile(`\([^()]*\)$`)
	var out strings.Builder
	before := ""
	for line := range strings.SplitSeq(text, "\n") {
		switch {
		case header.MatchString(line):
			out.WriteString("\n" + line + "\n")
		case strings.HasPrefix(line, "panic: "):
			out.WriteString("\npanic: " + omitted + "\n")
		case place.MatchString(line):
			out.WriteString(arguments.ReplaceAllString(before, "") + "\n" + place.FindString(line) + "\n")
		}
		before = line
	}
	return out.String()
}
