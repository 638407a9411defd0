package ingress

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// portOpener opens the listening sockets of an ingress process, or takes them over from its predecessor.
type portOpener struct {
	dir          string
	otherProcess int // number (0 or 1) of the other ingress process, whose sockets may be taken over
	bind         string
	ports        ports

	socket, socketOwner string // cache: the socket that last blocked a port, and the process that has it
}

// open returns a listener for each port, or none on an error. It shares the predecessor's sockets if possible, so that no
// pending connection is lost.
func (o *portOpener) open(ctx context.Context) ([]net.Listener, error) {
	earlier, _ := callProcess(ctx, o.dir, o.otherProcess, controlRequest{Sockets: true}) // usually there is no predecessor
	unused, out := earlier.sockets, []net.Listener{}
	defer func() {
		for _, l := range unused {
			l.Close()
		}
	}()

	var plain net.ListenConfig
	plain.SetMultipathTCP(false)
	if o.bind != "" {
		plain.Control = sharePort
	}
	for i, port := range o.ports {
		if at := slices.IndexFunc(unused, func(l net.Listener) bool {
			addr, ok := l.Addr().(*net.TCPAddr)
			return ok && addr.Port == port
		}); at >= 0 {
			out = append(out, unused[at])
			unused = slices.Delete(unused, at, at+1)
			continue
		}
		l, err := plain.Listen(ctx, "tcp", net.JoinHostPort(o.bind, strconv.Itoa(port)))
		if err != nil {
			unused = append(unused, out...)
			return nil, o.explainListenError(port, portKeys[i], err)
		}
		out = append(out, l)
	}
	return out, nil
}

// sharePort sets SO_REUSEPORT, so that several hosts on one machine, as in ganglion dev, can listen on the same port.
func sharePort(_, _ string, socket syscall.RawConn) (err error) {
	closed := socket.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
	return errors.Join(closed, err)
}

func (o *portOpener) explainListenError(port int, key string, err error) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		if socket := listeningSocketName(port); socket != o.socket || o.socketOwner == "" { // cached, because finding the socket's process reads all of /proc
			o.socket, o.socketOwner = socket, processWithSocket(socket)
		}
		return fmt.Errorf("%s has port %d, which the ingress needs: stop that program, or set %s in the ingress block", o.socketOwner, port, key)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("the ingress may not open port %d: run the agent as root, or set %s in the ingress block to 1024 or more", port, key)
	}
	return fmt.Errorf("the ingress cannot open port %d: %w", port, err)
}

// listeningSocketName returns the name that /proc gives the socket that listens at a port; empty if there is none.
func listeningSocketName(port int) string {
	for _, path := range []string{"/proc/self/net/tcp", "/proc/self/net/tcp6"} {
		f, err := os.Open(path)
		if err != nil {
			continue
		}
		inode := listenerInode(f, port)
		if f.Close(); inode != "" {
			return "socket:[" + inode + "]"
		}
	}
	return ""
}

// listenerInode returns the inode of a port's listener in a table such as /proc/net/tcp, or "". The kernel lists listeners
// first, so the scan stops before the connections of a busy host.
func listenerInode(table io.Reader, port int) string {
	const local, state, inode, listens = 1, 3, 9, "0A"
	lines := bufio.NewScanner(table)
	for lines.Scan(); lines.Scan(); { // the first Scan skips the header line
		f := strings.Fields(lines.Text())
		if len(f) <= inode || f[state] != listens {
			break
		}
		if strings.HasSuffix(f[local], fmt.Sprintf(":%04X", port)) {
			return f[inode]
		}
	}
	return ""
}

// processWithSocket describes a process that has the named socket open, for an error message.
func processWithSocket(socket string) string {
	descriptors, _ := filepath.Glob("/proc/[0-9]*/fd/*") // the pattern is valid
	for _, path := range descriptors {
		if target, err := os.Readlink(path); err == nil && target == socket {
			dir := filepath.Dir(filepath.Dir(path))
			name, _ := os.ReadFile(dir + "/comm") // the process may have just exited
			return fmt.Sprintf("process %s (%+q)", filepath.Base(dir), strings.TrimSpace(string(name)))
		}
	}
	return "another program"
}
