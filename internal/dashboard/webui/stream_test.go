package webui

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/websocket"
)

// pipeResponse hands its connection to a handler that asks for it.
type pipeResponse struct {
	http.ResponseWriter
	conn net.Conn
}

func (p pipeResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return p.conn, bufio.NewReadWriter(bufio.NewReader(p.conn), bufio.NewWriter(p.conn)), nil
}

func TestAQuietStreamSendsHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, server := net.Pipe()
		defer page.Close()
		go func() {
			if req, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
				serveStream(func(ctx context.Context, _ url.Values, _ func(int) bool) { <-ctx.Done() })(pipeResponse{conn: server}, req)
			}
		}()
		config, _ := websocket.NewConfig("ws://localhost/live", "http://localhost")
		socket, err := websocket.NewClient(config, page)
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			var message []byte
			socket.SetReadDeadline(time.Now().Add(heartbeatInterval + time.Second))
			if err := websocket.Message.Receive(socket, &message); err != nil || len(message) > 0 {
				t.Fatalf("want an empty message, got %q, %v", message, err)
			}
		}
	})
}
