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

	"github.com/ganglion-mesh/ganglion/internal/textfile"
)

const (
	// readyMark ends the output of the login shell. From then on the script owns both streams.
	readyMark = "ganglion-is-root"
	// promptMark is sudo's prompt. The password is sent only after it, so it never reaches a script.
	promptMark = "ganglion-needs-password"
	// remoteCommand means the same to sh, bash, zsh, fish and csh. It does not spell promptMark,
	// because a login shell may print its commands.
	remoteCommand = `sh -c '[ "$(id -u)" = 0 ] && exec "$@"; exec sudo -S -p "$0-needs-password" "$@"' ganglion ` +
		`sh -c 'echo ` + readyMark + ` >&2; echo ` + readyMark + `; IFS= read -r s && eval "$(printf %b "$s")"'`

	// sshFailed is the exit code of ssh's own errors.
	sshFailed = 255
	// notFound is the exit code of a shell that lacks a program.
	notFound = 127
	// maxPrompts is how often sudo asks by default.
	maxPrompts = 3
)

// Script is a program for sh.
type Script struct {
	Text string
	Args []string // $1 and so on
	// Stdin may be nil. Run does not wait for a read of it to return.
	Stdin  io.Reader
	Stdout io.Writer // nil: dropped
	Stderr io.Writer // nil: its end goes into the error
}

// line encodes the script for remoteCommand.
func (s Script) line() string {
	words := []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH; export LC_ALL=C; set --"}
	for _, arg := range s.Args {
		words = append(words, "'"+strings.ReplaceAll(arg, "'", `'\''`)+"'")
	}
	return strings.NewReplacer(`\`, `\\`, "\n", `\n`).Replace(strings.Join(words, " ")+"\n"+s.Text) + "\n"
}

// ExitError is the failure of a script itself.
type ExitError struct {
	Code int
	Said string // the end of its standard error, as one line
}

func (e *ExitError) Error() string { return cmp.Or(e.Said, fmt.Sprint("exit status ", e.Code)) }

// Run runs a script as root. If ctx ends, the script goes on until it reads or writes.
func (p *Pool) Run(ctx context.Context, dest string, s Script) error {
	proc, err := p.start(ctx, dest, s)
	if err != nil {
		return err
	}
	defer proc.Close()
	defer context.AfterFunc(ctx, func() { proc.Close() })()
	go func() { // errors show in the script's exit code
		if s.Stdin != nil {
			_, _ = io.Copy(proc, s.Stdin)
		}
		_ = proc.CloseWrite()
	}()
	_, _ = io.Copy(cmp.Or(s.Stdout, io.Discard), proc)
	err = proc.wait()
	return cmp.Or(ctx.Err(), err)
}

// process is a running ssh. The connection is its standard input and output.
type process struct {
	*net.UnixConn
	dest   string
	stop   context.CancelFunc
	stderr *stderr
	ended  chan struct{}
	code   int // set when ended is closed
}

// start returns when the script has been sent. ctx bounds only that.
func (p *Pool) start(ctx context.Context, dest string, s Script) (*process, error) {
	p.starting.Lock()
	defer p.starting.Unlock()
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	proc := &process{dest: dest, stop: stop, stderr: &stderr{prompts: make(chan struct{}, 1), next: s.Stderr}, ended: make(chan struct{})}
	cmd, err := p.command(life, dest)
	if err == nil {
		err = proc.launch(cmd)
	}
	if err != nil {
		stop()
		return nil, fmt.Errorf("run ssh: %w", err)
	}
	if err = p.becomeRoot(ctx, dest, proc); err == nil {
		_, err = io.WriteString(proc, s.line())
	}
	if err != nil {
		proc.Close()
		return nil, err
	}
	return proc, nil
}

func (proc *process) launch(cmd *exec.Cmd) error {
	syscall.ForkLock.RLock() // macOS has no SOCK_CLOEXEC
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
		_ = cmd.Wait() // the code says it all
		proc.code = cmd.ProcessState.ExitCode()
		close(proc.ended)
	}()
	return nil
}

// becomeRoot answers sudo until the remote shell is ready. It has no limit, because ssh may be asking the user.
func (p *Pool) becomeRoot(ctx context.Context, dest string, proc *process) error {
	ready := make(chan bool, 1)
	go func() { ready <- skipTo(proc, readyMark+"\n") }() // ends with the connection
	slow := time.After(5 * time.Second)
	for prompts := 0; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-slow: // such as the address of a second factor
			if said := proc.stderr.last(3); said != "" && prompts == 0 {
				p.Notify(dest + ": " + said)
			}
		case <-proc.stderr.prompts:
			prompts++
			password, err := p.password(ctx, dest, prompts)
			if err != nil {
				return err
			}
			_, _ = io.WriteString(proc, password+"\n") // a broken connection ends skipTo
		case ok := <-ready:
			if ok {
				return nil
			}
			if <-proc.ended; proc.code == sshFailed {
				return fmt.Errorf("%s; see that ssh %s works", proc.stderr.last(1), dest)
			}
			return fmt.Errorf("become root: %s; log in as root, or as a user who may run sh with sudo", cmp.Or(proc.stderr.last(1), "the login runs no commands"))
		}
	}
}

// password returns the answer to the nth prompt of one sudo. It tries the latest password first.
func (p *Pool) password(ctx context.Context, dest string, nth int) (password string, err error) {
	password = cmp.Or(p.passwords[dest], p.latest)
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
	p.passwords[dest], p.latest = password, password
	return password, err
}

// skipTo reads up to the end of mark, and reports whether it came. Nothing follows the mark before
// the script is sent.
func skipTo(r io.Reader, mark string) bool {
	var seen []byte
	for buf := make([]byte, 4096); !bytes.Contains(seen, []byte(mark)); {
		n, err := r.Read(buf)
		if err != nil {
			return false
		}
		seen = append(seen[max(0, len(seen)-len(mark)):], buf[:n]...)
	}
	return true
}

// wait returns the outcome of the script.
func (proc *process) wait() error {
	switch <-proc.ended; proc.code {
	case 0:
		return nil
	case sshFailed, -1:
		return errors.New(textfile.OneLine("the connection of ssh has ended " + proc.stderr.last(1)))
	}
	return &ExitError{proc.code, proc.stderr.last(4)}
}

// Close ends ssh, and waits for that.
func (proc *process) Close() error {
	err := proc.UnixConn.Close()
	proc.stop()
	<-proc.ended
	return err
}
