package mesh

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// walled is a network on which an address is closed: nobody answers there.
type walled struct{ open bool }

func (*walled) Listen(string) (net.Listener, error) { return nil, net.ErrClosed }

func (w *walled) Dial(ctx context.Context, _ string) (net.Conn, error) {
	if w.open {
		conn, _ := net.Pipe()
		return conn, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestOnlyFirstCallerWaitsForAnUnresponsiveHost: later calls to the same address wait only briefly, until it
// answers again.
func TestOnlyFirstCallerWaitsForAnUnresponsiveHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p unresponsiveAddrs
		w := &walled{}
		took := func(want time.Duration) {
			t.Helper()
			begun := time.Now()
			conn, err := p.dial(t.Context(), w, "h2:1")
			if got := time.Since(begun); got != want || (err == nil) != w.open {
				t.Errorf("it took %s, want %s (%v)", got, want, err)
			}
			if err == nil {
				conn.Close()
			}
		}
		took(5 * time.Second)
		took(time.Second)
		took(time.Second)
		time.Sleep(silentFor)
		took(5 * time.Second) // the link may just be slow
		took(time.Second)
		w.open = true
		took(0)
		w.open = false
		took(5 * time.Second)
	})
}
