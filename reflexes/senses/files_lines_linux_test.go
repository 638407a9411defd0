package senses

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// logRig polls a sense of the lines that end in "OOM". Its paths are relative to a new directory.
type logRig struct {
	*logFollower
	t        testing.TB
	readings []reflexes.Reading
	serial   int
}

func newLogRig(t testing.TB, paths ...string) *logRig {
	cfg := FilesConfig{Target: "x", Paths: paths, Root: t.TempDir(), Match: regexp.MustCompile(`^\d* ?OOM$`), Now: bootNow}
	r := &logRig{t: t}
	r.logFollower = newLogFollower(must[*Files](t)(NewFiles(cfg)), func(taken []reflexes.Reading) { r.readings = append(r.readings, taken...) })
	t.Cleanup(func() { r.closeFiles(func(*logFile) bool { return true }) })
	return r
}

func (r *logRig) at(path string) string { return r.cfg.Root + path }

// open opens a log as its writer would.
func (r *logRig) open(path string, flag int) *os.File {
	f := must[*os.File](r.t)(os.OpenFile(r.at(path), os.O_WRONLY|os.O_CREATE|flag, 0o644))
	r.t.Cleanup(func() { f.Close() })
	return f
}

func (r *logRig) write(f *os.File, text string) { must[int](r.t)(f.WriteString(text)) }
func (r *logRig) add(path, text string)         { r.write(r.open(path, os.O_APPEND), text) }
func (r *logRig) rename(from, to string)        { do(r.t, os.Rename(r.at(from), r.at(to))) }

func (r *logRig) link(path, target string) {
	do(r.t, os.Symlink(target, r.at("/next")))
	r.rename("/next", path)
}

// lines returns n distinct lines that match, each before one that does not.
func (r *logRig) lines(n int) (text string) {
	for range n {
		r.serial++
		text += fmt.Sprintf("%020d OOM\nno OOM here\n", r.serial)
	}
	return text
}

// expect polls until nothing is left to read, and checks how many more lines were counted.
func (r *logRig) expect(what string, want int64) {
	r.t.Helper()
	before := r.value(reflexes.SenseCount).AsInt()
	for range 2 + maxLogBacklog/maxLogRead {
		r.poll(time.Now())
	}
	if count := r.value(reflexes.SenseCount); !count.Known() || count.AsInt()-before != want {
		r.t.Errorf("%s: the count went from %d to %v, want %d more; error %v", what, before, count, want, r.value(reflexes.SenseError))
	}
}

func (r *logRig) value(id reflexes.VarID) reflexes.Value {
	v, _ := last(r.readings, id, "x")
	return v
}

func TestEachNewLineOfALogCountsOnce(t *testing.T) {
	for name, steps := range map[string]func(r *logRig){
		"half-written lines": func(r *logRig) {
			r.add("/log", "OOM")
			r.expect("no end of line", 0)
			r.add("/log", " was avoided\nOO")
			r.expect("another end", 0)
			r.add("/log", "M\r")
			r.expect("half of CRLF", 0)
			r.add("/log", "\n")
			r.expect("the end", 1)
		},
		"long lines": func(r *logRig) {
			r.add("/log", strings.Repeat("1", maxLogLine-4)+"OOM\n"+strings.Repeat("x", 3*maxLogLine))
			r.expect("the longest line", 1)
			r.add("/log", "OOM\n"+r.lines(1))
			r.expect("the rest of a longer line, and the next", 1)
		},
		"rename": func(r *logRig) {
			writer := r.open("/log", os.O_APPEND)
			r.write(writer, r.lines(1))
			r.rename("/log", "/log.1")
			r.write(writer, r.lines(2))
			r.add("/log", r.lines(20))
			r.expect("both files", 23)
			r.poll(time.Now().Add(time.Hour))
			r.write(writer, r.lines(1))
			r.expect("a late line in the renamed file", 1)
			r.rename("/log.1", "/log")
			r.expect("renamed back", 0)
		},
		"many rotations": func(r *logRig) {
			for i := range 10 {
				r.rename("/log", fmt.Sprint("/log.", i))
				r.add("/log", "OOM\n")
				r.expect("the same text in a new file", 1)
			}
			if len(r.files) != 1+maxRotatedLogs {
				r.t.Errorf("%d files are open", len(r.files))
			}
		},
		"copytruncate": func(r *logRig) {
			for _, n := range []int{1, 1, 100, 100} {
				do(r.t, os.Truncate(r.at("/log"), 0))
				r.add("/log", r.lines(n))
				r.expect("shorter, as long, or longer", int64(n))
			}
		},
		"copytruncate under a writer without O_APPEND": func(r *logRig) {
			writer := r.open("/log", 0)
			must[int64](r.t)(writer.Seek(2*maxLogBacklog+300, 0))
			for range 3 {
				do(r.t, os.Truncate(r.at("/log"), 0))
				r.write(writer, r.lines(20))
				r.expect("behind a hole", 20)
			}
		},
		"deletion": func(r *logRig) {
			writer := r.open("/log", os.O_APPEND)
			do(r.t, os.Remove(r.at("/log")))
			r.write(writer, r.lines(1))
			r.expect("the deleted file", 1)
			if r.poll(time.Now().Add(deletedLogTimeout)); len(r.files) != 0 || r.value(reflexes.SenseExists) != reflexes.Bool(false) {
				r.t.Errorf("%d files are open, and sense.exists is %v", len(r.files), r.value(reflexes.SenseExists))
			}
			r.add("/log", r.lines(2))
			r.expect("created again", 2)
		},
		"trimmed": func(r *logRig) {
			text := r.lines(50)
			r.add("/log", text)
			r.expect("appended", 50)
			text = text[len(text)/2:] + r.lines(1)
			do(r.t, os.WriteFile(r.at("/log"), []byte(text), 0o644))
			r.expect("its end, written in place", 1)
			r.add("/tmp", text[len(text)/2:]+r.lines(1))
			r.rename("/tmp", "/log")
			r.expect("its end, in a new file", 1)
			do(r.t, os.Truncate(r.at("/log"), markLength+50))
			r.expect("its start", 0)
			r.add("/log", "\n"+r.lines(1))
			r.expect("appended again", 1)
		},
		"links": func(r *logRig) {
			r.add("/a", r.lines(2))
			r.link("/log", "a")
			r.expect("to a new file", 2)
			r.add("/old", r.lines(5))
			do(r.t, os.Chtimes(r.at("/old"), time.Time{}, time.Now().Add(-time.Hour)))
			r.link("/log", "old")
			r.expect("to an old file", 0)
			r.add("/old", r.lines(1))
			r.expect("a line there", 1)
			r.link("/log", "a")
			r.expect("back", 0)
		},
		"a link returns to a file that was closed": func(r *logRig) {
			for i := range 2 + maxRotatedLogs {
				r.add(fmt.Sprint("/", i), r.lines(1))
				r.link("/log", fmt.Sprint(i))
				r.expect("to a new file", 1)
			}
			r.link("/log", "0")
			r.expect("to the first", 0)
		},
		"two paths": func(r *logRig) {
			r.add("/other", r.lines(1))
			r.expect("a file that appears", 1)
			if subject := r.value(reflexes.SenseSubject).AsString(); subject != "/other" {
				r.t.Errorf("the subject is %q", subject)
			}
			r.link("/other", "log")
			r.add("/log", r.lines(1))
			r.expect("both lead to one file", 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLogRig(t, "/log", "/other")
			r.add("/log", r.lines(20)+"OO")
			r.expect("old lines", 0)
			r.add("/log", "M\n")
			r.expect("the end of an old line", 0)
			steps(r)
		})
	}
}

func TestFloodOfALogIsReadInBoundedSteps(t *testing.T) {
	r := newLogRig(t, "/log")
	r.add("/log", "")
	r.expect("empty", 0)
	filler := strings.Repeat("x", 1023) + "\n"
	r.add("/log", "OOM\n"+strings.Repeat(filler, maxLogBacklog/len(filler))+"OOM\n"+strings.Repeat(filler, 4*maxLogRead/len(filler)))
	r.poll(time.Now())
	if left := r.files[0].seen.size - r.files[0].offset; left > maxLogBacklog || left < maxLogBacklog-maxLogRead-maxLogLine {
		t.Errorf("one poll has left %d bytes", left)
	}
	r.expect("only the line within the backlog", 1)
}

func TestLogThatCannotBeReadHasAnUnknownCount(t *testing.T) {
	for problem, create := range map[string]func(r *logRig){
		"no regular file":   func(r *logRig) { do(t, unix.Mkfifo(r.at("/log"), 0o644)) },
		"name a log file":   func(r *logRig) { r.link("/log", os.DevNull) },
		"it is a directory": func(r *logRig) { do(t, os.Mkdir(r.at("/log"), 0o755)) },
		"/log: refused":     func(r *logRig) { r.add("/log", "OOM\n"); r.cfg.Refusal = errors.New("refused") },
	} {
		r := newLogRig(t, "/log")
		r.expect("no file", 0)
		create(r)
		r.poll(time.Now())
		if got := r.value(reflexes.SenseError).AsString(); !strings.Contains(got, problem) || r.value(reflexes.SenseCount).Known() || len(r.files) > 0 {
			t.Errorf("%s: error %q, count %v, %d open files", problem, got, r.value(reflexes.SenseCount), len(r.files))
		}

		do(t, os.Remove(r.at("/log")))
		r.cfg.Refusal = nil
		r.add("/log", "OOM\n")
		if r.expect("a regular file", 1); r.value(reflexes.SenseError).AsString() != "" {
			t.Errorf("%s: the error stays", problem)
		}
	}
}

func TestRunningSenseCountsTheLinesOfAnOpenLog(t *testing.T) {
	log := must[*os.File](t)(os.Create(filepath.Join(t.TempDir(), "log")))
	defer log.Close()
	sense := must[*Files](t)(NewFiles(FilesConfig{Target: "x", Paths: []string{log.Name()}, Match: regexp.MustCompile("OOM"), Now: bootNow}))
	readings := must[[]reflexes.Reading](t)(ReadOnce(t.Context(), sense))
	if count, _ := last(readings, reflexes.SenseCount, "x"); count != reflexes.Int(0) {
		t.Errorf("a trial reads %v", readings)
	}

	w := watch(t, sense)
	must[int](t)(log.WriteString("well\nOOM\n"))
	w.told("a line", log.Name())
}

// The count does not depend on where the polls fall between the writes.
func FuzzLinesOfALog(f *testing.F) {
	f.Add("OOM\r\n\n1 OOM\nOOM", uint8(3))
	f.Fuzz(func(t *testing.T, text string, step uint8) {
		if len(text) > 2000 {
			return
		}
		r := newLogRig(t, "/log")
		writer := r.open("/log", os.O_APPEND)
		r.expect("empty", 0)
		for rest := text; rest != ""; r.poll(time.Now()) {
			n := min(len(rest), int(step)+1)
			r.write(writer, rest[:n])
			rest = rest[n:]
		}

		want, lines := 0, strings.Split(text, "\n")
		for _, line := range lines[:len(lines)-1] {
			if r.cfg.Match.MatchString(strings.TrimLeft(strings.TrimRight(line, "\r"), "\x00")) {
				want++
			}
		}
		if r.count != int64(want) {
			t.Errorf("%d lines were counted, want %d", r.count, want)
		}
	})
}
