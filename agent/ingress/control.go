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

	"github.com/ganglion-mesh/ganglion/agent/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/helperproc"
)

const (
	// answerTime bounds one exchange on a control socket.
	answerTime = 5 * time.Second
	// maxAnswer bounds an answer, which root reads from a process without privileges.
	maxAnswer = 16 << 20
)

// request is the only message of a connection to a control socket. Agents and processes of
// different releases exchange it, so its fields only grow.
type request struct {
	Table        *proxy.Table `json:"table,omitempty"`       // nil: no change
	Certificates certificates `json:"certificates,omitzero"` // nil: no change
	Traffic      bool         `json:"traffic,omitempty"`
	Sockets      bool         `json:"sockets,omitempty"` // asks for the listening sockets
}

// answer follows one byte, which carries the sockets.
type answer struct {
	Ports   ports           `json:"ports,omitzero"` // at which the process accepts connections
	Why     string          `json:"why,omitempty"`  // why it cannot open them
	Traffic []proxy.Traffic `json:"traffic,omitempty"`

	sockets []net.Listener
}

func socketPath(dir string, slot int) string { return filepath.Join(dir, strconv.Itoa(slot)+".sock") }

// ask sends a request to the process of a slot. The caller closes the sockets of the answer.
func ask(ctx context.Context, dir string, slot int, r request) (a answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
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
	a.sockets = listenersIn(rights[:n])
	err = json.NewDecoder(io.LimitReader(conn, maxAnswer)).Decode(&a)
	return a, err
}

// listenersIn returns the listeners in a control message, and closes its other descriptors.
func listenersIn(rights []byte) (out []net.Listener) {
	messages, _ := unix.ParseSocketControlMessage(rights) // the kernel has written it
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

// listenControl replaces the control socket of a slot. Only the owner of dir can reach it.
func listenControl(dir string, slot int) (l *net.UnixListener, err error) {
	l, err = helperproc.Listen(socketPath(dir, slot))
	if err != nil {
		return nil, fmt.Errorf("open the control socket in %s: %w", dir, err)
	}
	return l, nil
}

// reply answers the request on a connection.
func reply(conn *net.UnixConn, handle func(request) answer) error {
	defer conn.Close()
	var r request
	if err := errors.Join(conn.SetDeadline(time.Now().Add(answerTime)), json.NewDecoder(conn).Decode(&r)); err != nil {
		return err
	}
	a := handle(r)
	var rights []byte
	for _, l := range a.sockets {
		fd, err := duplicate(l)
		if err != nil {
			continue // the soft end has closed it
		}
		defer unix.Close(fd)
		rights = append(rights, unix.UnixRights(fd)...)
	}
	if _, _, err := conn.WriteMsgUnix([]byte{0}, rights, nil); err != nil {
		return err
	}
	return json.NewEncoder(conn).Encode(a)
}

// duplicate returns another descriptor of a TCP listener. File.Fd would make the socket block, for
// all processes that have it.
func duplicate(l net.Listener) (fd int, err error) {
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		return 0, err
	}
	closed := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) })
	return fd, errors.Join(closed, err)
}
