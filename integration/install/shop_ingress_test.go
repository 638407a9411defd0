//go:build linux

package install

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var ingressTrial = flag.Bool("ingress", false, "run TestExampleShopKeepsServingHTTPSThroughUpdatesAndHostFailures")

const (
	shopName     = "shop.main.internal"
	shopAddress  = "10.88.7.10"
	shopRequests = 20_000

	// patientShop makes web wait for its database, whose host reboots too.
	patientShop = `s/psycopg2.connect(/connect(/
s/self.answer("SELECT FROM orders LIMIT 0")/self.send_response_only(200); self.end_headers()/
/^def execute/i\
def connect(*args, **options):\
    while True:\
        try:\
            return psycopg2.connect(*args, **options)\
        except psycopg2.OperationalError:\
            time.sleep(0.2)\
`
	routedShop = `/^app "nginx"/,$c ingress { address = "` + shopAddress + `/24" }
/^  count = 3/a route "` + shopName + `" { tls = "mesh" }`
)

// TestExampleShopKeepsServingHTTPSThroughUpdatesAndHostFailures sends the shop requests over HTTPS, at its address and at each host.
// Only connections to a host that goes down may fail, and no order is stored twice. The webhook gets
// nothing until a release fails the visitors.
func TestExampleShopKeepsServingHTTPSThroughUpdatesAndHostFailures(t *testing.T) {
	if !*ingressTrial {
		t.Skip("takes minutes: make ingress runs it")
	}
	s := &shop{T: t, opt: shopHost, config: "allow_reboot = true\nallow_upgrade = true\n"}
	next := build(t, newVersion, "deb")
	s.form()
	s.admin.CopyIn(t, next, "/root/new.deb", 0o644)
	s.edit("app/shop.py", patientShop)
	s.edit("shop.hcl", routedShop)
	s.ganglion("secret", "generate", "db-password")
	s.ganglion("apply", shopDir)
	f, hook := &fleet{shop: s}, s.webhook()
	v := startVisitors(f)
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"rolling update", func() { s.edit("app/shop.py", "$a # the next release"); s.ganglion("apply", shopDir) }},
		{"upgrade", func() { s.ganglion("upgrade", "--yes", "/root/new.deb"); f.awaitIngress(newVersion) }},
	} {
		if f.step(step.name, step.do); len(v.failures()) > 0 {
			t.Fatalf("requests failed:\n%v", v.failures())
		}
	}
	f.step("reboot --all", func() { f.rebootAll(); f.awaitIngress(newVersion) })
	waittest.Within(t, 10*time.Minute, "enough requests", func() error {
		if n := v.count(); n < shopRequests {
			return fmt.Errorf("%d were sent", n)
		}
		return nil
	})
	v.stop()
	v.judgeReboots()
	v.judgeOrders()
	if got := hook.Take(); len(got) > 0 {
		t.Errorf("a healthy mesh has sent %q", got)
	}
	v = startVisitors(f)
	s.badReleases(hook)
	v.stop()

	last := s.hosts[2]
	if last.must("dpkg", "--remove", "ganglion"); last.running("ganglion ingress") != "" {
		t.Error("the ingress outlives its package")
	}
}

// awaitIngress waits until each host has one ingress process, of a release.
func (f *fleet) awaitIngress(version string) {
	for _, h := range f.hosts {
		h.await(func() error {
			found := h.running("ganglion ingress")
			pid, _, _ := strings.Cut(found, " ")
			if runs, _ := h.try("/proc/"+pid+"/exe", "version"); strings.Contains(found, "\n") || !strings.Contains(runs, "v"+version+" ") {
				return fmt.Errorf("the ingress is %q: %s", found, runs)
			}
			return nil
		})
	}
}

// visit is one request.
type visit struct {
	visitor      int
	method, item string
	addr         string
	begun, ended time.Time
	status       int  // 0: the connection failed
	byIngress    bool // the ingress made the answer itself
	err          error
}

func (v visit) String() string {
	return fmt.Sprintf("%s %s at %s, %s for %v: %v\n",
		v.method, v.item, v.addr, v.begun.Format("15:04:05.000"), v.ended.Sub(v.begun).Round(time.Millisecond), v.err)
}

type visitors struct {
	*fleet
	stop func()

	mu     sync.Mutex
	visits []visit
}

// startVisitors waits for the first answers, and then sends requests on new connections, on kept
// ones, and by HTTP/2.
func startVisitors(f *fleet) *visitors {
	v, roots := &visitors{fleet: f}, x509.NewCertPool()
	f.admin.await(func() error {
		out, err := f.admin.try("ganglion", "ca")
		if !roots.AppendCertsFromPEM([]byte(out)) {
			return errors.Join(errors.New("no authority"), err)
		}
		return nil
	})

	ctx, cancel := context.WithCancel(f.Context())
	var running sync.WaitGroup
	v.stop = func() { cancel(); running.Wait() }
	f.Cleanup(v.stop)

	addrs := []string{shopAddress, shopAddress, shopAddress, f.hosts[0].addr, f.hosts[1].addr, f.hosts[2].addr}
	for n := range 2 * len(addrs) {
		first, every := visit{visitor: n, method: http.MethodGet, addr: addrs[n/2]}, 40*time.Millisecond
		if n%2 == 1 {
			first.method, every = http.MethodPost, 200*time.Millisecond
		}
		client := &http.Client{Timeout: 2 * waittest.Timeout, Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: n%3 == 0, ForceAttemptHTTP2: n%3 == 1,
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return rig.DialIn(ctx, "/run/netns/"+f.lan, network, first.addr+":443")
			},
		}}
		f.admin.await(func() error { return visit{method: http.MethodGet}.send(ctx, client).err })
		running.Go(func() {
			for i, next := 0, first; sleep.For(ctx, every); i++ {
				next.item = fmt.Sprintf("item-%d-%d", n, i)
				if done := next.send(ctx, client); ctx.Err() == nil {
					v.record(done)
				}
			}
		})
	}
	return v
}

func (v visit) send(ctx context.Context, client *http.Client) visit {
	req, _ := http.NewRequestWithContext(ctx, v.method, "https://"+shopName+"/"+v.item, nil)
	v.begun = time.Now()
	resp, err := client.Do(req)
	if v.err = err; err == nil {
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if v.err = err; resp.StatusCode != http.StatusOK { // the shop's own answers have no body
			v.status, v.byIngress, v.err = resp.StatusCode, len(body) > 0, fmt.Errorf("%s %q", resp.Status, body)
		}
	}
	v.ended = time.Now()
	return v
}

func (v *visitors) record(done visit) {
	if done.err == nil {
		v.served.Add(1)
	} else {
		v.failed.Add(1)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.visits = append(v.visits, done)
}

func (v *visitors) count() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.visits)
}

func (v *visitors) failures() []visit {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(v.visits), func(one visit) bool { return one.err == nil })
}

// lastLogged returns the time of the last line of the host's journal that a match selects and that has a text.
func (h *host) lastLogged(match, text string) (at time.Time) {
	for line := range strings.Lines(h.must("journalctl", "--output=short-unix", match)) {
		if seconds, err := strconv.ParseFloat(strings.Fields(line)[0], 64); err == nil && strings.Contains(line, text) {
			at = time.UnixMilli(int64(1000 * seconds))
		}
	}
	if at.IsZero() {
		h.t.Fatalf("the journal of %s lacks %q", h.Name, text)
	}
	return at
}

// judgeReboots accepts failed connections to a host between its shutdown and the start of its
// ingress. At the address, each move may break the open connection of a visitor.
func (v *visitors) judgeReboots() {
	down := map[string][2]time.Time{}
	for _, h := range v.hosts {
		from, to := h.lastLogged("--unit=ganglion", "Stopping ganglion"), h.lastLogged("--identifier=_ingress", "the ingress listens")
		down[h.addr] = [2]time.Time{from.Add(-time.Second), to.Add(time.Second)}
		v.Logf("%s was down from %s for %v", h.addr, from.Format("15:04:05.000"), to.Sub(from))
	}

	var atHosts, atDatabase int
	var atAddress, wrong []visit
	broken := map[int]int{}
	for _, one := range v.failures() {
		wasDown := func(addr string) bool { return one.ended.After(down[addr][0]) && one.begun.Before(down[addr][1]) }
		switch {
		case one.status == http.StatusServiceUnavailable && !one.byIngress && broken[-1-one.visitor] == 0: // web lost its database in a query
			atDatabase++
			broken[-1-one.visitor]++
		case one.status == 0 && wasDown(one.addr):
			atHosts++
		case one.status == 0 && one.addr == shopAddress && broken[one.visitor] < len(v.hosts):
			atAddress = append(atAddress, one)
			broken[one.visitor]++
		default:
			wrong = append(wrong, one)
		}
	}

	v.Logf("%d requests; connections that broke: %d to a host that was down, %d from web to its database, %d at the address:\n%v",
		v.count(), atHosts, atDatabase, len(atAddress), atAddress)
	if len(wrong) > 0 {
		v.Errorf("%d other requests failed:\n%v", len(wrong), wrong[:min(len(wrong), 40)])
	}
}

func (v *visitors) judgeOrders() {
	stored, confirmed := map[string]int{}, 0
	for _, item := range v.query("SELECT item FROM orders") {
		stored[item]++
	}
	for _, one := range v.visits {
		ordered := one.method == http.MethodPost && one.err == nil
		if ordered {
			confirmed++
		}
		if n := stored[one.item]; n > 1 || ordered && n == 0 {
			v.Errorf("stored %d times: %v", n, one)
		}
	}
	v.Logf("%d orders were confirmed, and %d are stored", confirmed, len(stored))
}
