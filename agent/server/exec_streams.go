package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/creack/pty"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/workload"
)

// frames writes frames from any goroutine, each whole.
type frames struct {
	mu sync.Mutex
	w  io.Writer
}

func (f *frames) put(kind byte, data []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return api.WriteFrame(f.w, kind, data)
}

func (f *frames) json(kind byte, v any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_ = api.WriteJSONFrame(f.w, kind, v) // the client has gone
}

// streams holds both ends of a command's standard streams.
type streams struct {
	theirs   [3]*os.File // standard input, output, error; with a terminal all the same
	in       *os.File
	out      *os.File
	err      *os.File // nil: there is a terminal
	terminal string   // its path; empty: there is none
}

// openStreams opens a terminal or pipes.
func openStreams(start api.ExecStart) (s *streams, err error) {
	s = &streams{}
	if start.Terminal {
		ours, theirs, err := pty.Open()
		if err != nil {
			return nil, err
		}
		s.in, s.out, s.theirs, s.terminal = ours, ours, [3]*os.File{theirs, theirs, theirs}, theirs.Name()
		s.resize(start.ExecSize)
		return s, nil
	}
	var errs [3]error
	s.theirs[0], s.in, errs[0] = os.Pipe()
	s.out, s.theirs[1], errs[1] = os.Pipe()
	s.err, s.theirs[2], errs[2] = os.Pipe()
	if err = errors.Join(errs[:]...); err != nil {
		s.closeTheirs()
		s.closeOurs()
	}
	return s, err
}

func (s *streams) resize(size api.ExecSize) {
	if size.Rows > 0 && size.Cols > 0 {
		_ = pty.Setsize(s.out, &pty.Winsize{Rows: size.Rows, Cols: size.Cols}) // fails if the terminal is gone
	}
}

func (s *streams) closeTheirs() {
	for _, f := range s.theirs {
		if f != nil {
			f.Close() // a terminal is closed more than once
		}
	}
}

func (s *streams) closeOurs() {
	for _, f := range []*os.File{s.in, s.out, s.err} {
		if f != nil {
			f.Close()
		}
	}
}

// attach runs a command with its streams connected to those of a request. Before it returns, it
// calls endInput and waits for its reads of in to fail.
func attach(ctx context.Context, start api.ExecStart, in io.Reader, endInput func(), out *frames, run func(context.Context, workload.Command) (workload.Exit, error)) api.ExecEnd {
	std, err := openStreams(start)
	if err != nil {
		return api.ExecEnd{Error: "open streams: " + err.Error()}
	}
	var reading sync.WaitGroup
	over := make(chan struct{})
	reading.Go(func() { forward(std.out, over, func(b []byte) error { return out.put(api.FrameStdout, b) }) })
	if std.err != nil {
		reading.Go(func() { forward(std.err, over, func(b []byte) error { return out.put(api.FrameStderr, b) }) })
	}
	ctx, gone := context.WithCancel(ctx)
	reading.Go(func() { std.feed(in, gone) })
	exit, err := run(ctx, workload.Command{
		Argv: start.Command, Term: start.Term, Terminal: std.terminal,
		Stdin: std.theirs[0], Stdout: std.theirs[1], Stderr: std.theirs[2],
	})
	std.closeTheirs()
	close(over)
	endInput()
	_ = std.in.SetWriteDeadline(time.Now()) // the remaining input has no reader
	reading.Wait()
	gone()
	std.closeOurs()
	switch {
	case err != nil:
		return api.ExecEnd{Error: err.Error()}
	case !exit.Known:
		return api.ExecEnd{Error: "the command has ended, and the kernel does not say how"}
	case exit.Signal != 0:
		return api.ExecEnd{Code: 128 + int(exit.Signal), Signal: workload.SignalName(exit.Signal)}
	}
	return api.ExecEnd{Code: exit.Code}
}

// feed passes the client's input to the command, and calls gone when the client disconnects.
func (s *streams) feed(in io.Reader, gone func()) {
	defer gone()
	for {
		kind, data, err := api.ReadFrame(in)
		if err != nil {
			return
		}
		switch kind {
		case api.FrameStdin:
			if len(data) > 0 {
				_, _ = s.in.Write(data) // a command need not read
			} else if s.terminal == "" {
				s.in.Close()
			}
		case api.FrameSize:
			var size api.ExecSize
			if s.terminal != "" && json.Unmarshal(data, &size) == nil {
				s.resize(size)
			}
		}
	}
}

// forward copies output until EOF, or until it falls silent after the command has ended: a
// leftover process may hold it open for ever.
func forward(from *os.File, over <-chan struct{}, put func([]byte) error) {
	ended := make(chan struct{})
	defer close(ended)
	go func() {
		select {
		case <-over:
			_ = from.SetReadDeadline(time.Now().Add(drainFor))
		case <-ended:
		}
	}()
	buf := make([]byte, 32<<10)
	silent := false
	for {
		n, err := from.Read(buf)
		if n > 0 {
			silent = false
			if put(buf[:n]) != nil {
				return
			}
		}
		if errors.Is(err, os.ErrDeadlineExceeded) && !silent {
			silent = true
			_ = from.SetReadDeadline(time.Now().Add(drainFor))
			continue
		}
		if err != nil {
			return
		}
	}
}
