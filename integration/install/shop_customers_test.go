//go:build linux

package install

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// outage is how long all requests may fail while the mesh calls all apps steady.
const outage = 10 * time.Second

// orders is what the customers have seen.
type orders struct {
	confirmed      []order
	failed, streak int // streak counts the successes since the last failure
	lastError      error
	failingSince   time.Time
	server         string  // the header of the last answer
	asked          int     // answers of the mesh during outages
	hosts          []*host // get the orders
}

// order is an item with the time of its confirmation.
type order struct {
	item string
	at   time.Time
}

func (o order) String() string { return o.item + o.at.Format(" at 15:04:05.000") }

// customers order five times a second, from each host in turn.
type customers struct {
	shop     *shop
	client   http.Client
	ordering sync.Mutex // held from the choice of a host to its answer
	asking   sync.Mutex // held while the mesh is asked, and while it has no power

	mu     sync.Mutex
	orders orders
}

func startCustomers(s *shop) *customers {
	c := &customers{shop: s, orders: orders{hosts: s.hosts}, client: http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return rig.DialIn(ctx, "/run/netns/"+s.lan, network, addr)
		},
	}}}
	var running sync.WaitGroup
	s.Cleanup(running.Wait)
	running.Go(func() {
		for n := 0; sleep.For(s.Context(), 200*time.Millisecond); n++ {
			c.ordering.Lock()
			hosts := c.seen().hosts
			c.order(hosts[n%len(hosts)], fmt.Sprint("item-", n))
			c.ordering.Unlock()
			c.askMesh()
		}
	})
	return c
}

func (c *customers) note(change func(*orders)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.orders)
}

func (c *customers) seen() (now orders) {
	c.note(func(o *orders) { now = *o })
	return now
}

// avoid sends no more orders to hosts that are lost for good.
func (c *customers) avoid(lost ...*host) {
	c.note(func(o *orders) {
		o.hosts = slices.DeleteFunc(slices.Clone(o.hosts), func(h *host) bool { return slices.Contains(lost, h) })
	})
}

func (c *customers) order(h *host, item string) (ok bool) {
	resp, err := c.client.Post("http://"+h.addr+"/"+item, "", nil)
	if err == nil {
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			err = errors.New(resp.Status)
		}
		if resp.StatusCode == http.StatusInternalServerError {
			c.shop.Errorf("%s: web does not fit the schema", item)
		}
	}
	c.note(func(o *orders) {
		if err != nil {
			o.failed, o.streak, o.lastError, o.failingSince = o.failed+1, 0, err, cmp.Or(o.failingSince, time.Now())
			return
		}
		o.confirmed, o.streak, o.failingSince, o.server = append(o.confirmed, order{item, time.Now()}), o.streak+1, time.Time{}, resp.Header.Get("Server")
	})
	return err == nil
}

// askMesh fails the test if the mesh calls all apps steady in an outage that then goes on.
func (c *customers) askMesh() {
	if !c.asking.TryLock() {
		return
	}
	defer c.asking.Unlock()
	since := c.seen().failingSince
	if since.IsZero() || time.Since(since) < outage {
		return
	}
	var apps []topology.AppStatus
	out, _ := c.shop.admin.try("ganglion", "status", "-o", "json")
	if json.Unmarshal([]byte(out), &apps) != nil {
		return
	}
	c.note(func(o *orders) { o.asked++ })
	unwell := slices.ContainsFunc(apps, func(st topology.AppStatus) bool { return st.State != topology.AppSteady })
	if !unwell && !slices.ContainsFunc(c.seen().hosts, func(h *host) bool { return c.order(h, fmt.Sprint("extra-", time.Now().UnixNano())) }) {
		c.shop.Errorf("all requests have failed for %v (%v), and the mesh says:\n%s", time.Since(since), c.seen().lastError, out)
	}
}
