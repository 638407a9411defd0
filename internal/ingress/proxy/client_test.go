package proxy

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

func between(t *testing.T, what string, got, least, most time.Duration) {
	t.Helper()
	if got < least || got > most {
		t.Errorf("%s: after %s, want %s to %s", what, got, least, most)
	}
}

// trickle writes a piece each second, and returns when a write fails.
func trickle(w io.Writer, size, pieces int) {
	for range pieces {
		time.Sleep(time.Second)
		if _, err := w.Write(bytes.Repeat([]byte("x"), size)); err != nil {
			return
		}
	}
}

func TestSlowHandshakeAndHeadersTimeOut(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", echo)))
		c, err := r.connect(t.Context(), "tcp", r.secure)
		must(t, err)
		a := ask(r.client(2), request("GET", "https://web.test/", nil))
		want(t, "another client meanwhile", fmt.Sprint(a.code, a.took), "200 0s")
		want(t, "no handshake", untilClosed(c), headerTimeout)
		want(t, "no request", untilClosed(r.open("")), headerTimeout)

		const head = "GET / HTTP/1.1\r\nHost: web.test\r\nX-Long: "
		slow := r.open(head)
		go trickle(slow, 1, 100)
		want(t, "a slow header", untilClosed(slow), headerTimeout)
		want(t, "an idle connection", untilClosed(r.open(head+"x\r\n\r\n")), idleTimeout)

		for size, code := range map[int]int{40 << 10: 200, 100 << 10: 431} {
			c := r.open("")
			go io.WriteString(c, head+strings.Repeat("x", size)+"\r\n\r\n")
			want(t, fmt.Sprint("a header of ", size), readAnswer(c).code, code)
		}
	})
}

func TestSlowRequestBodyTimesOut(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			if req.URL.Path == "/busy" {
				time.Sleep(3 * bodyTimeout)
				defer time.Sleep(3 * writeTimeout)
			}
			n, _ := io.Copy(io.Discard, req.Body)
			fmt.Fprint(w, n)
		})))
		upload := func(size int) answer {
			body, w := io.Pipe()
			go func() { trickle(w, size, 300); w.Close() }()
			return ask(c, request("PUT", "http://web.test/", body))
		}
		a := upload(1)
		want(t, "a byte a second", a.code, 408)
		between(t, "a byte a second", a.took, bodyTimeout, bodyTimeout+time.Second)
		want(t, "a slow line", upload(2*minBodyRate).body, "60000")
		want(t, "a slow copy", ask(c, request("PUT", "http://web.test/busy", bytes.NewReader(make([]byte, 4e6)))).body, "4000000")
		want(t, "counts", r.counted(), "web/v1 map[200:2 408:1]")
	})
}

func TestProxyClosesAStalledUploadAfterAnErrorResponse(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			time.Sleep(time.Second)
			conn, _, _ := w.(http.Hijacker).Hijack()
			if req.URL.Path == "/early" {
				io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n")
				io.Copy(io.Discard, conn)
			}
			conn.Close()
		})))
		for _, c := range []struct {
			host, path string
			code       int
		}{{"other.test", "/", 421}, {"web.test", "/early", 413}, {"web.test", "/die", 502}} {
			conn := r.open("PUT " + c.path + " HTTP/1.1\r\nHost: " + c.host + "\r\nContent-Length: 100000000\r\n\r\nsome")
			a := readAnswer(conn)
			want(t, c.host+c.path, a.code, c.code)
			between(t, c.host+c.path, a.took, 0, 2*time.Second)
			between(t, c.host+c.path+" is closed", untilClosed(conn), 0, lingerTime+time.Second)
		}
	})
}

func TestCopyMayAnswerDuringAnUpload(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			http.NewResponseController(w).EnableFullDuplex()
			w.(http.Flusher).Flush()
			echo(w, req)
		})))
		body, w := io.Pipe()
		go func() { trickle(w, 1000, 5); w.Close() }()
		want(t, "bytes that came back", len(ask(c, request("PUT", "http://web.test/", body)).body), 5000)
	})
}

func TestClientThatDoesNotReadTimesOut(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		cut := make(chan struct{})
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, _ *http.Request) {
			defer close(cut)
			// Without a length, a timer of ReverseProxy may wait for a mutex, and virtual time stands still.
			w.Header().Set("Content-Length", "1000000000")
			io.Copy(w, zeros{})
		})))
		resp, err := c.Get("http://web.test/")
		must(t, err)
		defer resp.Body.Close()
		for range 5 {
			time.Sleep(writeTimeout / 2)
			_, err := io.CopyN(io.Discard, resp.Body, 1<<20)
			must(t, err)
		}
		begun := time.Now()
		<-cut
		want(t, "the copy is released after", time.Since(begun), writeTimeout)
		want(t, "counts", r.counted(), "web/v1 map[200:1]")
	})
}

// The answer fits the buffer of net/http, so no Write waits for the client.
func TestStreamBlockedByFlowControlTimesOut(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", says(strings.Repeat("x", 1000)))))
		c := r.client(2)
		c.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 10}
		resp, err := c.Get("http://web.test/")
		must(t, err)
		time.Sleep(writeTimeout + time.Second)
		if body, err := io.ReadAll(resp.Body); err == nil {
			t.Errorf("the stream was kept, with %d bytes", len(body))
		}
	})
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }
