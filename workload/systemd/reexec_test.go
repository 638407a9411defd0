//go:build linux

package systemd

import (
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"time"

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
