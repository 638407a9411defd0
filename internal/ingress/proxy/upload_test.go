package proxy

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// measure answers with the declared length of the body, its real length, and how long it took to arrive.
func measure(w http.ResponseWriter, r *http.Request) {
	begun := time.Now()
	n, _ := io.Copy(io.Discard, r.Body)
	fmt.Fprint(w, r.ContentLength, n, time.Since(begun))
}

// slowPut has a body of which one piece arrives each second.
func slowPut(length int64, size, pieces int) *http.Request {
	body, w := io.Pipe()
	go func() { trickle(w, size, pieces); w.Close() }()
	req := request("PUT", "http://web.test/", body)
	req.ContentLength = length
	return req
}

func TestBodyIsBufferedUnlessItIsAStream(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, client *http.Client) {
		r.SetTable(web(r.copy("v1", measure)))
		for name, c := range map[string]struct {
			length       int64
			size, pieces int
			want         string
		}{
			"slow, with a length":      {60000, 1000, 60, "60000 60000 0s"},
			"empty":                    {-1, 0, 0, "0 0 0s"},
			"without a length":         {-1, 50000, 5, "250000 250000 0s"},
			"a thin stream":            {-1, 100, 5, "-1 500 3s"},
			"a long stream":            {-1, 50000, 40, "-1 2000000 10s"},
			"too large":                {-1, 9e6, 2, "-1 18000000 0s"},
			"too large, with a length": {18e6, 9e6, 2, "18000000 18000000 2s"},
		} {
			want(t, name, ask(client, slowPut(c.length, c.size, c.pieces)).body, c.want)
		}
		form := slowPut(-1, 100, 15)
		form.Header.Set("Content-Type", "multipart/form-data; boundary=x")
		want(t, "a slow form", ask(client, form).body, "1500 1500 0s")
	})
}

func TestProxyForwardsEachChunkOfAnUploadWithoutBuffering(t *testing.T) {
	inBothVersions(t, func(t *testing.T, r *rig, c *http.Client) {
		begun := time.Now()
		r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
			for range 4 {
				req.Body.Read(make([]byte, 1))
				fmt.Fprint(w, time.Since(begun))
			}
		})))
		want(t, "arrivals", ask(c, slowPut(-1, 1, 4)).body, "2s2s3s4s")
	})
}

func TestUploadIsStreamedWhenTheSharedBufferLimitIsReached(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		const others = maxAllBuffered - 10*bufferSize
		r.buffered.Store(others)
		c := r.client(1)
		r.SetTable(web())
		want(t, "without a copy", ask(c, slowPut(-1, 100000, 1)).code, 503)
		r.SetTable(web(r.copy("v1", measure)))
		var slow sync.WaitGroup
		slow.Go(func() { want(t, "the first", ask(c, slowPut(-1, 100000, 3)).body, "300000 300000 0s") })
		time.Sleep(1500 * time.Millisecond)
		want(t, "the second", ask(c, slowPut(-1, 300000, 1)).body, "-1 300000 0s")
		slow.Wait()
		synctest.Wait()
		want(t, "bytes held", r.buffered.Load(), others)
	})
}

func TestTimeoutForAReadyBackendStartsAfterTheRequestBodyIsRead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", says("gone"))))
		time.AfterFunc(time.Second, func() { r.SetTable(web()) })
		time.AfterFunc(12*time.Second, func() { r.SetTable(web(r.copy("v2", measure))) })
		want(t, "answer", ask(r.client(1), slowPut(10000, 1000, 10)).body, "10000 10000 0s")
	})
}

func TestBodyThatBreaksOffReachesNoCopy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		b := r.copy("v1", echo)
		r.SetTable(web(b))
		for _, rest := range []string{"Content-Length: 9\r\n\r\nhalf", "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n"} {
			r.open("POST / HTTP/1.1\r\nHost: web.test\r\n" + rest).Close()
		}
		want(t, "counts", r.counted(), "web/ map[499:2]")
		want(t, "dials", r.dialsOf(b.Addr), 0)
	})
}

func TestClientMaySendAllBeforeItReadsAnEarlyAnswer(t *testing.T) {
	t.Parallel()
	r := onLoopback(t)
	r.SetTable(web(r.copy("v1", http.NotFound)))
	c := r.open("PUT / HTTP/1.1\r\nHost: web.test\r\nContent-Length: 50000000\r\n\r\n")
	defer c.Close()
	_, err := io.CopyN(c, zeros{}, 50e6)
	must(t, err)
	want(t, "status", readAnswer(c).code, 404)
}

// Each body consists of one byte of its own. Some copies answer early, so that their body is still being sent when the handler ends.
func TestUploadsShareBuffersButNoBytes(t *testing.T) {
	t.Parallel()
	r := onLoopback(t)
	r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
		if req.URL.Path == "/early" {
			http.NewResponseController(w).EnableFullDuplex()
			w.Header().Set("Content-Length", "0")
			http.NewResponseController(w).Flush()
		}
		body, err := io.ReadAll(req.Body)
		if own := req.Header.Get("Own-Byte"); bytes.Count(body, []byte(own)) != len(body) {
			t.Errorf("a body of %d bytes %q has other bytes", len(body), own)
		}
		fmt.Fprint(w, len(body), err)
	})))

	sizes := []int{1, bufferSize - 1, bufferSize, bufferSize + 1, bufferSize + largePieceSize/2 + 1, bufferSize + largePieceSize, 1e6}
	var clients sync.WaitGroup
	for i, own := range []string{"a", "b", "c", "d", "e", "f"} {
		client, early, declared := r.client(1+i%2), i >= 4, i < 2 || i >= 4
		clients.Go(func() {
			for _, size := range sizes {
				req := request("PUT", "http://web.test/", strings.NewReader(strings.Repeat(own, size)))
				req.Header.Set("Own-Byte", own)
				if !declared {
					req.ContentLength = -1
				}
				if early {
					req.URL.Path = "/early"
					ask(client, req)
				} else {
					want(t, "the body of "+own, ask(client, req).body, fmt.Sprint(size, nil))
				}
			}
		})
	}
	clients.Wait()
}

// bufferedUpload returns an upload that has buffered body.
func bufferedUpload(t *testing.T, body []byte) *upload {
	u := &upload{rest: bytes.NewReader(body), share: bufferShare{total: new(atomic.Int64)}}
	must(t, u.buffer(&http.Request{ContentLength: int64(len(body))}))
	return u
}

func TestUploadKeepsItsBytesAfterItsHandlerHasEnded(t *testing.T) {
	body := make([]byte, 1e6)
	rand.Read(body)
	late, sent := bufferedUpload(t, body), new(bytes.Buffer)
	for step := int64(1); sent.Len() < len(body); step += 40000 {
		late.Close()
		late.share.releaseBytes()
		bufferedUpload(t, make([]byte, len(body))) // overwrites each piece that is in a pool
		late.writePieces(sent, step)
		io.CopyN(sent, late, 1000)
	}
	want(t, "the late goroutine sends its own body", bytes.Equal(sent.Bytes(), body), true)
}

func TestUploadsReuseTheirBuffers(t *testing.T) {
	tiertest.Slow(t, "counts allocations, and the race detector drops pooled buffers")
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection empties the pools
	const uploads = 50
	r, body := onLoopback(t), make([]byte, 1e6)
	r.SetTable(web(r.copy("v1", measure)))
	client := r.client(1)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range uploads {
		want(t, "status", ask(client, request("PUT", "http://web.test/", bytes.NewReader(body))).code, 200)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / uploads; each > uint64(len(body))/2 {
		t.Errorf("an upload of %d bytes allocates %d", len(body), each)
	}
}
