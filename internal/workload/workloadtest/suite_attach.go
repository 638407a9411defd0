package workloadtest

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// runAttach tests commands of users beside copies, of drivers that run real processes.
func runAttach(t *testing.T, h Harness) {
	for _, c := range []struct {
		name string
		f    func(*testing.T, *bench, workload.Attacher, workload.Spec)
	}{
		{"Streams", testStreams}, {"Ends", testAttachEnds}, {"Terminal", testTerminal},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := &bench{Harness: h, t: t, d: h.New(t), p: h.Programs}
			d, ok := b.d.(workload.Attacher)
			if !ok {
				t.Fatal("this driver runs no commands beside copies")
			}
			s := b.spec("web", 1, b.p.Sleep)
			s.Env = map[string]string{"MODE": "prod"}
			copied := b.start(s, 1)
			defer b.stop(copied, 0)
			c.f(t, b, d, s)
			select {
			case e := <-copied.Exited():
				t.Errorf("the command ended the copy: %+v", e)
			default:
			}
		})
	}
}

// attach runs a script with pipes for its streams.
func (b *bench) attach(ctx context.Context, d workload.Attacher, s workload.Spec, in, script string) (out, errs string, e workload.Exit, err error) {
	b.t.Helper()
	var r, w [3]*os.File
	for i := range r {
		var err error
		if r[i], w[i], err = os.Pipe(); err != nil {
			b.t.Fatal(err)
		}
	}
	if _, err := w[0].WriteString(in); err != nil {
		b.t.Fatal(err)
	}
	w[0].Close()
	e, err = d.Attach(ctx, s, workload.Command{Argv: []string{"/bin/sh", "-c", script}, Stdin: r[0], Stdout: w[1], Stderr: w[2]})
	var text [2]string
	for i := range text {
		w[i+1].Close()
		read, rerr := io.ReadAll(r[i+1])
		if rerr != nil {
			b.t.Error(rerr)
		}
		text[i] = string(read)
		r[i+1].Close()
	}
	r[0].Close()
	return text[0], text[1], e, err
}

func testStreams(t *testing.T, b *bench, d workload.Attacher, s workload.Spec) {
	who, err := b.d.Exec(b.ctx(), s, []string{"/usr/bin/id", "-u"})
	if err != nil {
		t.Fatal(err)
	}
	out, errs, e, err := b.attach(b.ctx(), d, s, "hello\n", `cat; id -u; echo "$MODE $GANGLION_COPY" >&2; touch "$STATE_DIR/was-here" && exit 7`)
	if want := "hello\n" + string(who); err != nil || out != want || errs != "prod 1\n" || e.Code != 7 || e.Signal != 0 || !e.Known {
		t.Errorf("out %q, want %q; err %q; %+v, %v", out, want, errs, e, err)
	}
	if _, err := b.d.Exec(b.ctx(), s, []string{"/bin/sh", "-c", `test -e "$STATE_DIR/was-here"`}); err != nil {
		t.Errorf("it had another STATE_DIR: %v", err)
	}
	if _, _, e, err := b.attach(b.ctx(), d, s, "", `kill -USR1 $$`); err != nil || e.Signal != syscall.SIGUSR1 {
		t.Errorf("a signal: %+v, %v", e, err)
	}
	var bad *workload.StartError
	if _, err := d.Attach(b.ctx(), s, workload.Command{Argv: b.p.Missing, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}); !errors.As(err, &bad) {
		t.Errorf("a missing program: %v", err)
	}
}

// testAttachEnds: with its context the command ends, and all that it has started.
func testAttachEnds(t *testing.T, b *bench, d workload.Attacher, s workload.Spec) {
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	begun := time.Now()
	if out, _, _, err := b.attach(ctx, d, s, "", "sleep 1000 & sleep 1000"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%q, %v; want the context's error", out, err)
	} // and both streams have come to their end
	if took := time.Since(begun); took > waitTimeout {
		t.Errorf("it was ended after %v", took)
	}
}

func testTerminal(t *testing.T, b *bench, d workload.Attacher, s workload.Spec) {
	ours, theirs, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer ours.Close()
	if err := pty.Setsize(ours, &pty.Winsize{Rows: 33, Cols: 101}); err != nil {
		t.Fatal(err)
	}
	read := make(chan string)
	go func() {
		all, _ := io.ReadAll(ours) // ends with an error, as terminals do
		read <- string(all)
	}()
	e, err := d.Attach(b.ctx(), s, workload.Command{
		Argv: []string{"/bin/sh", "-c", `stty size; echo "$TERM" >/dev/tty; echo x >"$(tty)"`},
		Term: "vt52", Terminal: theirs.Name(), Stdin: theirs, Stdout: theirs, Stderr: theirs,
	})
	theirs.Close()
	out := strings.ReplaceAll(<-read, "\r", "")
	if err != nil || e.Code != 0 || out != "33 101\nvt52\nx\n" {
		t.Errorf("%q, %+v, %v", out, e, err)
	}
}
