package eventlog

import (
	"bytes"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/events"
)

// uplink is a server behind a link of rate bytes a second with a long queue. It notes
// how long the link was occupied, in all and without a pause.
type uplink struct {
	*Server
	rate int

	forwarders    sync.WaitGroup
	mu            sync.Mutex
	free          time.Time // when all that is queued will have passed
	busy, longest time.Duration
}

func (u *uplink) InProcessConn() (net.Conn, error) {
	c, err := u.Server.InProcessConn()
	q := &queuedConn{Conn: c, link: u, queue: make(chan packet, 10_000)}
	queue := q.queue
	u.forwarders.Go(func() { q.forward(queue) })
	return q, err
}

type packet struct {
	data []byte
	at   time.Time
}

type queuedConn struct {
	net.Conn
	link  *uplink
	queue chan packet // nil once closed
}

func (c *queuedConn) Write(b []byte) (int, error) {
	l := c.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.queue == nil {
		return 0, net.ErrClosed
	}
	now, needs := time.Now(), time.Duration(len(b))*time.Second/time.Duration(l.rate)
	if l.free.Before(now) {
		l.free = now
	}
	l.free = l.free.Add(needs)
	l.busy, l.longest = l.busy+needs, max(l.longest, l.free.Sub(now))
	c.queue <- packet{bytes.Clone(b), l.free}
	return len(b), nil
}

func (c *queuedConn) Close() error {
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	if c.queue != nil {
		close(c.queue)
		c.queue = nil
	}
	return c.Conn.Close()
}

func (c *queuedConn) forward(queue <-chan packet) {
	for p := range queue {
		time.Sleep(time.Until(p.at))
		_, _ = c.Conn.Write(p.data) // fails once the connection is closed
	}
}

// A backlog gets through 320 kbit/s, each event once, and leaves the uplink free for
// reports and gossip half of the time.
func TestEventBacklogIsDeliveredWithoutSaturatingASlowUplink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := startServer(t, ServerConfig{Name: "h1", Mesh: "main", InProcessOnly: true})
		nc, _ := client(t, "", nats.InProcessServer(s))
		heard := subscribe(t, nc, "ganglion.>")
		r, err := OpenRecorder(RecorderConfig{Dir: t.TempDir(), Host: "h1"})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		for range 600 {
			mustAppend(t, r, New(AppSubject("web", "2"), events.AppUnhealthy{Check: "http /", Failures: 3, Error: strings.Repeat("x", 700)}))
		}
		if err := r.Sync(); err != nil {
			t.Fatal(err)
		}
		link := &uplink{Server: s, rate: 40_000}
		p := publisherFor(t, r, func(c *PublisherConfig) { c.Local = func() InProcess { return link } })
		began := time.Now()
		stop := running(t, p.Run)
		for p.Confirmed() < 600 && time.Since(began) < 5*time.Minute {
			time.Sleep(time.Second)
		}
		took := time.Since(began)
		stop()
		link.forwarders.Wait()
		if p.Confirmed() != 600 || len(heard) != 600 {
			t.Errorf("%d of 600 events are confirmed after %s, and %d were heard", p.Confirmed(), took, len(heard))
		}
		if link.longest > 250*time.Millisecond || link.busy > took*6/10 {
			t.Errorf("the uplink was occupied for %s of %s, and for %s without a pause", link.busy, took, link.longest)
		}
		nc.Close()
	})
}
