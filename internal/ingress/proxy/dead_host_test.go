package proxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// dying returns a copy whose kernel stops answering a connection once a request has arrived. It
// then calls died.
func (r *rig) dying(died func()) Backend {
	type key struct{}
	return r.serve("dying", &http.Server{
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, key{}, c) },
		Handler: http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
			raw, _ := req.Context().Value(key{}).(*net.TCPConn).SyscallConn()
			raw.Control(func(fd uintptr) {
				dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
				want(r.t, "attach a filter", unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll), nil)
			})
			died()
			<-r.t.Context().Done()
		}),
	})
}

func TestGetIsRetriedWhenAHostStopsResponding(t *testing.T) {
	tiertest.NeedRoot(t, "to filter the packets of a TCP socket")
	t.Parallel()
	r := onLoopback(t)
	var died atomic.Bool
	r.SetTable(web(r.dying(func() { died.Store(true) }), r.copy("v1", says("ok"))))
	for c := r.client(1); !died.Load(); {
		if a := get(c); a.body != "ok" || a.took >= silenceTimeout {
			t.Errorf("got %+v", a)
		}
	}
}

func TestPendingPOSTGets502WhenItsSilentBackendIsRemoved(t *testing.T) {
	tiertest.NeedRoot(t, "to filter the packets of a TCP socket")
	t.Parallel()
	r := onLoopback(t)
	other := r.copy("v1", says("a second run"))
	r.SetTable(web(r.dying(func() { r.SetTable(web(other)) })))
	if a := post(r.client(1)); a.code != http.StatusBadGateway || a.took >= silenceTimeout {
		t.Errorf("got %+v", a)
	}
}

// The copy has also left the table, as one does whose agent is down.
func TestBusyBackendIsNotTreatedAsADeadHost(t *testing.T) {
	tiertest.Slow(t, "outwaits silenceTime")
	t.Parallel()
	const size = 20 << 20
	r := onLoopback(t)
	r.SetTable(web(r.copy("v1", func(w http.ResponseWriter, req *http.Request) {
		r.SetTable(web())
		<-time.After(silenceTimeout + 3*time.Second)
		n, _ := io.Copy(io.Discard, req.Body)
		fmt.Fprint(w, n)
	})))
	a := ask(r.client(1), request("PUT", "http://web.test/", strings.NewReader(strings.Repeat("x", size))))
	want(t, "the upload", fmt.Sprint(a.code, " ", a.body), fmt.Sprint(200, size))
}

// A dial gets no answer from a dead host, nor from a copy whose backlog is full.
func TestUnansweredDialIsRetriedOrFailsWhenTheRoutesChange(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		silent, c := Backend{Addr: deadHost, Version: "v1"}, r.client(1)
		down := web(silent)
		down.Routes[0].Down = true
		for outcome, next := range map[string]Table{"200 9s": web(r.copy("v1", echo)), "502 11s": down, "502 1m0s": web(silent)} {
			r.SetTable(web(silent))
			time.AfterFunc(9100*time.Millisecond, func() { r.SetTable(next) })
			a := post(c)
			want(t, "the request", fmt.Sprint(a.code, a.took.Truncate(time.Second)), outcome)
		}
	})
}
