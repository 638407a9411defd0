package proxy

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// lasting answers after the duration in its path, or with a stream that never ends by itself.
func lasting(w http.ResponseWriter, r *http.Request) {
	if d, err := time.ParseDuration(r.URL.Path[1:]); err == nil {
		time.Sleep(d)
		io.WriteString(w, "done")
		return
	}
	if r.Header.Get("Upgrade") != "" {
		conn, buffered, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		io.Copy(conn, buffered.Reader)
		return
	}
	w.Header().Set("Content-Type", r.URL.Path[1:])
	io.WriteString(w, "first\n")
	w.(http.Flusher).Flush()
	<-r.Context().Done()
}

// streams opens an upgraded connection, an event stream and a gRPC stream with a silent client,
// and reads the first line of each.
func (r *rig) streams() []io.Reader {
	upgraded := bufio.NewReader(r.open("GET / HTTP/1.1\r\nHost: web.test\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nfirst\n"))
	_, err := http.ReadResponse(upgraded, nil)
	must(r.t, err)
	events, err := r.client(1).Get("http://web.test/text/event-stream")
	must(r.t, err)
	silent, w := io.Pipe()
	r.t.Cleanup(func() { w.Close() })
	grpc, err := r.client(2).Post("http://web.test/application/grpc", "application/grpc+proto", silent)
	must(r.t, err)
	all := []io.Reader{upgraded, events.Body, grpc.Body}
	for _, s := range all {
		line, _ := bufio.NewReader(s).ReadString('\n')
		want(r.t, "the first line of a stream", line, "first\n")
	}
	return all
}

func TestStreamsLastUntilShutdownCutsThem(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", lasting)))
		streams := r.streams()
		want(t, "counts of open streams", r.counted(), "web/v1 map[101:1 200:2]")
		time.AfterFunc(time.Hour, r.stop)
		ends := make(chan time.Duration)
		for _, s := range streams {
			go func() { ends <- untilClosed(s) }()
		}
		for range streams {
			want(t, "a stream ends after", <-ends, time.Hour+streamGrace)
		}
		begun := time.Now()
		<-r.served
		between(t, "Serve returns", time.Since(begun), 0, 2*time.Second)
		want(t, "counts", r.counted(), "web/v1 map[101:1 200:2]")
	})
}

func TestGracefulShutdown(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web(r.copy("v1", lasting)))
		const quick = "GET /0s HTTP/1.1\r\nHost: web.test\r\n\r\n"
		kept, idle := r.open(quick), r.open(quick)
		readAnswer(kept)
		readAnswer(idle)
		slow, endless := make(chan answer), make(chan answer)
		go func() { slow <- ask(c, request("POST", "http://web.test/40s", nil)) }()
		go func() { endless <- ask(c, request("POST", "http://web.test/10m", nil)) }()
		synctest.Wait()
		begun := time.Now()
		r.stop()

		time.Sleep(keepAliveGrace / 2)
		if _, err := r.connect(t.Context(), "tcp", r.plain); err == nil {
			t.Error("a new connection was accepted")
		}
		io.WriteString(kept, quick)
		text, _ := io.ReadAll(kept)
		if !strings.Contains(string(text), "\r\nConnection: close\r\n") || !strings.HasSuffix(string(text), "done") {
			t.Errorf("the answer on a kept connection: %q", text)
		}
		untilClosed(idle)
		want(t, "an idle connection is closed after", time.Since(begun), keepAliveGrace)
		want(t, "a slow request", (<-slow).body, "done")
		a := <-endless
		want(t, "an endless request", fmt.Sprint(a.err != nil, a.took), "true 1m0s")
		<-r.served
		want(t, "Serve returns after", time.Since(begun), EndsWithin)
	})
}

func TestProxyWithoutConnectionsShutsDownAtOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		begun := time.Now()
		r.stop()
		<-r.served
		want(t, "Serve returns after", time.Since(begun), 0)

		broken := r.listen()
		broken.Close()
		if err := New(slog.New(slog.DiscardHandler)).Serve(t.Context(), r.listen(), broken); err == nil {
			t.Error("Serve hides that a listener failed")
		}
	})
}
