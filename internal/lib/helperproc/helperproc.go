// Package helperproc starts the agent's helper processes, and reaches their control sockets. The path of
// such a socket may be longer than the kernel takes in an address.
package helperproc

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
)

// Command returns the command for a helper process that may outlive the agent. The process has its own session and an empty
// environment, and runs in / so that it keeps no other directory busy.
func Command(argv []string) *exec.Cmd {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = "/", []string{}, &syscall.SysProcAttr{Setsid: true}
	return cmd
}

// maxSocketPath is the longest path that fits into a Unix socket address on every system.
const maxSocketPath = 103

// withSocketAddr calls f with a socket address for path. A path that is too long is reached through a file descriptor
// of its directory.
func withSocketAddr(path string, f func(*net.UnixAddr) error) error {
	if len(path) > maxSocketPath {
		dir, err := os.Open(filepath.Dir(path))
		if err != nil {
			return err
		}
		defer dir.Close()
		path = "/proc/self/fd/" + strconv.Itoa(int(dir.Fd())) + "/" + filepath.Base(path)
	}
	return f(&net.UnixAddr{Net: "unix", Name: path})
}

// Dial connects to the socket at path.
func Dial(ctx context.Context, path string) (conn *net.UnixConn, err error) {
	err = withSocketAddr(path, func(addr *net.UnixAddr) error {
		c, err := new(net.Dialer).DialContext(ctx, addr.Net, addr.Name)
		conn, _ = c.(*net.UnixConn)
		return err
	})
	return conn, err
}

// Listen listens on a Unix socket at path, replacing any file there. Closing the listener does not remove the file.
func Listen(path string) (l *net.UnixListener, err error) {
	if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	err = withSocketAddr(path, func(addr *net.UnixAddr) (err error) {
		if l, err = net.ListenUnix(addr.Net, addr); err == nil {
			l.SetUnlinkOnClose(false)
		}
		return err
	})
	return l, err
}
