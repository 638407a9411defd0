package sshroot

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/shellquote"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

const (
	// readyMark is printed on stdout and stderr once the remote shell is root. All later output belongs to the script.
	readyMark = "ganglion-is-root"
	// promptMark is sudo's prompt. The password is sent only after it, so it never reaches a script.
	promptMark = "ganglion-needs-password"
	// remoteCommand becomes root, and then runs the script that it reads from stdin. It works the same in sh, bash, zsh,
	// fish and csh. It does not contain promptMark literally, because a login shell may echo its commands.
	remoteCommand = `sh -c '[ "$(id -u)" = 0 ] && exec "$@"; exec sudo -S -p "$0-needs-password" "$@"' ganglion ` +
		`sh -c 'echo ` + readyMark + ` >&2; echo ` + readyMark + `; IFS= read -r s && eval "$(printf %b "$s")"'`

	// exitSSHFailed is the exit code of ssh's own errors.
	exitSSHFailed = 255
	// exitNotFound is the exit code of a shell that cannot find a program.
	exitNotFound = 127
	// maxPrompts is how often sudo asks for a password by default.
	maxPrompts = 3
)

// Script is a program for sh.
type Script struct {
	Text string
	Args []string // the script's positional parameters: $1, $2, …
	// Stdin is the script's standard input, and may be nil. Run may return while a read from Stdin is still blocked.
	Stdin  io.Reader
	Stdout io.Writer // the script's standard output; discarded if nil
	Stderr io.Writer // the script's standard error; if nil, its last lines go into the error
}

// encode returns the script and its arguments as the single line that remoteCommand reads.
func (s Script) encode() string {
	setup := "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH; export LC_ALL=C; set -- " + shellquote.Join(s.Args...)
	return strings.NewReplacer(`\`, `\\`, "\n", `\n`).Replace(setup+"\n"+s.Text) + "\n"
}

// ExitError reports that a script ran and exited with a code other than 0.
type ExitError struct {
	Code int
	Said string // the last lines of the script's standard error, joined into one
}

func (e *ExitError) Error() string { return cmp.Or(e.Said, fmt.Sprint("exit status ", e.Code)) }

// Run runs a script as root at dest. If ctx ends, Run returns, but the remote script continues until it next reads or
// writes.
func (p *Pool) Run(ctx context.Context, dest string, s Script) error {
	proc, err := p.startScript(ctx, dest, s)
	if err != nil {
		return err
	}
	defer proc.Close()
	defer context.AfterFunc(ctx, func() { proc.Close() })()

	go func() { // feed stdin; a failure to do so shows in the script's exit code
		if s.Stdin != nil {
			_, _ = io.Copy(proc, s.Stdin)
		}
		_ = proc.CloseWrite()
	}()
	_, _ = io.Copy(cmp.Or(s.Stdout, io.Discard), proc)
	err = proc.wait()
	return cmp.Or(ctx.Err(), err)
}

// sshProcess is a running ssh. It is also a net.Conn to the standard input and output of that process.
type sshProcess struct {
	*net.UnixConn
	dest   string
	stop   context.CancelFunc
	stderr *stderrWatcher
	ended  chan struct{}
	code   int // exit code of ssh; valid only after the process has exited
}

// startScript starts ssh, becomes root and sends the script. ctx limits only these steps, not the script's run.
func (p *Pool) startScript(ctx context.Context, dest string, s Script) (*sshProcess, error) {
	p.loginMu.Lock()
	defer p.loginMu.Unlock()

	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	proc := &sshProcess{dest: dest, stop: stop, stderr: &stderrWatcher{prompts: make(chan struct{}, 1), scriptErr: s.Stderr}, ended: make(chan struct{})}
	cmd, err := p.sshCommand(life, dest)
	if err == nil {
		err = proc.launch(cmd)
	}
	if err != nil {
		stop()
		return nil, fmt.Errorf("run ssh: %w", err)
	}

	if err = p.becomeRoot(ctx, dest, proc); err == nil {
		_, err = io.WriteString(proc, s.encode())
	}
	if err != nil {
		proc.Close()
		return nil, err
	}
	return proc, nil
}

func (proc *sshProcess) launch(cmd *exec.Cmd) error {
	syscall.ForkLock.RLock() // block forks until close-on-exec is set: macOS has no SOCK_CLOEXEC
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return err
	}

	ours, theirs := os.NewFile(uintptr(pair[0]), "ssh"), os.NewFile(uintptr(pair[1]), "ssh")
	defer ours.Close()
	defer theirs.Close()
	conn, err := net.FileConn(ours)
	if err != nil {
		return err
	}
	proc.UnixConn = conn.(*net.UnixConn)

	cmd.Stdin, cmd.Stdout, cmd.Stderr = theirs, theirs, proc.stderr
	if err := cmd.Start(); err != nil {
		conn.Close()
		return err
	}
	go func() {
		_ = cmd.Wait() // the exit code is read below
		proc.code = cmd.ProcessState.ExitCode()
		close(proc.ended)
	}()
	return nil
}

// becomeRoot answers sudo's password prompts until the remote shell is ready. It has no timeout, because ssh may be
// prompting the user.
func (p *Pool) becomeRoot(ctx context.Context, dest string, proc *sshProcess) error {
	ready := make(chan bool, 1)
	var printed string // stdout of a login that never printed readyMark; valid after a receive from ready
	go func() {        // this goroutine exits at the latest when the connection closes
		var found bool
		printed, found = skipPast(proc, readyMark+"\n")
		ready <- found
	}()
	slow := time.After(5 * time.Second)
	for prompts := 0; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-slow: // show ssh's output, which may be the URL for a second factor
			if said := proc.stderr.lastLines(3); said != "" && prompts == 0 {
				p.Notify(dest + ": " + said)
			}
		case <-proc.stderr.prompts:
			prompts++
			password, err := p.sudoPassword(ctx, dest, prompts)
			if err != nil {
				return err
			}
			_, _ = io.WriteString(proc, password+"\n") // if the connection is broken, skipPast fails and reports it
		case ok := <-ready:
			if ok {
				return nil
			}
			if <-proc.ended; proc.code == exitSSHFailed {
				return fmt.Errorf("%s; see that ssh %s works", proc.stderr.lastLines(1), dest)
			}
			return becomeRootError(dest, lastLines(printed, 1), proc.stderr.lastLines(1))
		}
	}
}

// becomeRootError returns the error for an ssh session that ended without getting a root shell. The last two arguments are
// the session's final lines of output.
func becomeRootError(dest, stdout, stderr string) error {
	// On cloud images, logging in as root only runs a forced command, which prints the user to log in as.
	if rootFirstSortKey(dest) == 0 && stdout != "" {
		return fmt.Errorf("become root: the host runs no commands for root, and says: %s; log in as a user who may run sh with sudo", stdout)
	}
	return fmt.Errorf("become root: %s; log in as root, or as a user who may run sh with sudo", cmp.Or(stderr, stdout, "the login runs no commands"))
}

// sudoPassword returns the answer to the nth prompt of one sudo call. For the first prompt it tries a password that was
// entered before.
func (p *Pool) sudoPassword(ctx context.Context, dest string, nth int) (password string, err error) {
	password = cmp.Or(p.passwords[dest], p.latestPassword)
	switch {
	case p.Ask == nil:
		return "", errors.New("sudo wants a password, and there is no terminal to ask on; run this at a terminal, log in as root, or give the user NOPASSWD")
	case nth > maxPrompts:
		return "", errors.New("sudo has refused the password")
	case nth > 1:
		password, err = p.Ask(ctx, "That was refused. Password for sudo at "+dest+": ")
	case password == "":
		password, err = p.Ask(ctx, "Password for sudo at "+dest+": ")
	}

	if p.passwords == nil {
		p.passwords = map[string]string{}
	}
	p.passwords[dest], p.latestPassword = password, password
	return password, err
}

// skipPast reads and discards input until it has seen mark. If the input ends first, it returns the last bytes read. It
// never consumes the script's output, because the remote side prints nothing after the mark until the script is sent.
func skipPast(r io.Reader, mark string) (tail string, found bool) {
	var seen []byte
	for buf := make([]byte, 4096); !bytes.Contains(seen, []byte(mark)); {
		n, err := r.Read(buf)
		if err != nil {
			return string(seen), false
		}
		seen = append(seen[max(0, len(seen)-maxStderrTail):], buf[:n]...)
	}
	return "", true
}

// wait waits until ssh exits, and returns the outcome of the script.
func (proc *sshProcess) wait() error {
	switch <-proc.ended; proc.code {
	case 0:
		return nil
	case exitSSHFailed, -1:
		return errors.New(textfile.OneLine("the connection of ssh has ended " + proc.stderr.lastLines(1)))
	}
	return &ExitError{proc.code, proc.stderr.lastLines(4)}
}

// Close stops ssh, and waits until it has exited.
func (proc *sshProcess) Close() error {
	err := proc.UnixConn.Close()
	proc.stop()
	<-proc.ended
	return err
}
