//go:build linux

package systemd

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// relayOnce passes the first connection at a socket on to PID 1, and then removes the socket.
func relayOnce(t *testing.T, socket string) <-chan *net.UnixConn {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Error(err)
		return nil
	}
	accepted := make(chan *net.UnixConn, 1)
	go func() {
		near, err := l.AcceptUnix()
		_ = l.Close()
		if err != nil {
			return
		}
		accepted <- near
		if far, err := net.Dial("unix", pid1.Socket); err == nil {
			defer far.Close()
			go func() { _, _ = io.Copy(near, far) }()
			_, _ = io.Copy(far, near)
		}
	}()
	return accepted
}

// On daemon-reexec a write to PID 1 first fails, and then its socket is gone for a moment.
func TestCallWaitsUntilPID1IsBack(t *testing.T) {
	needSystemd(t)
	socket := filepath.Join(t.TempDir(), "private")
	accepted := relayOnce(t, socket)
	b := newBus(socket, slog.New(slog.DiscardHandler))
	defer b.close()
	if _, err := b.environment(ctxFor(t)); err != nil {
		t.Fatal(err)
	}
	first := <-accepted
	if err := first.CloseRead(); err != nil {
		t.Fatal(err)
	}
	const step = 50 * time.Millisecond
	time.AfterFunc(step, func() {
		_ = first.Close()
		time.AfterFunc(step, func() { relayOnce(t, socket) })
	})
	if _, err := b.environment(ctxFor(t)); err != nil {
		t.Error(err)
	}
}

// authenticate plays PID 1's part in the authentication of D-Bus. It reads no byte of the first message.
func authenticate(conn net.Conn) error {
	for line, next := "", make([]byte, 1); line != "BEGIN\r\n"; {
		if strings.HasSuffix(line, "\n") {
			answer := "OK 0123456789abcdef0123456789abcdef"
			switch strings.Trim(line, "\x00\r\n") {
			case "AUTH":
				answer = "REJECTED EXTERNAL"
			case "NEGOTIATE_UNIX_FD":
				answer = "AGREE_UNIX_FD"
			}
			fmt.Fprint(conn, answer+"\r\n")
			line = ""
		}
		if _, err := conn.Read(next); err != nil {
			return err
		}
		line += string(next)
	}
	return nil
}

// On daemon-reexec PID 1 closes its connections, with or without having read the last call. A signal must be sent again
// in the second case, and must not in the first.
func TestSignalIsRepeatedOnlyIfPID1HasNotReadIt(t *testing.T) {
	listener, err := net.Listen("unix", filepath.Join(t.TempDir(), "private"))
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	callsRead := 0
	serving.Go(func() {
		for first := true; ; first = false {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			switch {
			case authenticate(conn) != nil:
			case first:
				conn.Read(make([]byte, 1)) // the call has arrived, and its rest stays unread
			default:
				if _, err := dbus.DecodeMessage(conn); err == nil {
					callsRead++
				}
			}
			conn.Close()
		}
	})

	b := newBus(listener.Addr().String(), slog.New(slog.DiscardHandler))
	err = b.kill(ctxFor(t), "web.service", "main", 9)
	b.close()
	listener.Close()
	serving.Wait()
	if callsRead != 1 || err == nil {
		t.Errorf("PID 1 has read %d calls and answered none, and the error is %v; want one call and an error", callsRead, err)
	}
}
