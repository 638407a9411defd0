package output

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestScannerGivesEachNewLineOnce(t *testing.T) {
	s := store(t, 1<<30)
	out, errs := opened(t, s)
	out.WriteString("before the scanner\n")
	scanner := s.NewScanner(web)
	expect := func(want ...string) {
		t.Helper()
		var got []string
		if err := scanner.Scan(t.Context(), func(line []byte, _ bool) { got = append(got, string(line)) }); err != nil {
			t.Fatal(err)
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}

	expect()
	out.WriteString("one\r\ntoo many ")
	errs.WriteString("an error\n")
	expect("an error", "one")
	out.WriteString("open files\n")
	expect("too many open files")
	expect()
}

func TestScannerSkipsToTheEndOfALargeBurstOfOutput(t *testing.T) {
	s := store(t, 1<<30)
	out, _ := opened(t, s)
	scanner := s.NewScanner(web)
	out.WriteString(strings.Repeat("0123456\n", maxScan) + "last\n")
	read, last := 0, ""
	if err := scanner.Scan(t.Context(), func(line []byte, _ bool) { read, last = read+len(line), string(line) }); err != nil {
		t.Fatal(err)
	}
	if read > maxScan || last != "last" {
		t.Errorf("read %d bytes up to %q", read, last)
	}
}

// BenchmarkCollectorBesideScanner measures the throughput of the collector alone, and while a Scanner
// matches the same output four times a second, as for a reflex.
func BenchmarkCollectorBesideScanner(b *testing.B) {
	block := []byte(strings.Repeat("2027-01-01T00:00:00Z INFO GET /api/orders/1234 200 12ms user=ann\n", 1000))
	pattern := regexp.MustCompile(`(?i)too many open files|deadlock`)
	measure := func(scanned bool) (mbPerSecond float64) {
		s := piped(b, Config{})
		running(b, s)
		out, _ := opened(b, s)
		done := make(chan struct{})
		begun := time.Now()
		go func() {
			defer close(done)
			for scanner := s.NewScanner(web); scanned && time.Since(begun) < 2*time.Second; time.Sleep(250 * time.Millisecond) {
				scanner.Scan(b.Context(), func(line []byte, _ bool) { pattern.Match(line) })
			}
		}()
		written := 0
		for time.Since(begun) < 2*time.Second {
			n, err := out.Write(block)
			if written += n; err != nil {
				b.Fatal(err)
			}
		}
		took := time.Since(begun)
		<-done
		return float64(written) / 1e6 / took.Seconds()
	}
	var alone, beside float64
	for range 3 {
		alone, beside = max(alone, measure(false)), max(beside, measure(true))
	}
	b.ReportMetric(alone, "MB/s-alone")
	b.ReportMetric(beside, "MB/s-scanned")
	b.ReportMetric(beside/alone, "x/alone")
}
