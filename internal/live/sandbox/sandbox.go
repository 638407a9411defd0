// Package sandbox runs a user's static program once: it writes the input to the program's standard
// input, and returns its standard output. The program has no network, no files, and limits on time,
// memory and output. DESIGN.md says how each is enforced.
//
// Errors are one line about the program, such as "it ran for more than 1s".
package sandbox

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// MaxProgram is the size of the largest program, in bytes. It must admit ganglion itself, which the demo runs as one.
const MaxProgram = 96 << 20

// Limits bounds one run.
type Limits struct {
	Time   time.Duration // limit on wall-clock time; default 1 s
	Memory int64         // limit on resident memory, in bytes; default 256 MiB
	Output int           // limit in bytes on each of standard output and standard error; default 2 MiB
}

// Human-readable names of the sandbox's protections, for reporting those that this host cannot enforce.
const (
	ownUser     = "an unprivileged user of its own"
	emptyRoot   = "an empty root directory"
	ownPIDs     = "a PID namespace of its own"
	noAccess    = "the ban on network, files and new processes"
	memoryLimit = "the limit on memory"
)

// Program is an executable that was loaded for running in the sandbox. It has a private duplicate of the file.
type Program struct {
	mu   sync.RWMutex // each run holds it for reading
	file *executable  // nil after Close
}

// Load reads an executable from r into a private file. It refuses one that is larger than MaxProgram, or that this machine
// cannot run.
func Load(r io.Reader) (*Program, error) {
	file, err := newExecutable()
	if err != nil {
		return nil, fmt.Errorf("it cannot be loaded: %w", err)
	}
	if err := file.load(r); err != nil {
		_ = file.close()
		return nil, err
	}
	return &Program{file: file}, nil
}

func (e *executable) load(r io.Reader) error {
	n, err := io.Copy(e.file, io.LimitReader(r, MaxProgram+1))
	if err != nil {
		return fmt.Errorf("it cannot be loaded: %w", err)
	}
	if n > MaxProgram {
		return fmt.Errorf("it is larger than %s; strip it (Go: -ldflags='-s -w')", bytesize.Binary(MaxProgram))
	}

	arch, err := Arch(e.file)
	switch {
	case err != nil && runtime.GOOS == "linux": // require a valid ELF file only on Linux; macOS, for example, uses Mach-O
		return err
	case err == nil && (runtime.GOOS != "linux" || arch != runtime.GOARCH):
		return fmt.Errorf("it is built for linux/%s; build it for this machine, %s/%s", arch, runtime.GOOS, runtime.GOARCH)
	}
	if err := e.seal(); err != nil {
		return fmt.Errorf("it cannot be loaded: %w", err)
	}
	return nil
}

// Close waits for the runs in progress, and frees the loaded executable.
func (p *Program) Close() (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file != nil {
		err, p.file = p.file.close(), nil
	}
	return err
}

// Run runs the program, and returns its output if it exits with status 0 within the limits. The
// process has been reaped when Run returns. Run is safe for concurrent use.
func (p *Program) Run(ctx context.Context, input []byte, limits Limits) (output []byte, err error) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.file == nil {
		return nil, errors.New("it is closed")
	}

	limits = Limits{cmp.Or(limits.Time, time.Second), cmp.Or(limits.Memory, 256<<20), cmp.Or(limits.Output, 2<<20)}
	running, kill := context.WithTimeoutCause(ctx, limits.Time, fmt.Errorf("it ran for more than %s", limits.Time))
	defer kill()
	stdout, stderr := &outputCapture{limit: limits.Output, kill: kill}, &outputCapture{limit: limits.Output, kill: kill}
	status, err := p.file.run(running, bytes.NewReader(input), stdout, stderr, limits)

	switch {
	case stdout.full || stderr.full: // stderr may have overflowed with the stack trace of a fatal error
		return nil, cmp.Or(limitErrorFromStderr(string(stderr.data), limits), fmt.Errorf("it printed more than %s", bytesize.Binary(int64(limits.Output))))
	case err == nil && status.ExitStatus() == 0:
		return stdout.data, nil
	case ctx.Err() != nil:
		return nil, fmt.Errorf("it was stopped: %w", context.Cause(ctx))
	case err != nil:
		return nil, err
	}
	return nil, explainExit(status, string(stderr.data), limits)
}

// environment returns the whole environment of a sandboxed program. It makes the Go runtime collect garbage before the
// memory limit is reached.
func (l Limits) environment() []string {
	return []string{"GOMAXPROCS=1", "GOMEMLIMIT=" + strconv.FormatInt(l.Memory/4*3, 10)}
}

func (l Limits) memoryError() error {
	return fmt.Errorf("it used more than %s of memory", bytesize.Binary(l.Memory))
}

// outputCapture collects stdout or stderr of a program, and kills the program when the output exceeds the limit.
type outputCapture struct {
	data  []byte
	limit int
	full  bool
	kill  func()
}

// Write implements io.Writer.
func (c *outputCapture) Write(p []byte) (int, error) {
	if len(p) > c.limit-len(c.data) {
		c.full = true
		c.kill()
		return 0, io.ErrShortWrite
	}
	c.data = append(c.data, p...)
	return len(p), nil
}
