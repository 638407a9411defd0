package rig

import (
	"context"
	"net"
	"runtime"
	"syscall"

	"github.com/vishvananda/netns"
)

// Dial connects to an IP address and port as a program of the host would.
func (h *Host) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return DialIn(ctx, h.Netns(), network, addr)
}

// DialIn connects to an IP address and port from the network namespace at a path.
func DialIn(ctx context.Context, path, network, addr string) (conn net.Conn, err error) {
	err = In(path, func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// ListenIn listens in the network namespace at a path.
func ListenIn(path, network, addr string) (l net.Listener, err error) {
	err = In(path, func() (err error) {
		l, err = net.Listen(network, addr)
		return err
	})
	return l, err
}

// In runs f in the network namespace at a path. The sockets that f makes stay there.
func In(path string, f func() error) error {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	onSpareThread(func() {
		if err = netns.Set(ns); err == nil {
			err = f()
		}
	})
	return err
}

// onSpareThread runs f on a thread that ends afterwards. It is never the main thread, whose
// namespace makes a process count as one of a host.
func onSpareThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if syscall.Gettid() != syscall.Getpid() {
			f()
			return
		}
		defer runtime.UnlockOSThread()
		onSpareThread(f)
	}()
	<-done
}
