package integration

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var (
	mirrorFiles   = flag.String("mirror-files", "10000,100000", "the numbers of untouched files in BenchmarkMirrorRound")
	mirrorMB      = flag.String("mirror-mb", "100,1000", "the sizes of the busy file in BenchmarkMirrorRound")
	mirrorWriters = flag.String("mirror-writers", "1,8", "the numbers of writing copies in BenchmarkMirrorRound")
)

// mirrorLoad is a volume whose writers each change one block of a file, five times a second.
type mirrorLoad struct{ files, mb, writers int }

// BenchmarkMirrorRound measures the rounds of a mirror at its home, which is a real agent on a loop device.
// No pause may be twice as long as that of the first size, except for a large file without reflinks.
func BenchmarkMirrorRound(b *testing.B) {
	const jitter = 10 * time.Millisecond // of the scheduler
	for _, fs := range []string{"ext4", "xfs"} {
		for _, grows := range []struct {
			name, sizes string
			load        func(n int) mirrorLoad
		}{
			{"files", *mirrorFiles, func(n int) mirrorLoad { return mirrorLoad{files: n, writers: 1} }},
			{"MB", *mirrorMB, func(n int) mirrorLoad { return mirrorLoad{mb: n, writers: 1} }},
			{"writers", *mirrorWriters, func(n int) mirrorLoad { return mirrorLoad{writers: n} }},
		} {
			var first time.Duration
			for size := range strings.SplitSeq(grows.sizes, ",") {
				b.Run(fs+"/"+grows.name+"="+size, func(b *testing.B) {
					n, err := strconv.Atoi(size)
					if err != nil {
						b.Fatal(err)
					}
					pause := measureRounds(b, fs, grows.load(n))
					if first == 0 {
						first = pause
					}
					if pause > 2*first+jitter && (fs == "xfs" || grows.name != "MB") {
						b.Errorf("the pause has grown from %v to %v", first, pause)
					}
				})
			}
		}
	}
}

// measureRounds returns the median pause.
func measureRounds(b *testing.B, fs string, load mirrorLoad) time.Duration {
	mount, err := os.MkdirTemp("", "volume-")
	if err != nil {
		b.Fatal(err)
	}
	defer os.RemoveAll(mount)

	r := rig.New(b, 2)
	holder, home := r.Hosts[0], r.Hosts[1]
	mountLoop(b, home, fs, load)
	r.Start()

	apply := func(mirror string) {
		holder.Must("apply", holder.File("db.hcl", fmt.Sprintf(`app "db" {
  count = %d
  place { hosts = ["h2"] }
  run {
    command = ["sh", "-c", "while sleep 0.2; do date +%%N 1<>%[2]s/busy$GANGLION_COPY; done"]
    user    = "root"
  }
  volume "data" {
    path   = %[2]q
    shared = true
    %[3]s
  }
}`, load.writers, mount+"/db", mirror)))
	}

	apply("")
	if err := load.fill(filepath.Join(home.DataDir(), "apps/db/0/volumes/data")); err != nil {
		b.Fatal(err)
	}
	apply("mirror {\nevery = \"3s\"\nmax_pause = \"1m\"\n}")

	var last topology.HolderStatus
	next := func() time.Duration {
		waittest.Within(b, time.Hour, "a round", func() error {
			time.Sleep(200 * time.Millisecond) // the holder leads, and its answers cost CPU time
			st, err := status(holder, "db")
			if err != nil || len(st.Data) == 0 || st.Data[0].Mirror == nil || !st.Data[0].Mirror.Taken.After(last.Taken) {
				return fmt.Errorf("none yet: %+v, %w", st.Data, err)
			}
			last = st.Data[0].Mirror.Holders[0]
			return nil
		})
		return time.Duration(last.PauseMS) * time.Millisecond
	}
	next()
	next()

	const rounds = 7
	var pauses []time.Duration
	cpu, read := rig.CPUTime(b, home.Pid()), bytesRead(b, home.Pid())
	for range rounds {
		pauses = append(pauses, next())
	}

	slices.Sort(pauses)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(pauses[rounds/2].Seconds()*1e3, "pause-ms")
	b.ReportMetric(pauses[rounds-1].Seconds()*1e3, "longest-ms")
	b.ReportMetric((rig.CPUTime(b, home.Pid())-cpu).Seconds()/rounds, "CPU-s/round")
	b.ReportMetric(float64(bytesRead(b, home.Pid())-read)/1e6/rounds, "MB-read/round")
	return pauses[rounds/2]
}

// mountLoop gives a host a file system with room for a load.
func mountLoop(b *testing.B, h *rig.Host, fs string, load mirrorLoad) {
	image := filepath.Join(h.Dir, "image")
	for _, argv := range [][]string{
		{"truncate", "-s", fmt.Sprint(2000+2*load.mb+load.files/50, "M"), image}, {"mkfs." + fs, "-q", image},
		{"mkdir", h.DataDir()}, {"mount", "-o", "loop", image, h.DataDir()},
	} {
		if err := tiertest.Run("/", argv...); err != nil {
			b.Skipf("needs loop devices and %s: %v", fs, err)
		}
	}
	b.Cleanup(func() { h.Crash(); unix.Unmount(h.DataDir(), unix.MNT_DETACH) })
}

// fill makes empty files, a thousand to a directory, and the busy file of the first writer.
func (l mirrorLoad) fill(dir string) error {
	for i := range l.files {
		sub := filepath.Join(dir, strconv.Itoa(i/1000))
		if i%1000 == 0 {
			_ = os.Mkdir(sub, 0o755) // the write fails too
		}
		if err := os.WriteFile(filepath.Join(sub, strconv.Itoa(i)), nil, 0o644); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(filepath.Join(dir, "busy0"), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, rand.NewChaCha8([32]byte{}), int64(l.mb)*1e6)
	return errors.Join(err, unix.Syncfs(int(f.Fd())), f.Close())
}

// bytesRead returns what a process has read, from the page cache too.
func bytesRead(b *testing.B, pid int) (n int64) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if _, bad := fmt.Sscanf(string(text), "rchar: %d", &n); err != nil || bad != nil {
		b.Fatal(err, bad)
	}
	return n
}
