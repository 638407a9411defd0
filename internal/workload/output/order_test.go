package output

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// merged reads both streams as one text.
func merged(t testing.TB, s *Store, id workload.CopyID, opt ReadOptions) (text string, chunks []Chunk) {
	t.Helper()
	err := s.Read(context.Background(), id, opt, func(c Chunk) error {
		text += string(c.Data)
		c.Data = slices.Clone(c.Data)
		chunks = append(chunks, c)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return text, chunks
}

// A program that writes to its two streams in turn, without a pause, is read as it
// wrote, whether somebody looks all the time or only at the end.
func TestOutputIsReadAsItWasWritten(t *testing.T) {
	for _, runs := range []bool{false, true} {
		s := store(t, 0)
		if s.indexes.watcher == nil {
			t.Skip("needs inotify")
		}
		if runs {
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error, 1)
			go func() { done <- s.Run(ctx) }()
			defer func() { cancel(); <-done }()
		}
		out, errs := opened(t, s)
		var want strings.Builder
		s.indexes.watcher.mu.Lock() // as if all lines were written between two checks
		for i := range 300 {
			fmt.Fprintf(out, "out %d\n", i)
			fmt.Fprintf(errs, "err %d\n", i)
			fmt.Fprintf(&want, "out %d\nerr %d\n", i, i)
		}
		s.indexes.watcher.mu.Unlock()
		if got, _ := merged(t, s, web, ReadOptions{}); got != want.String() {
			t.Errorf("with Run %v: read %q", runs, got[:min(len(got), 400)])
		}
		if got, _ := merged(t, s, web, ReadOptions{Tail: 3}); got != "err 298\nout 299\nerr 299\n" {
			t.Errorf("with Run %v: last lines %q", runs, got)
		}
	}
}

// Lines that a copy writes between the read of the events and that of the sizes keep their order.
func TestLinesWrittenDuringAnIndexUpdateKeepTheirOrder(t *testing.T) {
	s := store(t, 0)
	out, errs := opened(t, s)
	l, _ := s.indexes.lookup(web)
	for range 4 {
		fmt.Fprintln(out, "o")
		fmt.Fprintln(errs, "e")
	}
	all := slices.Repeat([]int{0, 1}, 4)
	l.updateWithWriteOrder(all[:3], func() []int { return all })
	if got, _ := merged(t, s, web, ReadOptions{}); got != strings.Repeat("o\ne\n", 4) {
		t.Errorf("read %q", got)
	}
}

// The next agent process also knows the order. For output written while no agent ran, it
// knows which stream was written last.
func TestOrderOfStdoutAndStderrLinesSurvivesAnAgentRestart(t *testing.T) {
	s := store(t, 0)
	out, errs := opened(t, s)
	fmt.Fprint(errs, "1\n")
	fmt.Fprint(out, "2\n")
	fmt.Fprint(errs, "3\n")
	merged(t, s, web, ReadOptions{})
	again, err := New(s.cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	fmt.Fprint(errs, "4\n5\n")
	fmt.Fprint(out, "6\n")
	late := time.Now().Add(time.Second)
	for _, f := range []*os.File{out} {
		if err := os.Chtimes(f.Name(), late, late); err != nil {
			t.Fatal(err)
		}
	}
	for _, tracked := range []bool{false, true} {
		if tracked {
			again.WatchAdoptedCopy(web)
		}
		if got, _ := merged(t, again, web, ReadOptions{}); got != "1\n2\n3\n4\n5\n6\n" {
			t.Errorf("tracked %v: %q", tracked, got)
		}
	}
}

// Output from earlier releases has no marks.
func TestLogsWithoutOrderMarkersAreMergedByFileTime(t *testing.T) {
	s := store(t, 0)
	path, errPath := s.Paths(web)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	for i, p := range []string{errPath, path} {
		at := time.Now().Add(time.Duration(i-10) * time.Minute)
		if err := os.WriteFile(p, []byte(filepath.Base(p)+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(p, at, at); err != nil {
			t.Fatal(err)
		}
	}
	if got, _ := merged(t, s, web, ReadOptions{}); got != "stderr.log\nstdout.log\n" {
		t.Errorf("%q", got)
	}
	if got, _ := merged(t, s, web, ReadOptions{Since: time.Now().Add(-570 * time.Second)}); got != "stdout.log\n" {
		t.Errorf("since: %q", got)
	}
}

func TestOutputIsSeparatedByProcessStart(t *testing.T) {
	s := store(t, 0)
	out, errs := opened(t, s)
	write := func(start int, version string) {
		s.RecordStart(web, start, version)
		fmt.Fprintf(errs, "%s.%d bad\n", version, start)
		fmt.Fprintf(out, "%s.%d", version, start) // the last line has no end
		s.RecordExit(web, "1")
	}
	write(1, "a")
	write(2, "a")
	write(1, "b")
	text, chunks := merged(t, s, web, ReadOptions{})
	if text != "a.1 bad\na.1a.2 bad\na.2b.1 bad\nb.1" {
		t.Errorf("%q", text)
	}
	for _, c := range chunks {
		if want := fmt.Sprintf("%s.%d", c.Version, c.Start); !strings.HasPrefix(string(c.Data), want) {
			t.Errorf("%q is of %s", c.Data, want)
		}
	}
	if got, _ := merged(t, s, web, ReadOptions{Version: "a", Tail: 2}); got != "a.1a.2 bad\na.2" { // later output continues an unterminated line
		t.Errorf("of version a: %q", got)
	}
	if got, err := s.LastRun(web); err != nil || got != "b.1 bad\nb.1" {
		t.Errorf("last run: %q, %v", got, err)
	}
	s.RecordStart(web, 2, "b") // the copy runs again and writes more
	fmt.Fprint(out, "ready\n")
	if got, err := s.LastRun(web); err != nil || got != "b.1 bad\nb.1" {
		t.Errorf("after the next start: %q, %v", got, err)
	}
}

// Whatever a copy writes, cuts and rotates, all that is kept of each stream is read, in
// its order, once.
func TestLogOutputIsReadOnceAndInOrderAcrossRotations(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 15) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		s := store(t, 2000)
		out, errs := opened(t, s)
		var want [2]strings.Builder
		var got [2]strings.Builder
		at := Cursor{}
		read := func(opt ReadOptions) {
			opt.From = at
			err := s.Read(context.Background(), web, opt, func(c Chunk) error {
				i := slices.Index(streamNames[:], c.Stream)
				got[i].Write(c.Data)
				at = c.Next
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		for step := range 200 {
			switch rnd.IntN(8) {
			case 0:
				read(ReadOptions{})
				if err := s.Rotate(); err != nil {
					t.Fatal(err)
				}
			case 1:
				read(ReadOptions{})
			case 2:
				s.RecordExit(web, "1")
				s.RecordStart(web, step+1, "v")
			case 3:
				s.indexes.poll(false)
			default:
				i := rnd.IntN(2)
				text := strings.Repeat(fmt.Sprint(step), rnd.IntN(40)) + []string{"", "\n", "\n\n"}[rnd.IntN(3)]
				want[i].WriteString(text)
				fmt.Fprint([]*os.File{out, errs}[i], text)
			}
		}
		read(ReadOptions{})
		for i := range streamNames {
			if got[i].String() != want[i].String() {
				t.Fatalf("seed %d, %s: read\n%q\nwant\n%q", seed, streamNames[i], got[i].String(), want[i].String())
			}
		}
	}
}

// A damaged or torn file of marks costs the order, and no output.
func FuzzMarks(f *testing.F) {
	f.Add([]byte("1766420753123 4 2\n1766420753124 8 2\n"), []byte("1766420753123 0 0 1 abc\n"))
	f.Add([]byte("9999999999999999999 4 2\n17 8\n3 99 1\n\n17"), []byte("1 99 99 7\n0 0 0 -1"))
	f.Fuzz(func(t *testing.T, marks, starts []byte) {
		s := store(t, 0)
		out, errs := opened(t, s)
		fmt.Fprint(out, "a\nb\nc\nd\n")
		fmt.Fprint(errs, "x\ny\n")
		dir := filepath.Dir(out.Name())
		for name, b := range map[string][]byte{orderFile: marks, runsFile: starts} {
			if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		again, err := New(s.cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer again.Close()
		if o, e, _ := all(t, again, ReadOptions{}); o != "a\nb\nc\nd\n" || e != "x\ny\n" {
			t.Errorf("%q %q", o, e)
		}
	})
}

func TestIndexOfStdoutAndStderrInterleavingStaysBounded(t *testing.T) {
	s := store(t, 0)
	out, errs := opened(t, s)
	l := s.indexes.get(web)
	const lines = 20_000
	for i := range lines {
		fmt.Fprint(out, "o\n")
		fmt.Fprint(errs, "e\n")
		if i%5000 == 4999 {
			s.indexes.processInotifyEvents()
			if err := l.flush(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if l.size > maxOrderFileBytes || l.size == 0 {
		t.Errorf("%d bytes of marks", l.size)
	}
	text, _ := merged(t, s, web, ReadOptions{})
	if len(text) != 4*lines {
		t.Errorf("read %d bytes of %d", len(text), 4*lines)
	}
}

// Starts are grouped to runs with their ends, also by the store of the next agent process.
func TestProcessStartsAreGroupedWithTheirExits(t *testing.T) {
	s := store(t, 0)
	out, _ := opened(t, s)
	for _, st := range []struct {
		n    int
		exit string
	}{{1, "3"}, {2, "SIGKILL"}, {1, "0"}, {1, ""}} {
		s.RecordStart(web, st.n, "v")
		fmt.Fprintln(out, "until", st.exit)
		if st.exit != "" {
			s.RecordExit(web, st.exit)
		}
	}
	s.StopWatchingCopy(web)
	again, err := New(s.cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	again.RecordExit(web, "unknown")
	var got []string
	for _, r := range again.Runs(web) {
		text, chunks := merged(t, again, web, ReadOptions{From: r.From, Until: &r.Until})
		got = append(got, fmt.Sprintf("%d %s %s %q", r.Starts, r.Exit, chunks[0].Exit, text))
	}
	if want := []string{`2 SIGKILL 3 "until 3\nuntil SIGKILL\n"`, `1 0 0 "until 0\n"`, `1 unknown unknown "until \n"`}; !slices.Equal(got, want) {
		t.Errorf("runs %q, want %q", got, want)
	}
}

// A copy that restarts without end and writes nothing leaves a bounded file of starts.
func TestFileOfRecordedStartsStaysBoundedUnderEndlessRestarts(t *testing.T) {
	s := store(t, 0)
	opened(t, s)
	for n := 1; n <= 10_000; n++ {
		s.RecordStart(web, n, "0123456789ab")
		if s.RecordExit(web, "1"); n%100 == 0 {
			s.indexes.poll(false)
		}
	}
	info, err := os.Stat(filepath.Join(s.Dir(web), runsFile))
	if runs := s.Runs(web); err != nil || info.Size() > maxRunsFileBytes || len(runs) != 1 || runs[0].Starts != 10_000 {
		t.Errorf("file %v, %v; runs %+v", info, err, runs)
	}
}
