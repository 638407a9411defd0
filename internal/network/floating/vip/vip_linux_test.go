package vip

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func TestInterruptedNetlinkDumpIsRetried(t *testing.T) {
	for _, c := range []struct {
		interrupted, asked int
		err                error
	}{
		{0, 1, nil}, {3, 4, nil}, {listTries, listTries, netlink.ErrDumpInterrupted},
	} {
		asked := 0
		got, err := retryInterrupted(func() (int, error) {
			if asked++; asked <= c.interrupted {
				return 0, netlink.ErrDumpInterrupted
			}
			return 7, nil
		})
		if !errors.Is(err, c.err) || asked != c.asked || err == nil && got != 7 {
			t.Errorf("interrupted %d times: asked %d times, got %d, %v", c.interrupted, asked, got, err)
		}
	}
	asked, broken := 0, errors.New("no buffer space available")
	if _, err := retryInterrupted(func() (int, error) { asked++; return 0, broken }); !errors.Is(err, broken) || asked != 1 {
		t.Errorf("another error: asked %d times, %v", asked, err)
	}
}

// A watch ends with its context, though nothing changes.
func TestWatchEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- (AddressManager{}).Watch(ctx, func() {}) }()
	cancel()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("it does not end")
	}
}

// A connection is busy from a request to its answer, and not while it is merely kept alive.
func TestConnectionIsBusyOnlyDuringARequest(t *testing.T) {
	addr := netip.MustParseAddr("127.88.0.201") // no other test has connections there
	l, err := net.Listen("tcp", addr.String()+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	if !(AddressManager{}).Busy(addr) || (AddressManager{}).Busy(addr.Next()) {
		t.Error("want a new connection to be busy, at its own address alone")
	}
	for range 2 {
		for _, from := range []net.Conn{client, server} {
			to := map[net.Conn]net.Conn{client: server, server: client}[from]
			sent := false
			waittest.Until(t, "busy only after the client's turn", func() bool {
				if sent && (AddressManager{}).Busy(addr) == (from == client) {
					return true
				}
				from.Write([]byte{1}) // again, because the kernel's clock has ticks of milliseconds
				_, err := io.ReadFull(to, make([]byte, 1))
				sent = err == nil
				return false
			})
		}
	}
}
