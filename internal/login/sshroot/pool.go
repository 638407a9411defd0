// Package sshroot runs scripts as root on other machines, through the user's own ssh and sudo, and
// reaches their agents that way.
//
// The remote command line is a constant. A script and its arguments are sent on standard input, so no login shell parses
// them and ps does not show them. Agent, X11 and port forwarding are turned off.
package sshroot

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode"
)

// Pool keeps one authenticated connection to each destination until Close. It is safe for
// concurrent use.
type Pool struct {
	// Ask prompts the user for a password. It is nil if there is no terminal.
	Ask func(ctx context.Context, prompt string) (string, error)
	// Notify receives ssh's output while a login is slow, and a message when another host is tried.
	Notify func(text string)

	mu    sync.Mutex
	dir   string   // the directory of the control sockets
	dests []string // destinations used so far; each one's index names its control socket

	loginMu        sync.Mutex        // one login at a time may use the terminal; guards the passwords
	passwords      map[string]string // the sudo passwords, by destination
	latestPassword string
}

// CheckDestination refuses text that ssh would take for an option, or that a ProxyCommand would pass to a shell as more
// than one word.
func CheckDestination(dest string) error {
	odd := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("@._-:/[]%+", r)
	}
	if dest == "" || dest[0] == '-' || strings.Contains(dest, "@-") || strings.ContainsFunc(dest, odd) {
		return fmt.Errorf("destination %.80q: want HOST, USER@HOST or ssh://USER@HOST:PORT", dest)
	}
	return nil
}

// sshCommand returns the ssh command that runs remoteCommand at dest. It overrides the options in the user's ssh
// configuration that would interfere with stdin and stdout. If Close is never called, the ControlPersist timeout ends the
// connection.
func (p *Pool) sshCommand(ctx context.Context, dest string) (*exec.Cmd, error) {
	if err := CheckDestination(dest); err != nil {
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dir == "" {
		dir, err := os.MkdirTemp("/tmp", "ganglion-ssh-") // a path below TMPDIR may exceed the length limit of a socket address
		if err != nil {
			return nil, err
		}
		p.dir = dir
	}

	if !slices.Contains(p.dests, dest) {
		p.dests = append(p.dests, dest)
	}
	cmd := exec.CommandContext(ctx, "ssh", "-T", "-a", "-x", "-S", p.controlSocket(dest), "-o", "ControlMaster=auto", "-o", "ControlPersist=15m",
		"-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=5", "--", dest, remoteCommand)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // SIGTERM lets ssh restore the terminal before it exits
	cmd.WaitDelay = time.Second
	return cmd, nil
}

func (p *Pool) controlSocket(dest string) string {
	return filepath.Join(p.dir, strconv.Itoa(slices.Index(p.dests, dest)))
}

// Close ends all connections.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, dest := range p.dests {
		_ = exec.Command("ssh", "-F", os.DevNull, "-S", p.controlSocket(dest), "-O", "exit", "--", dest).Run() // fails if the connection has ended
	}
	_ = os.RemoveAll(p.dir) // best effort: the directory holds only control sockets
	p.dir, p.dests = "", nil
}

// Hostname returns the host name or address to which the user's ssh configuration resolves a destination, or "".
func Hostname(ctx context.Context, dest string) string {
	out, _ := exec.CommandContext(ctx, "ssh", "-G", "--", dest).Output()
	for line := range strings.Lines(string(out)) {
		if name, ok := strings.CutPrefix(line, "hostname "); ok {
			return strings.TrimSpace(name)
		}
	}
	return ""
}
