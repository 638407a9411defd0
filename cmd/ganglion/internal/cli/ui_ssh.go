package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// sshTunnel reaches the socket of another host's agent through the user's own ssh, with the
// user's configuration, keys and prompts. It runs no program on that host.
type sshTunnel struct {
	host   string
	socket string
}

// run opens the ssh tunnel, and passes a client of the remote agent to the callback. The callback's context is cancelled
// when ssh exits.
func (t sshTunnel) run(ctx context.Context, c *cli, callback func(context.Context, *client.Client) error) error {
	if t.host == "" || strings.HasPrefix(t.host, "-") {
		return usagef("ui: --host %q: want a destination of ssh, such as h1 or root@h1", t.host)
	}
	if !filepath.IsAbs(t.socket) || strings.Contains(t.socket, ":") {
		return usagef("ui: --socket %q: want an absolute path without a colon", t.socket)
	}

	dir, err := os.MkdirTemp("/tmp", "ganglion-ui-") // a private directory in /tmp, because TMPDIR may be too long for a socket path
	if err != nil {
		return fmt.Errorf("ui: %w", err)
	}
	defer os.RemoveAll(dir) //nolint:errcheck // it holds only the socket
	local := filepath.Join(dir, "agent.sock")

	tunnel, end := context.WithCancel(ctx)
	ssh := t.sshCommand(tunnel, local)
	ssh.Stderr = c.errs
	if err := ssh.Start(); err != nil {
		end()
		return fmt.Errorf("ui: --host needs the ssh command: %w", err)
	}
	exit := make(chan error, 1)
	go func() {
		err := ssh.Wait()
		end()
		exit <- err
	}()

	err = t.awaitTunnelAndRun(tunnel, local, callback)
	broke := tunnel.Err() != nil
	end()
	switch why := <-exit; {
	case ctx.Err() != nil:
		return nil
	case broke:
		return fmt.Errorf("ui: ssh to %s has ended (%w); see that ssh %s works, and run this again", t.host, cmp.Or(why, errors.New("exit status 0")), t.host)
	}
	return err
}

// sshCommand returns the ssh command that forwards the local socket. It overrides the options of a user's configuration
// that would hand the forwarding to another process, or drop it.
func (t sshTunnel) sshCommand(ctx context.Context, local string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "ssh", "-N", "-o", "ControlPath=none", "-o", "ClearAllForwardings=no", "-o", "ServerAliveInterval=10",
		"-L", local+":"+t.socket, "--", t.host)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // SIGTERM lets ssh restore the terminal before it exits
	cmd.WaitDelay = time.Second
	return cmd
}

// awaitTunnelAndRun waits until ssh listens on the local socket, checks the agent, and runs the callback. The wait has no timeout,
// because ssh may be asking for a password.
func (t sshTunnel) awaitTunnelAndRun(ctx context.Context, local string, callback func(context.Context, *client.Client) error) error {
	for !isListening(local) {
		if !sleep.For(ctx, 20*time.Millisecond) {
			return ctx.Err()
		}
	}
	mesh := client.New(client.Config{Addr: "unix:" + local})
	if err := checkAgentInMesh(ctx, mesh); isCode(err, api.CodeNoMesh) {
		return err
	} else if err != nil {
		return fmt.Errorf("ui: ssh reaches %s, but not its agent at %s: the agent must run, "+
			"your user there must be root or in the group ganglion, and sshd must allow forwarding", t.host, t.socket)
	}
	return callback(ctx, mesh)
}

func isListening(socket string) bool {
	conn, err := net.Dial("unix", socket)
	if err == nil {
		conn.Close()
	}
	return err == nil
}
