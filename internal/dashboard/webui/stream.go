package webui

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"golang.org/x/net/websocket"

	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// heartbeatInterval is the time between two empty messages. By their absence, a page notices that ganglion ui is suspended or
// that a forwarded port is dead.
const heartbeatInterval = 10 * time.Second

// serveStream serves the values that source sends as a WebSocket. An endless HTTP response would hold one of the six
// connections that a browser has for all its tabs.
//
// The messages together are one gzip stream with one JSON value per line. That takes about a tenth of the bytes, and the
// dashboard's port may be forwarded over a slow link. send reports whether the browser is still reading.
func serveStream[T any](source func(ctx context.Context, query url.Values, send func(T) bool)) http.HandlerFunc {
	return websocket.Server{Handler: func(socket *websocket.Conn) {
		ctx, cancel := context.WithCancel(socket.Request().Context())
		var watching sync.WaitGroup
		defer watching.Wait()
		defer cancel()
		watching.Go(func() {
			_, _ = io.Copy(io.Discard, socket) // ends when the tab closes the socket
			cancel()
		})
		watching.Go(func() {
			<-ctx.Done()
			_ = socket.SetDeadline(time.Now()) // ends the read above, and a write to a tab that does not read
		})

		socket.PayloadType = websocket.BinaryFrame
		watching.Go(func() {
			for sleep.For(ctx, heartbeatInterval) {
				_, _ = socket.Write(nil) // a broken socket also ends the read above
			}
		})
		messages := bufio.NewWriter(socket)
		compressed := gzip.NewWriter(messages)
		source(ctx, socket.Request().URL.Query(), func(v T) bool {
			return json.NewEncoder(compressed).Encode(v) == nil && compressed.Flush() == nil && messages.Flush() == nil
		})
	}}.ServeHTTP
}
