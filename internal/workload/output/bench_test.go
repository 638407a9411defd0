package output

import (
	"testing"
	"time"
)

// BenchmarkWrite measures the cost of recording the output order: the time of a write to a
// watched file, as a multiple of that to an unwatched one.
func BenchmarkWrite(b *testing.B) {
	for _, size := range []int{40, 4096} {
		line := make([]byte, size)
		line[size-1] = '\n'
		measure := func(watched bool) time.Duration {
			s := store(b, 1<<30)
			out, _ := opened(b, s)
			if !watched {
				s.indexes.mu.Lock()
				s.indexes.dropWatches(s.indexes.byCopy[web], len(streamNames))
				s.indexes.mu.Unlock()
			}
			const writes = 50_000
			begun := time.Now()
			for range writes {
				if _, err := out.Write(line); err != nil {
					b.Fatal(err)
				}
			}
			return time.Since(begun) / writes
		}
		best := [2]time.Duration{time.Hour, time.Hour}
		for range 5 {
			for i, watched := range []bool{false, true} {
				best[i] = min(best[i], measure(watched))
			}
		}
		unit := map[int]string{40: "x/line", 4096: "x/page"}[size]
		b.ReportMetric(float64(best[1])/float64(best[0]), unit)
		b.ReportMetric(float64(best[0].Nanoseconds()), "ns/unwatched-"+unit[2:])
		if ratio := float64(best[1]) / float64(best[0]); ratio > 2 {
			b.Errorf("a write of %d bytes takes %.1f times as long as to a file that is not watched", size, ratio)
		}
	}
}

// BenchmarkEnded measures how long a restart waits to record where the output of the next
// start begins.
func BenchmarkEnded(b *testing.B) {
	s := piped(b, Config{})
	running(b, s)
	out, _ := opened(b, s)
	if _, err := out.WriteString("ready\n"); err != nil {
		b.Fatal(err)
	}
	filed(b, s, "ready\n")
	time.Sleep(mtimeResolution) // until the listing of the directory is kept
	const times = 10_000
	begun := time.Now()
	for range times {
		s.RecordExit(web, "1")
	}
	took := time.Since(begun) / times
	b.ReportMetric(float64(took.Nanoseconds()), "ns/end")
	if took > 100*time.Microsecond {
		b.Errorf("an end takes %s to be noted", took)
	}
}
