package proxy

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"
)

func TestProxyDialsABackendOnAnotherHostIfTheFirstDialHangs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		sound := r.copy("v1", echo)
		sound.Host = "h2"
		copies := []Backend{sound}
		for port := range uint16(8) {
			copies = append(copies, Backend{Addr: netip.AddrPortFrom(deadHost.Addr(), port+1), Host: "h1", Version: "v1"})
		}
		r.SetTable(web(copies...))

		for range 20 {
			if a := post(r.client(1)); a.body != "order" || a.took > nextDialAfter {
				t.Errorf("got %+v", a)
			}
		}
	})
}

func TestStickyClientSurvivesLostSYNs(t *testing.T) {
	for lost, outcome := range map[int32]string{1: "own 250ms", stickyDials - 1: "own 750ms", stickyDials: "other 1s"} {
		inVirtualTime(t, func(t *testing.T, r *rig) {
			own := r.copy("v1", says("own"))
			var dials atomic.Int32
			r.SetDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
				if address == own.Addr.String() && dials.Add(1) <= lost {
					address = deadHost.String()
				}
				return r.connect(ctx, network, address)
			})
			table := web(own, r.copy("v1", says("other")))
			table.Routes[0].Sticky = true
			r.SetTable(table)

			a := ask(r.client(1), request("GET", "http://web.test/", nil, "Cookie", "ganglion-"+cookieID("web:http")+"="+cookieID(own.Addr.String())))
			want(t, fmt.Sprint(lost, " lost"), fmt.Sprint(a.body, " ", a.took), outcome)
		})
	}
}

// The server of Python writes its header and its body apart.
func TestGetIsRetriedIfTheBodyNeverArrives(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.SetTable(web(r.copy("v1", says("whole")), r.copy("v1", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "5")
			fmt.Fprint(w, "wh")
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		})))
		for range 4 {
			want(t, "the body", get(r.client(1)).body, "whole")
		}
	})
}

func TestLostSYNDoesNotRouteToAnEjectedBackend(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		var m moody
		sound := r.copy("v1", echo)
		r.SetDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == sound.Addr.String() && m.asked.Load() == outlierStreak {
				time.Sleep(time.Second)
			}
			return r.connect(ctx, network, address)
		})
		r.SetTable(web(r.copy("v1", m.serve), sound))
		m.fails.Store(true)
		want(t, "failures", r.failures(20*time.Second, post), outlierStreak)
	})
}

// A page sends its requests side by side. If they reached different copies, the client would lose its new session too.
func TestStickySessionOfAGoneBackendMovesToASingleNewBackend(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		table := web(r.copy("v1", says("a")), r.copy("v1", says("b")))
		table.Routes[0].Sticky = true
		r.SetTable(table)

		reached := map[string]bool{}
		for session := range 16 {
			cookies := fmt.Sprintf("session=%d; ganglion-%s=gone", session, cookieID("web:http"))
			send := func() string {
				return ask(r.client(1), request("GET", "http://web.test/", nil, "Cookie", cookies)).body
			}
			first := send()
			want(t, "the second request's copy", send(), first)
			reached[first] = true
		}
		want(t, "the copies that got clients", len(reached), 2)
	})
}
