//go:build linux

package install

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	probeEvery = 100 * time.Millisecond
	// followWithin is one second and the interval of the check that selects.
	followWithin = 2 * time.Second
)

// writers order from inside each host, so a primary that is cut off still gets writes.
type writers struct {
	paused sync.RWMutex
	on     map[*host]*writer
}

type writer struct {
	customers
	reached []time.Time // when the primary's address took a connection; guarded by mu
}

func (ws *writers) start(s *shop, h *host) {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return rig.DialIn(ctx, "/run/netns/"+h.Netns, network, addr)
	}
	w := &writer{customers: customers{shop: s, client: http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}}}
	ws.on[h] = w
	address := strings.Fields(s.admin.must("getent", "hosts", "db.main.internal"))[0] + ":5432"

	var running sync.WaitGroup
	s.Cleanup(running.Wait)
	running.Go(func() {
		for n := 0; sleep.For(s.Context(), 300*time.Millisecond); n++ {
			if ws.paused.TryRLock() {
				w.order(h, fmt.Sprint(h.Name, "-", n))
				ws.paused.RUnlock()
			}
		}
	})

	running.Go(func() {
		for s.Context().Err() == nil {
			turn, cancel := context.WithTimeout(s.Context(), probeEvery)
			if conn, err := dial(turn, "tcp", address); err == nil {
				w.note(func(*orders) { w.reached = append(w.reached, time.Now()) })
				conn.Close()
			}
			<-turn.Done()
			cancel()
		}
	})
}

// await waits until each of the hosts has taken five more orders in a row.
func (ws *writers) await(hosts []*host) {
	for _, h := range hosts {
		ws.on[h].note(func(o *orders) { o.streak = 0 })
	}
	for _, h := range hosts {
		h.await(func() error {
			if now := ws.on[h].seen(); now.streak < 5 {
				return fmt.Errorf("the shop takes no orders: %w", now.lastError)
			}
			return nil
		})
	}
}

// confirmed returns the orders of all writers, the oldest first.
func (ws *writers) confirmed() (all []order) {
	for _, w := range ws.on {
		all = append(all, w.seen().confirmed...)
	}
	slices.SortFunc(all, func(a, b order) int { return a.at.Compare(b.at) })
	return all
}

func (ws *writers) longestGap(since time.Time) (gap time.Duration) {
	for _, o := range ws.confirmed() {
		if o.at.After(since) {
			gap, since = max(gap, o.at.Sub(since)), o.at
		}
	}
	return gap
}

// judgeAddress measures the time from each promotion in Patroni's log until the primary's address
// takes connections on all hosts but that of the former primary. That one is down or out of their
// reach by then, so only the new primary can answer.
func (r *replicas) judgeAddress(since time.Time, former *host, failovers int) {
	promoted := map[time.Time]*host{}
	for _, h := range r.hosts {
		for line := range strings.Lines(h.must("journalctl", "--output=cat", "--identifier=db", fmt.Sprint("--since=@", since.Unix()))) {
			stamp, _, _ := strings.Cut(line, " INFO: promoted self to leader")
			if at, err := time.ParseInLocation(time.DateTime, stamp, time.Local); err == nil {
				promoted[at] = h
			}
		}
	}

	if len(promoted) < failovers {
		r.Errorf("Patroni has logged %d of %d promotions", len(promoted), failovers)
	}

	for _, at := range slices.SortedFunc(maps.Keys(promoted), time.Time.Compare) {
		var took time.Duration
		for _, h := range r.hosts {
			if w := r.writers.on[h]; h != former {
				w.note(func(*orders) { took = max(took, w.reached[slices.IndexFunc(w.reached, at.Before)].Sub(at)) })
			}
		}
		former = promoted[at]
		r.Logf("    the address led to %s %.2f s after its promotion at %s", former.Name, took.Seconds(), at.Format("15:04:05.000"))
		if took > followWithin {
			r.Errorf("the address took more than %v", followWithin)
		}
	}
}
