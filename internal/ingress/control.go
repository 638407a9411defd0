package ingress

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/helperproc"
)

const (
	// controlTimeout bounds one request and its answer on the control socket of an ingress process.
	controlTimeout = 5 * time.Second
	// maxAnswerBytes bounds the size of an answer, because the agent runs as root and reads it from an unprivileged process.
	maxAnswerBytes = 16 << 20
)

// controlRequest is the one message that a client sends on a connection to an ingress process's control socket. Agents and
// processes of different releases exchange it, so fields may only be added.
type controlRequest struct {
	Table        *proxy.Table `json:"table,omitempty"`       // the new routing table; nil keeps the current one
	Certificates certificates `json:"certificates,omitzero"` // the new certificates; nil keeps the current ones
	Traffic      bool         `json:"traffic,omitempty"`
	Sockets      bool         `json:"sockets,omitempty"`     // asks for the listening sockets
	RequestsOf   string       `json:"requests_of,omitempty"` // asks for the stored requests of this app
}

// controlAnswer is the ingress process's reply to a controlRequest. On the wire it follows one byte that carries the
// sockets' file descriptors.
type controlAnswer struct {
	Ports    ports           `json:"ports,omitzero"` // ports on which the process accepts connections
	Why      string          `json:"why,omitempty"`  // why the process cannot open its ports
	Traffic  []proxy.Traffic `json:"traffic,omitempty"`
	Requests proxy.Records   `json:"requests,omitzero"` // nil from a process of a release that stores none

	sockets []net.Listener
}

func socketPath(dir string, slot int) string { return filepath.Join(dir, strconv.Itoa(slot)+".sock") }

// callProcess sends a request to one of the two ingress processes, number 0 or 1, over its control socket. The response can
// carry that process's listening sockets, which the caller must close.
func callProcess(ctx context.Context, dir string, slot int, r controlRequest) (a controlAnswer, err error) {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	conn, err := helperproc.Dial(ctx, socketPath(dir, slot))
	if err != nil {
		return a, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()

	if err := json.NewEncoder(conn).Encode(r); err != nil {
		return a, err
	}

	var rights []byte
	if r.Sockets {
		rights = make([]byte, len(ports{})*unix.CmsgSpace(4))
	}
	_, n, _, _, err := conn.ReadMsgUnix(make([]byte, 1), rights)
	if err != nil {
		return a, err
	}
	a.sockets = listenersFromUnixRights(rights[:n])
	err = json.NewDecoder(io.LimitReader(conn, maxAnswerBytes)).Decode(&a)
	return a, err
}

// listenersFromUnixRights returns the listeners in a control message, and closes its other descriptors.
func listenersFromUnixRights(rights []byte) (out []net.Listener) {
	messages, _ := unix.ParseSocketControlMessage(rights) // the kernel wrote the message, so it is well-formed
	for _, m := range messages {
		fds, _ := unix.ParseUnixRights(&m)
		for _, fd := range fds {
			f := os.NewFile(uintptr(fd), "socket")
			if l, err := net.FileListener(f); err == nil {
				out = append(out, l)
			}
			f.Close()
		}
	}
	return out
}

// listenControl creates the control socket of ingress process 0 or 1, replacing any stale one. Only the directory's owner
// can connect to it.
func listenControl(dir string, slot int) (l *net.UnixListener, err error) {
	l, err = helperproc.Listen(socketPath(dir, slot))
	if err != nil {
		return nil, fmt.Errorf("open the control socket in %s: %w", dir, err)
	}
	return l, nil
}

// answerRequest reads one request from a control connection, passes it to handle, and writes the answer.
func answerRequest(conn *net.UnixConn, handle func(controlRequest) controlAnswer) error {
	defer conn.Close()
	var r controlRequest
	if err := errors.Join(conn.SetDeadline(time.Now().Add(controlTimeout)), json.NewDecoder(conn).Decode(&r)); err != nil {
		return err
	}

	a := handle(r)
	var rights []byte
	for _, l := range a.sockets {
		fd, err := dupListenerFD(l)
		if err != nil {
			continue // the graceful shutdown has already closed this listener
		}
		defer unix.Close(fd)
		rights = append(rights, unix.UnixRights(fd)...)
	}

	if _, _, err := conn.WriteMsgUnix([]byte{0}, rights, nil); err != nil {
		return err
	}
	return json.NewEncoder(conn).Encode(a)
}

// dupListenerFD returns a duplicate descriptor of a TCP listener. It avoids File.Fd, which would switch the socket to
// blocking mode for all processes that share it.
func dupListenerFD(l net.Listener) (fd int, err error) {
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		return 0, err
	}
	closed := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) })
	return fd, errors.Join(closed, err)
}
