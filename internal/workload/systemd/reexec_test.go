//go:build linux

package systemd

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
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

// On daemon-reexec a write to PID 1 first fails, and then its socket is gone. On a busy host, that lasts longer than the
// timeout of a call.
func TestCallWaitsUntilPID1IsBack(t *testing.T) {
	needSystemd(t)
	const timeout = 3 * time.Second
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
	time.AfterFunc(50*time.Millisecond, func() {
		_ = first.Close()
		time.AfterFunc(timeout, func() { relayOnce(t, socket) })
	})
	if err := b.sendWithin(ctxFor(t), timeout, pid1.Manager, "org.freedesktop.DBus.Peer.Ping", nil); err != nil {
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

// answerPings plays PID 1's part in the pings that begin a connection. It leaves the first other call unread.
func answerPings(conn net.Conn) error {
	raw, err := conn.(*net.UnixConn).SyscallConn()
	for err == nil {
		next := make([]byte, 256)
		err = raw.Read(func(fd uintptr) bool {
			_, _, err := syscall.Recvfrom(int(fd), next, syscall.MSG_PEEK)
			return !errors.Is(err, syscall.EAGAIN)
		})
		if !bytes.Contains(next, []byte("Ping")) {
			break
		}
		var ping *dbus.Message
		if ping, err = dbus.DecodeMessage(conn); err == nil {
			reply := dbus.Message{Type: dbus.TypeMethodReply, Headers: map[dbus.HeaderField]dbus.Variant{dbus.FieldReplySerial: dbus.MakeVariant(ping.Serial())}}
			err = reply.EncodeTo(conn, binary.LittleEndian)
		}
	}
	return err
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
			case authenticate(conn) != nil, answerPings(conn) != nil:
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
