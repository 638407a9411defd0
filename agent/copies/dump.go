package copies

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload"
)

// Ready reports whether a copy runs and is ready.
func (m *Manager) Ready(id workload.CopyID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.runners[id] != nil && m.runners[id].view.st.Ready
}

// Dump runs the command of an intent.Dump beside a copy. It returns nil only if the command has
// exited with 0, and w has all its output.
func (m *Manager) Dump(ctx context.Context, id workload.CopyID, argv []string, w io.Writer) error {
	null, err := os.Open(os.DevNull)
	if err != nil {
		return err
	}
	defer null.Close()
	return m.runDeclared(ctx, id, argv, null, w)
}

// runDeclared runs a command of an intent.Dump. The error of one that fails has the cause from its output.
func (m *Manager) runDeclared(ctx context.Context, id workload.CopyID, argv []string, stdin *os.File, stdout io.Writer) error {
	c := workload.Command{Stdin: stdin}
	for _, word := range argv {
		word, err := intent.Expand(word, func(name string) (string, error) { return "", errors.New("a dump has no placeholder " + name) })
		if err != nil {
			return err
		}
		c.Argv = append(c.Argv, word)
	}
	var said tail
	var exit workload.Exit
	err := collect(stdout, func(out *os.File) error {
		return collect(&said, func(errs *os.File) (err error) {
			c.Stdout, c.Stderr = out, errs
			exit, err = m.Attach(ctx, id, c, Override{})
			return err
		})
	})
	if err != nil || exit.Succeeded() {
		return err
	}
	return errors.New(workload.Reason(workload.Cause(m.cfg.Secrets.Redact(id.App, string(said))), workload.Brief(exit)))
}

// collect calls run with a pipe, and copies all that is written to it until run returns. It does
// not wait for EOF, because a leftover process may hold the pipe open.
func collect(to io.Writer, run func(*os.File) error) error {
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
			err = drain(to, r)
		}
		r.Close() // or the command would wait for a reader that has failed
		copied <- err
	}()
	err = run(w)
	_ = r.SetReadDeadline(time.Now()) // r may be closed already
	return cmp.Or(err, <-copied)
}

// maxPipe is the largest buffer that a process without privileges can give a pipe, by default.
const maxPipe = 1 << 20

// drain copies what a pipe holds now.
func drain(to io.Writer, pipe *os.File) error {
	raw, err := pipe.SyscallConn()
	for buf, n := make([]byte, maxPipe), maxPipe; err == nil && n == maxPipe; {
		_ = raw.Control(func(fd uintptr) { n, err = syscall.Read(int(fd), buf) }) // it is open, and does not block
		if err == nil {
			_, err = to.Write(buf[:n])
		}
	}
	if errors.Is(err, syscall.EAGAIN) {
		return nil
	}
	return err
}

// tail keeps the end of some output.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	const most = 16 << 10
	*t = append(*t, p...)
	*t = (*t)[max(len(*t)-most, 0):]
	return len(p), nil
}
