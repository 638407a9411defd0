package copies

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Ready reports whether a copy runs and is ready.
func (m *Manager) Ready(id workload.CopyID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.runners[id] != nil && m.runners[id].published.st.Ready
}

// IsSelectedForTraffic reports whether a copy is ready and passes the check that selects it to receive a port's traffic.
func (m *Manager) IsSelectedForTraffic(id workload.CopyID, port string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.runners[id]
	return r != nil && r.published.st.Ready && slices.Contains(r.published.st.Selected, port)
}

// ImportBackupDump feeds the dump in dir into a running copy, with the restore command that is stored with the dump. The copy keeps
// running. See dumpfile.MarkForLoading.
func (m *Manager) ImportBackupDump(ctx context.Context, id workload.CopyID, dir string) error {
	return loadDump(ctx, dir, nil, m.commandRunnerFor(id), func(string) {})
}

// RunBackupDumpCommand runs the command of an intent.Dump in the environment of a copy. It returns nil only if the command has exited with 0
// and all its output is written to w.
func (m *Manager) RunBackupDumpCommand(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error {
	return m.commandRunnerFor(id).runWithoutInput(ctx, argv, w)
}

// commandRunner runs commands in the environment of one copy.
type commandRunner struct {
	attach func(context.Context, workload.Command) (workload.Exit, error)
	redact func(output string) string
}

func (m *Manager) commandRunnerFor(id workload.CopyID) commandRunner {
	return commandRunner{
		attach: func(ctx context.Context, c workload.Command) (workload.Exit, error) {
			return m.Attach(ctx, id, c, ExecOverrides{})
		},
		redact: func(output string) string { return m.cfg.Secrets.Redact(id.App, output) },
	}
}

// runWithoutInput runs a command from the app's declaration with /dev/null as its input, and writes its output to w.
func (run commandRunner) runWithoutInput(ctx context.Context, argv []string, w io.Writer) error {
	null, err := os.Open(os.DevNull)
	if err != nil {
		return err
	}
	defer null.Close()
	return run.runBackupCommand(ctx, argv, null, w)
}

// runBackupCommand runs a command of an intent.Backup. If the command fails, the error includes the cause from its stderr.
func (run commandRunner) runBackupCommand(ctx context.Context, argv []string, stdin *os.File, stdout io.Writer) error {
	c := workload.Command{Stdin: stdin}
	for _, word := range argv {
		word, err := syntax.Expand(word, func(name string) (string, error) { return "", errors.New("a dump has no placeholder " + name) })
		if err != nil {
			return err
		}
		c.Argv = append(c.Argv, word)
	}

	var stderr outputTail
	var exit workload.Exit
	err := captureOutput(stdout, func(out *os.File) error {
		return captureOutput(&stderr, func(errs *os.File) (err error) {
			c.Stdout, c.Stderr = out, errs
			exit, err = run.attach(ctx, c)
			return err
		})
	})

	if err != nil || exit.Succeeded() {
		return err
	}
	return errors.New(workload.WithOutputLine(workload.Brief(exit), workload.FindExitCauseInOutput(run.redact(string(stderr))), true))
}

// captureOutput calls run with the write end of a pipe, and copies everything written to it until run returns. It does not
// wait for EOF, because a leftover process may hold the pipe open.
func captureOutput(to io.Writer, run func(*os.File) error) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	defer w.Close()

	copied := make(chan error)
	go func() {
		_, err := io.Copy(to, r)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			err = drainPipe(to, r)
		}
		r.Close() // otherwise the command would block on a reader that has failed
		copied <- err
	}()

	err = run(w)
	_ = r.SetReadDeadline(time.Now()) // r may be closed already
	return cmp.Or(err, <-copied)
}

// maxPipe is the largest buffer that a process without privileges can give a pipe, by default.
const maxPipe = 1 << 20

// drainPipe copies the bytes that a pipe holds now, without waiting for more.
func drainPipe(to io.Writer, pipe *os.File) error {
	raw, err := pipe.SyscallConn()
	for buf, n := make([]byte, maxPipe), maxPipe; err == nil && n == maxPipe; {
		_ = raw.Control(func(fd uintptr) { n, err = syscall.Read(int(fd), buf) }) // the pipe is open and non-blocking
		if err == nil {
			_, err = to.Write(buf[:n])
		}
	}
	if errors.Is(err, syscall.EAGAIN) {
		return nil
	}
	return err
}

// outputTail is a writer that keeps only the last 16 KiB.
type outputTail []byte

func (t *outputTail) Write(p []byte) (int, error) {
	const maxBytes = 16 << 10
	*t = append(*t, p...)
	*t = (*t)[max(len(*t)-maxBytes, 0):]
	return len(p), nil
}
