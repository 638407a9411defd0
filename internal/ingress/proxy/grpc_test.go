package proxy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
)

// ending is how a copy ends a call that it does not answer.
type ending func(f *http2.Framer, stream uint32)

func goAwayBefore(f *http2.Framer, stream uint32) {
	f.WriteGoAway(max(stream, 2)-2, http2.ErrCodeNo, nil)
}

func resetWith(code http2.ErrCode) ending {
	return func(f *http2.Framer, stream uint32) { f.WriteRSTStream(stream, code) }
}

// framingCopy echoes the bytes of each gRPC call. But it ends its first calls, each once it has some of their bytes. It
// counts all calls.
func (r *rig) framingCopy(firstCalls int32, afterBytes int, end ending) (Backend, *atomic.Int32) {
	var calls atomic.Int32
	serve := func(c net.Conn) {
		defer c.Close()
		io.CopyN(io.Discard, c, int64(len(http2.ClientPreface)))
		f := http2.NewFramer(c, c)
		f.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 30})
		f.WriteWindowUpdate(0, 1<<30)

		missing := map[uint32]int{} // by stream: the bytes until it is ended
		for frame, err := f.ReadFrame(); err == nil; frame, err = f.ReadFrame() {
			stream := frame.Header().StreamID
			switch frame := frame.(type) {
			case *http2.HeadersFrame:
				if calls.Add(1) <= firstCalls {
					missing[stream] = afterBytes
				} else {
					const status200 = 0x88
					f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: []byte{status200}, EndHeaders: true})
				}
			case *http2.DataFrame:
				if n, ends := missing[stream]; !ends {
					f.WriteData(stream, frame.StreamEnded(), frame.Data())
				} else if missing[stream] -= len(frame.Data()); n > 0 && missing[stream] <= 0 {
					end(f, stream)
				}
			}
		}
	}

	l := r.listen()
	r.t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go serve(withReadAhead(c))
		}
	}()
	return Backend{Addr: netip.MustParseAddrPort(l.Addr().String()), Version: "v1"}, &calls
}

// withReadAhead gives a pipe the buffer of a socket, so that both ends can write at once.
func withReadAhead(c net.Conn) net.Conn {
	pieces := make(chan []byte, 1024)
	out, in := io.Pipe()
	go func() {
		defer close(pieces)
		for {
			piece := make([]byte, bufferSize)
			n, err := c.Read(piece)
			if pieces <- piece[:n]; err != nil {
				return
			}
		}
	}()
	go func() {
		defer in.Close()
		for piece := range pieces {
			in.Write(piece)
		}
	}()
	return readAheadConn{c, out}
}

type readAheadConn struct {
	net.Conn
	ahead io.Reader
}

func (c readAheadConn) Read(p []byte) (int, error) { return c.ahead.Read(p) }

func grpcCall(body io.Reader) *http.Request {
	return request("POST", "http://web.test/Shop/Buy", body, "Content-Type", "application/grpc")
}

func TestGRPCCallIsRepeatedOnlyIfTheCopyHasNotProcessedIt(t *testing.T) {
	refuse := resetWith(http2.ErrCodeRefusedStream)
	goAwayAfter := func(f *http2.Framer, stream uint32) {
		f.WriteGoAway(stream, http2.ErrCodeNo, nil)
		f.WriteRSTStream(stream, http2.ErrCodeCancel)
	}
	const served, failed = "web/v1 map[200:2]", "web/v1 map[200:1 502:1]"

	for name, c := range map[string]struct {
		end    ending
		times  int32
		size   int
		calls  int32
		counts string
	}{
		"GOAWAY":                 {goAwayBefore, 1, 10, 2, served},
		"REFUSED_STREAM":         {refuse, 1, 10, 2, served},
		"three times":            {goAwayBefore, 3, 10, 4, served},
		"the largest":            {goAwayBefore, 2, maxKeptCallBytes, 3, served},
		"too large":              {goAwayBefore, 1, maxKeptCallBytes + 1, 1, "web/ map[503:1], web/v1 map[200:1]"},
		"GOAWAY that has its id": {goAwayAfter, 1, 10, 1, failed},
		"PROTOCOL_ERROR":         {resetWith(http2.ErrCodeProtocol), 1, 10, 1, failed},
		"INTERNAL_ERROR":         {resetWith(http2.ErrCodeInternal), 1, 10, 1, failed},
		"a broken connection":    {func(f *http2.Framer, _ uint32) { f.WriteRawFrame(http2.FramePing, 0, 0, nil) }, 1, 10, 1, failed},
	} {
		inVirtualTime(t, func(t *testing.T, r *rig) {
			b, calls := r.framingCopy(c.times, c.size, c.end)
			r.SetTable(web(b))
			r.endpoints[b.Addr].speaksGRPC.Store(c.counts == failed) // otherwise no failure counts against the copy
			client, message := r.client(2), strings.Repeat("0123456789", c.size/10+1)[:c.size]

			a := ask(client, grpcCall(strings.NewReader(message)))
			want(t, name+": the message arrived whole", a.body == message, c.counts == served)
			want(t, name+": delay", a.took, 0)
			want(t, name+": calls", calls.Load(), c.calls)
			want(t, name+": the next call", ask(client, grpcCall(strings.NewReader("next"))).body, "next")
			want(t, name+": counts", r.counted(), c.counts)
			want(t, name+": buffered bytes", r.keptOfCalls.Load(), 0)
		})
	}
}

func TestRepeatedGRPCCallKeepsStreaming(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		first := strings.Repeat("first", bufferSize)
		b, _ := r.framingCopy(2, len(first), goAwayBefore)
		r.SetTable(web(b))
		messages, send := io.Pipe()
		resp, err := r.client(2).Do(grpcCall(io.NopCloser(io.MultiReader(strings.NewReader(first), messages))))
		must(t, err)
		defer resp.Body.Close()
		defer send.Close()
		expect := func(message string) {
			reply := make([]byte, len(message))
			io.ReadFull(resp.Body, reply)
			want(t, "the reply is the message", string(reply) == message, true)
		}

		expect(first)
		for _, message := range []string{"second", first} {
			time.Sleep(time.Hour)
			io.WriteString(send, message)
			expect(message)
		}
		synctest.Wait()
		want(t, "buffered bytes of an answered call", r.keptOfCalls.Load(), 0)
	})
}

// A copy has sent GOAWAY and closed its socket. The ingress writes to it before it has read that frame.
func TestGRPCCallIsRepeatedIfAWriteFailsBeforeGOAWAYIsRead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		messages, send := io.Pipe()
		var closed atomic.Bool
		b, _ := r.framingCopy(1, 1, func(f *http2.Framer, stream uint32) {
			closed.Store(true)
			io.WriteString(send, "der")
			send.Close()
			time.Sleep(time.Millisecond)
			closed.Store(false)
			goAwayBefore(f, stream)
		})
		r.SetDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := r.connect(ctx, network, address)
			return brokenPipeConn{c, &closed}, err
		})
		r.SetTable(web(b))
		want(t, "the reply", ask(r.client(2), grpcCall(io.MultiReader(strings.NewReader("or"), messages))).body, "order")
	})
}

type brokenPipeConn struct {
	net.Conn
	broken *atomic.Bool
}

func (c brokenPipeConn) Write(p []byte) (int, error) {
	if c.broken.Load() {
		return 0, syscall.EPIPE
	}
	return c.Conn.Write(p)
}

func TestCopyThatRefusesEachGRPCCallFails(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		b, calls := r.framingCopy(1000, 1, resetWith(http2.ErrCodeRefusedStream))
		r.SetTable(web(b))
		a := ask(r.client(2), grpcCall(strings.NewReader("order")))
		want(t, "alone", fmt.Sprint(a.code, a.took), "502 5s")
		want(t, "calls", calls.Load(), 1+maxQuickRepeats+int32(copyWaitTimeout/redialInterval))
		want(t, "counts", r.counted(), "web/v1 map[502:1]")

		r.SetTable(web(b, r.copy("v2", echo)))
		for range 2 {
			want(t, "beside another copy", ask(r.client(2), grpcCall(strings.NewReader("order"))).body, "order")
		}
	})
}

func FuzzProtocolErrorsAreCountedWhereverReadsEnd(f *testing.F) {
	f.Add([]byte{1, 7, 1, 0}, []byte("\x00\x00\x04\x03\x00\x00\x00\x00\x01\x00\x00\x00\x01"), uint8(0))
	f.Add([]byte{1}, []byte{}, uint8(200))
	f.Fuzz(func(t *testing.T, codes, data []byte, readSize uint8) {
		var frames bytes.Buffer
		framer := http2.NewFramer(&frames, nil)
		for _, code := range codes {
			framer.WriteData(1, false, data)
			framer.WriteRSTStream(1, http2.ErrCode(code))
		}

		c := grpcConn{protocolErrors: new(atomic.Int64)}
		for frames.Len() > 0 {
			c.countProtocolErrors(frames.Next(1 + int(readSize)))
		}
		want(t, "count", int(c.protocolErrors.Load()), bytes.Count(codes, []byte{byte(http2.ErrCodeProtocol)}))
	})
}

func TestOpenGRPCCallTakesNothingFromTheBufferOfUploads(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", func(_ http.ResponseWriter, q *http.Request) { io.Copy(io.Discard, q.Body) })))
		messages, send := io.Pipe()
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			ask(r.client(2), grpcCall(messages))
		}()

		send.Write(make([]byte, 900<<10))
		synctest.Wait()
		want(t, "buffered bytes", r.buffered.Load(), 0)
		want(t, "the call is kept", r.keptOfCalls.Load() > 0, true)
		send.Close()
		<-ended
	})
}
