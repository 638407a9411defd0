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
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// syncFrameWriter writes whole frames, and is safe for concurrent use.
type syncFrameWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (f *syncFrameWriter) write(kind byte, data []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return wire.WriteFrame(f.w, kind, data)
}

func (f *syncFrameWriter) writeJSON(kind byte, v any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_ = wire.WriteJSONFrame(f.w, kind, v) // an error only means that the client has disconnected
}

// commandStreams holds both ends of a command's standard streams.
type commandStreams struct {
	childFiles [3]*os.File // the command's standard input, output and error; one file if it has a terminal
	in         *os.File
	out        *os.File
	err        *os.File // nil if the command has a terminal
	terminal   string   // the path of the terminal; empty if there is none
}

// openStreams opens a terminal or pipes.
func openStreams(start api.ExecStart) (s *commandStreams, err error) {
	s = &commandStreams{}
	if start.Terminal {
		ours, theirs, err := pty.Open()
		if err != nil {
			return nil, err
		}
		s.in, s.out, s.childFiles, s.terminal = ours, ours, [3]*os.File{theirs, theirs, theirs}, theirs.Name()
		s.resize(start.ExecSize)
		return s, nil
	}
	var errs [3]error
	s.childFiles[0], s.in, errs[0] = os.Pipe()
	s.out, s.childFiles[1], errs[1] = os.Pipe()
	s.err, s.childFiles[2], errs[2] = os.Pipe()
	if err = errors.Join(errs[:]...); err != nil {
		s.closeChildFiles()
		s.closeAgentFiles()
	}
	return s, err
}

func (s *commandStreams) resize(size api.ExecSize) {
	if size.Rows > 0 && size.Cols > 0 {
		_ = pty.Setsize(s.out, &pty.Winsize{Rows: size.Rows, Cols: size.Cols}) // fails if the terminal is gone
	}
}

func (s *commandStreams) closeChildFiles() {
	for _, f := range s.childFiles {
		if f != nil {
			f.Close() // with a terminal all three are the same file; closing it again is harmless
		}
	}
}

func (s *commandStreams) closeAgentFiles() {
	for _, f := range []*os.File{s.in, s.out, s.err} {
		if f != nil {
			f.Close()
		}
	}
}

// runAttached runs a command with its standard streams connected to a request's frames. When the command has ended, it calls
// endInput, which must make reads of the input fail, and waits for its reading goroutines.
func runAttached(
	ctx context.Context, start api.ExecStart, in io.Reader, endInput func(),
	out *syncFrameWriter, run func(context.Context, workload.Command) (workload.Exit, error),
) api.ExecEnd {
	std, err := openStreams(start)
	if err != nil {
		return api.ExecEnd{Error: "open streams: " + err.Error()}
	}

	var reading sync.WaitGroup
	exited := make(chan struct{})
	reading.Go(func() { copyOutput(std.out, exited, func(b []byte) error { return out.write(wire.FrameStdout, b) }) })
	if std.err != nil {
		reading.Go(func() { copyOutput(std.err, exited, func(b []byte) error { return out.write(wire.FrameStderr, b) }) })
	}

	ctx, cancel := context.WithCancel(ctx)
	reading.Go(func() { std.feedInput(in, cancel) })
	exit, err := run(ctx, workload.Command{
		Argv: start.Command, Term: start.Term, Terminal: std.terminal,
		Stdin: std.childFiles[0], Stdout: std.childFiles[1], Stderr: std.childFiles[2],
	})

	std.closeChildFiles()
	close(exited)
	endInput()
	_ = std.in.SetWriteDeadline(time.Now()) // abort a blocked write to stdin, since the command has ended
	reading.Wait()
	cancel()
	std.closeAgentFiles()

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

// feedInput passes the client's input to the command. It calls onDisconnect when the client's stream ends.
func (s *commandStreams) feedInput(in io.Reader, onDisconnect func()) {
	defer onDisconnect()
	for {
		kind, data, err := wire.ReadFrame(in)
		if err != nil {
			return
		}
		switch kind {
		case wire.FrameStdin:
			if len(data) > 0 {
				_, _ = s.in.Write(data) // ignore errors, because a command may close its input
			} else if s.terminal == "" {
				s.in.Close()
			}
		case wire.FrameSize:
			var size api.ExecSize
			if s.terminal != "" && json.Unmarshal(data, &size) == nil {
				s.resize(size)
			}
		}
	}
}

// copyOutput reads a command's output until EOF, and hands each chunk to the callback. Once the command has exited, it also
// stops after a brief silence, because a leftover child process may hold the pipe open for ever.
func copyOutput(from *os.File, exited <-chan struct{}, write func([]byte) error) {
	ended := make(chan struct{})
	defer close(ended)
	go func() {
		select {
		case <-exited:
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
			if write(buf[:n]) != nil {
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
