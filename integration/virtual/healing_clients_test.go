package virtual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
)

const (
	clientTimeout = 3 * time.Second
	shopUsers     = 12
	apiCopies     = 3
	historyEnd    = 15 * time.Second
)

// losses counts what the users of a world have lost.
type losses struct {
	Requests, Sessions, Keys, Writes int
	Sent                             int // all requests
	LastRequests                     int // the lost requests of the end of the history, long after all faults

	// BeyondCapacity is set if api had too few copies for any balancer, or if retries have overloaded all of them.
	BeyondCapacity bool
}

// clients are the users of a world. With healing they use the mesh's ingress and tables. Without it they use a plain
// balancer, which knows the running processes and judges none.
type clients struct {
	*world
	healing bool
	ctx     context.Context

	// world.mu guards the remaining fields.
	random  *rand.Rand
	turns   map[string]int // of the plain balancer, by host and app
	users   [shopUsers]visitor
	cache   map[string]*process // the open connection of each host
	backlog time.Duration       // the work that waits at an ideal balancer
}

// visitor is one client, which always enters at the same host.
type visitor struct {
	number  int
	host    string
	cookie  string
	session *process
}

// send starts the requests of one tick.
func (c *clients) send(tick int) {
	const ticksPerSecond = int(time.Second / worldTick)
	c.mu.Lock()
	defer c.mu.Unlock()

	n := c.perSecond / ticksPerSecond
	if c.has(anyHost, loadPeaks) {
		n = 5
	}
	c.followBacklog(n)
	for i := range n {
		v := visitor{number: 100 + c.random.IntN(50), host: c.hosts[(tick*n+i)%3]}
		path := []string{"/", "/large"}[c.random.IntN(2)]
		c.start(v.host, time.Duration(i)*worldTick/time.Duration(n), func() bool { return c.callAPI(v, path) || c.clientsRepeat && c.callAPI(v, path) })
	}

	user := &c.users[tick%shopUsers]
	c.start(user.host, 0, func() bool { return c.visitShop(user, "/") })
	if host := tick % ticksPerSecond; host < len(c.hosts) {
		c.start(c.hosts[host], 0, func() bool { return c.storeKey(c.hosts[host]) })
		if c.diskFails(c.hosts[host]) {
			c.lost.Writes++ // of a database on that host
		}
	}

	// The requests below are the faults themselves, and so count as no loss.
	if user := &c.users[0]; c.has(anyHost, formFails) {
		for i := range 3 {
			c.running.Go(func() {
				pause(c.ctx, time.Duration(i)*worldTick/3)
				c.visitShop(user, "/form")
				c.callAPI(visitor{host: c.hosts[0]}, "/form")
			})
		}
	}
	if c.has(anyHost, clientWaits) {
		c.running.Go(func() { c.viaIngress(c.ctx, &visitor{host: c.hosts[0]}, "api", "/poll") })
	}
}

// followBacklog adds the requests of a tick to the queue of an ideal balancer, which uses each copy of api that every host
// can use. The caller holds mu.
func (c *clients) followBacklog(requests int) {
	working, inTime := 0, 0
	for _, p := range c.processes {
		fails := c.suffers(p, 0, copiesHang, copiesFail) || c.usesDisk && c.diskFails(p.host) || c.has(p.host, inboundClosed, linkIsCut)
		if p.id.App == "api" && p.died.IsZero() && !fails {
			if working++; time.Until(p.busyUntil) < clientTimeout {
				inTime++
			}
		}
	}
	c.backlog = max(0, c.backlog+time.Duration(requests)*apiWorkTime-time.Duration(working)*worldTick)

	// Retries multiply any backlog. Once all copies answer too late, retries alone keep them overloaded.
	if working < apiCopies && (c.backlog > time.Duration(working)*clientTimeout || c.clientsRepeat && c.backlog > apiWorkTime) ||
		c.clientsRepeat && working > 0 && inTime == 0 {
		c.lost.BeyondCapacity = true
	}
}

// start sends a request after a delay, unless its host is off. The caller holds mu.
func (c *clients) start(host string, delay time.Duration, request func() (succeeded bool)) {
	if c.has(host, powerLost) {
		return
	}
	c.lost.Sent++
	c.running.Go(func() {
		if pause(c.ctx, delay); !request() {
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.lost.Requests++; time.Since(c.begun) > c.length()-historyEnd {
				c.lost.LastRequests++
			}
		}
	})
}

func (c *clients) callAPI(v visitor, path string) (succeeded bool) {
	ctx, cancel := context.WithTimeout(c.ctx, clientTimeout)
	defer cancel()
	if !c.byService {
		code, _ := c.viaIngress(ctx, &v, "api", path)
		return code == http.StatusOK
	}
	p := c.dialService(ctx, v.host, "api")
	return p != nil && c.serve(ctx, v.host, p, path) == http.StatusOK
}

// visitShop sends a request of a user whose session is in the memory of one copy.
func (c *clients) visitShop(user *visitor, path string) (succeeded bool) {
	ctx, cancel := context.WithTimeout(c.ctx, clientTimeout)
	defer cancel()
	c.mu.Lock()
	sentWith := user.session
	c.mu.Unlock()
	code, p := c.viaIngress(ctx, user, "shop", path)

	// A late answer from the user's former copy sets no cookie, and so leaves the present session alone.
	c.mu.Lock()
	defer c.mu.Unlock()
	if p != nil && p != sentWith {
		if user.session != nil && user.session != p && c.couldServe(user.session, user.host) {
			c.lost.Sessions++
		}
		user.session = p
	}
	return code == http.StatusOK
}

// couldServe reports whether a process has been able to serve the clients of a host since their last requests, or would have
// been if the mesh had not ended it.
func (c *clients) couldServe(p *process, host string) bool {
	const lately = 10 * time.Second
	if !p.died.IsZero() && c.replacesOneThatMayEnd(p) {
		return false
	}
	return !c.mayEnd(p) && !c.dropsSYN(host, p.host, lately) && !c.suffers(p, lately, copiesHang, copiesFail)
}

// storeKey uses the open connection of a host to the cache, or opens one. A connection that has broken costs a request.
func (c *clients) storeKey(host string) (succeeded bool) {
	ctx, cancel := context.WithTimeout(c.ctx, clientTimeout)
	defer cancel()
	c.mu.Lock()
	p := c.cache[host]
	c.mu.Unlock()
	if p == nil {
		p = c.dialService(ctx, host, "cache")
	}

	succeeded = p != nil && c.serve(ctx, host, p, "/") == http.StatusOK
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cache[host] = p; p != nil && !p.died.IsZero() {
		delete(c.cache, host)
	}
	return succeeded
}

// backends returns the addresses over which a host balances an app.
func (c *clients) backends(host, app string) (list []netip.AddrPort) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.healing {
		for _, b := range c.tables[host].Backends[proxy.Route{App: app, Port: "http"}.Target()] {
			list = append(list, b.Addr)
		}
		return list
	}

	const gossipNeeds = 5 * time.Second
	for _, p := range c.processes {
		if p.id.App == app && (p.died.IsZero() || c.has(p.host, powerLost) && time.Since(p.died) < gossipNeeds) {
			list = append(list, p.addr)
		}
	}
	return list
}

// dialService connects as the kernel's rules do. They balance a refused SYN anew, until the last attempt. With healing, they send
// each repeated SYN to a host that the connection has not tried.
func (c *clients) dialService(ctx context.Context, host, app string) *process {
	var addr netip.AddrPort
	var tried []netip.Addr
	for syn := 1; ; syn++ {
		list := c.backends(host, app)
		others := slices.DeleteFunc(slices.Clone(list), func(o netip.AddrPort) bool { return slices.Contains(tried, o.Addr()) })
		switch {
		case len(list) == 0:
			return nil
		case c.healing && syn > 1 && len(others) > 0:
			addr = others[c.draw(len(others))]
		case !slices.Contains(list, addr):
			addr = list[c.nextTurn(host, app)%len(list)]
		}
		tried = append(tried, addr.Addr())

		p, err := c.connect(host, addr)
		if err != nil && syn >= min(max(len(list), 2), 6) {
			return nil
		}
		if err != nil {
			addr = netip.AddrPort{}
		}
		if p != nil || !pause(ctx, time.Second) {
			return p
		}
	}
}

func (c *clients) draw(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.random.IntN(n)
}

func (c *clients) nextTurn(host, app string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.turns[host+app]++
	return c.turns[host+app] + slices.Index(c.hosts, host)
}

// viaIngress returns the status of a request, and the process that has answered it, if any.
func (c *clients) viaIngress(ctx context.Context, v *visitor, app, path string) (code int, by *process) {
	if !c.healing {
		return c.viaPlainBalancer(ctx, v, app, path)
	}

	method := http.MethodGet
	if path == "/form" {
		method = http.MethodPost
	}
	r, answer := httptest.NewRequestWithContext(ctx, method, "http://"+app+".example.com"+path, nil), httptest.NewRecorder()
	r.RemoteAddr = fmt.Sprintf("192.0.2.%d:40000", v.number)
	c.mu.Lock()
	r.Header.Set("Cookie", v.cookie)
	c.mu.Unlock()
	c.ingresses[v.host].ServeHTTP(answer, r)

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cookie := range answer.Result().Cookies() {
		v.cookie = cookie.Name + "=" + cookie.Value
	}
	if number, err := strconv.Atoi(answer.Header().Get("Served-By")); err == nil {
		by = c.processes[number]
	}
	return answer.Code, by
}

// viaPlainBalancer takes the copies in turn, and leaves one only if it takes no connection for two seconds.
func (c *clients) viaPlainBalancer(ctx context.Context, v *visitor, app, path string) (code int, by *process) {
	list := c.backends(v.host, app)
	first := -1
	c.mu.Lock()
	if v.session != nil {
		first = slices.Index(list, v.session.addr)
	}
	c.mu.Unlock()
	if first < 0 {
		first = c.nextTurn(v.host, app)
	}

	for i := range list {
		dialCtx, cancel := context.WithTimeout(ctx, 2*time.Second)
		p, _ := c.dial(dialCtx, v.host, list[(first+i)%len(list)])
		cancel()
		if p == nil {
			continue
		}
		if code = c.serve(ctx, v.host, p, path); code == 0 {
			break
		}
		return code, p
	}
	return 0, nil
}
