package natsserver

import (
	"context"
	"io"
	"net"
	"testing"
)

// The relay forwards connections up to its limit, and closes them when it ends.
func TestRelayForwardsConnectionsUpToItsLimit(t *testing.T) {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	front, back := listen(), listen()
	go func() { // echoes
		for {
			c, err := back.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); io.Copy(c, c) }()
		}
	}()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		relay(ctx, front, 2, func(context.Context, net.Conn) (net.Conn, error) { return net.Dial("tcp", back.Addr().String()) })
	}()
	call := func() (net.Conn, error) {
		c, err := net.Dial("tcp", front.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		c.Write([]byte("x"))
		_, err = io.ReadFull(c, make([]byte, 1))
		return c, err
	}
	var calls []net.Conn
	for range 2 {
		c, err := call()
		if err != nil {
			t.Fatal(err)
		}
		calls = append(calls, c)
	}
	if _, err := call(); err == nil {
		t.Error("a third connection is passed on, of two that may be")
	}
	cancel()
	<-done
	for _, c := range calls {
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Error("a connection outlives the relay")
		}
	}
}
