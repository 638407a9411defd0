package workloadtest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// runPauses tests a workload.Pauser.
func runPauses(t *testing.T, h Harness) {
	cases := map[string]func(*testing.T, *bench){"NotRunning": testPauseNotRunning, "Ends": testPauseEnds}
	if h.DataDir != nil {
		cases["Writers"] = func(t *testing.T, b *bench) { testPauseWriters(t, b, b.spec("db", 1, Writer("copy"))) }
		cases["Singleton"] = func(t *testing.T, b *bench) { testPauseWriters(t, b, b.leased(Writer("copy"), time.Hour, time.Second)) }
		cases["Keeper"] = testPauseKeeper
		cases["Group"] = testPauseGroup
		cases["OneOff"] = testPauseOneOff
	}
	for name, f := range cases {
		t.Run(name, func(t *testing.T) { f(t, &bench{Harness: h, t: t, d: h.New(t), p: h.Programs}) })
	}
}

// Writer is a program that keeps appending to a file in STATE_DIR, from a child of a child, until
// it gets SIGTERM. It then exits with status 7.
func Writer(file string) []string {
	return []string{"/bin/sh", "-c", `trap "exit 7" TERM; ( (while :; do echo >>"$STATE_DIR/` + file + `"; sleep 0.001; done); : ) & wait`}
}

// Written is the file of a Writer.
type Written string

func (w Written) size() int64 {
	info, err := os.Stat(string(w))
	if err != nil {
		return 0
	}
	return info.Size()
}

// Grows waits until the file has grown.
func (w Written) Grows(t *testing.T) {
	t.Helper()
	before := w.size()
	waittest.Until(t, string(w)+" grows", func() bool { return w.size() > before })
}

// Rests fails the test if one of the files grows in the time that a Writer needs for many writes.
func Rests(t *testing.T, files ...Written) {
	t.Helper()
	before := map[Written]int64{}
	for _, w := range files {
		before[w] = w.size()
	}
	<-time.After(100 * time.Millisecond)
	for w, size := range before {
		if now := w.size(); now != size {
			t.Errorf("%s has grown from %d to %d bytes during a pause", w, size, now)
		}
	}
}

func (b *bench) written(id workload.CopyID, file string) Written {
	return Written(filepath.Join(b.d.(workload.StateDirs).StateDir(id), file))
}

func (b *bench) pause(ids ...workload.CopyID) (resume func() error) {
	b.t.Helper()
	p, err := b.d.(workload.Pauser).Pause(b.ctx(), ids, time.Hour)
	if err != nil {
		b.t.Fatal(err)
	}
	return p.Resume
}

// briefly returns a context for a call that must still be waiting when the context ends.
func (b *bench) briefly() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	b.t.Cleanup(cancel)
	return ctx
}

func testPauseNotRunning(t *testing.T, b *bench) {
	s := b.spec("db", 1, b.p.Sleep)
	if err := b.pause(s.ID)(); err != nil {
		t.Errorf("an unknown copy: %v", err)
	}
	resume := b.pause(s.ID)
	h := b.start(s, 1)
	if resume() == nil {
		t.Error("the pause has held through a start")
	}
	b.stop(h, 0)
	if err := b.pause(s.ID)(); err != nil {
		t.Errorf("a stopped copy: %v", err)
	}
	resume = b.pause(s.ID)
	if err := b.d.Purge(b.ctx(), s.ID); err != nil || resume() == nil {
		t.Errorf("the pause has held through a purge, whose error is %v", err)
	}
}

func testPauseEnds(t *testing.T, b *bench) {
	s := b.spec("db", 1, b.p.Sleep)
	h := b.start(s, 1)
	d := b.d.(workload.Pauser)
	resume := b.pause(s.ID)
	if _, err := d.Pause(b.briefly(), []workload.CopyID{s.ID}, time.Hour); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a second pause did not wait for the first: %v", err)
	}
	if _, err := b.d.Exec(b.briefly(), s, b.p.Exit(0)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a check did not wait for the pause: %v", err)
	}
	if err := errors.Join(resume(), resume()); err != nil {
		t.Error(err)
	}

	p, err := d.Pause(b.ctx(), []workload.CopyID{s.ID}, 50*time.Millisecond)
	if err == nil { // else a starved machine has reached the limit already
		b.eventually(s, b.p.Exit(0))
		err = p.Resume()
	}
	if !errors.Is(err, workload.ErrPauseLimit) {
		t.Errorf("after the limit: %v", err)
	}

	resume = b.pause(s.ID)
	if err := h.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	b.exit(h)
	if resume() == nil {
		t.Error("the pause has held through an exit")
	}
	b.stop(b.start(s, 2), 0)
}

// A pause stops the copy, a user's command and a check, and a stop ends it.
func testPauseWriters(t *testing.T, b *bench, s workload.Spec) {
	h := b.start(s, 1)
	files := []Written{b.written(s.ID, "copy"), b.written(s.ID, "command"), b.written(s.ID, "check")}
	files[0].Grows(t)
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	ctx, cancel := context.WithCancel(context.Background())
	var beside sync.WaitGroup
	defer beside.Wait()
	defer cancel()
	beside.Go(func() {
		_, _ = b.d.(workload.Attacher).Attach(ctx, s, workload.Command{Argv: Writer("command"), Stdin: null, Stdout: null, Stderr: null})
	})
	beside.Go(func() { _, _ = b.d.Exec(ctx, s, Writer("check")) })
	for range 2 {
		for _, w := range files {
			w.Grows(t)
		}
		resume := b.pause(s.ID)
		Rests(t, files...)
		if err := resume(); err != nil {
			t.Fatal(err)
		}
	}
	resume := b.pause(s.ID)
	cancel()
	beside.Wait()
	if err := resume(); err != nil {
		t.Errorf("the end of commands has broken the pause: %v", err)
	}
	resume = b.pause(s.ID)
	if err := h.Stop(b.ctx(), syscall.SIGTERM, 10*time.Second); err != nil {
		t.Fatal(err)
	}
	if e := b.exit(h); e.Code != 7 || resume() == nil {
		t.Errorf("a stop during a pause: exit %+v, pause %v", e, resume())
	}
}

// Copies pause together, and the exit of any of them ends the pause for all.
func testPauseGroup(t *testing.T, b *bench) {
	var ids []workload.CopyID
	var handles []workload.Handle
	var files []Written
	for n := range 2 {
		s := b.spec("db", n, Writer("copy"))
		ids, handles, files = append(ids, s.ID), append(handles, b.start(s, 1)), append(files, b.written(s.ID, "copy"))
		files[n].Grows(t)
	}
	called := time.Now()
	p, err := b.d.(workload.Pauser).Pause(b.ctx(), ids, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if Rests(t, files...); p.Began.Before(called) || p.Began.After(time.Now()) {
		t.Errorf("a pause that was asked for at %v began at %v", called, p.Began)
	}
	for _, h := range handles {
		if !slices.Contains(p.Pids, h.Instance().Pid) {
			t.Errorf("process %d is not among the paused ones, %v", h.Instance().Pid, p.Pids)
		}
	}
	if err := handles[1].Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if files[0].Grows(t); p.Resume() == nil {
		t.Error("the pause has held through an exit")
	}
	b.exit(handles[1])
	b.stop(handles[0], 0)
}

// A one-off command, which writes to the directory of its copy, is paused under its own id.
func testPauseOneOff(t *testing.T, b *bench) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	s := b.spec("db", 0, Writer("one-off"))
	owner := s.ID
	s.ID, s.Once, s.Streams = owner.OneOff(1), true, &workload.Command{Stdin: null, Stdout: null, Stderr: null}
	h, file := b.start(s, 1), b.written(owner, "one-off")
	file.Grows(t)

	resume := b.pause(owner, s.ID)
	Rests(t, file)
	if err := resume(); err != nil {
		t.Error(err)
	}
	file.Grows(t)
	b.stop(h, 0)
}

// The keeper of a paused copy takes requests, restarts the copy, and ends it with its lease.
func testPauseKeeper(t *testing.T, b *bench) {
	s := b.leased(Writer("copy"), time.Hour, time.Second)
	h, l := b.startLeased(s, 1)
	file := b.written(s.ID, "copy")
	file.Grows(t)
	resume := b.pause(s.ID)
	if err := errors.Join(l.Extend(b.ctx(), leaseToken, s.Lease.Deadline+time.Second), h.Signal(syscall.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	if e, _ := b.receive(h); e.Successor == nil {
		t.Fatalf("exit %+v, want one with a successor", e)
	}
	file.Grows(t)
	if resume() == nil {
		t.Error("the pause has held through a restart")
	}
	b.stop(h, 0)

	b.inTime(func(in time.Duration) bool {
		s, h, _ := b.startShort(b.p.Sleep, in, 0)
		p, err := b.d.(workload.Pauser).Pause(b.ctx(), []workload.CopyID{s.ID}, time.Hour)
		if err != nil && !b.fenced(*s.Lease) {
			t.Fatal(err)
		}
		paused := !b.fenced(*s.Lease)
		if e := b.exit(h); !e.Fenced || !e.Known {
			t.Errorf("exit %+v", e)
		}
		if err == nil && p.Resume() == nil && paused {
			t.Error("the pause has held through the end of the lease")
		}
		return paused
	})
}
