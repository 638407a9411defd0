package integration

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var harmTrial = flag.Bool("harm", false, "run the faults whose healing could cost more than they do")

const (
	forgetfulProgram = "integration/testdata/forgetful"
	lateAfter        = 1500 * time.Millisecond
)

// The sample on real hosts of virtual.TestSelfHealingLosesNoMoreThanDoingNothingUnderRandomFaults.
func TestSelfHealingDoesNotMakeFaultsWorseOnRealHosts(t *testing.T) {
	if !*harmTrial {
		t.Skip("takes minutes: make partial runs it")
	}
	t.Run("a lost host", loseAHost)
	t.Run("a short fault", sufferAShortFault)
	t.Run("a failing form", failOneUsersForm)
	t.Run("a peak", raiseTheLoad)
	t.Run("a small MTU", loseLargePackets)
}

// harmMesh is three hosts with the apps web, which has a copy on each, and cache, which has one on the victim.
type harmMesh struct {
	*testing.T
	leader, front, victim *rig.Host
	web, cache            string // their service addresses
}

func startHarmMesh(t *testing.T, routeOptions string) *harmMesh {
	program, r := rig.Public(t, tiertest.Program(t, forgetfulProgram)), rig.New(t, 3)
	c := &harmMesh{T: t, leader: r.Hosts[0], front: r.Hosts[1], victim: r.Hosts[2]}
	c.victim.MountDisk(256 << 20)
	r.Start()
	awaitAllVoters(t, r)

	c.front.Must("apply", c.front.File("apps.hcl", fmt.Sprintf(`app "web" {
  count = 3
  run { command = [%[1]q, "${port.http}"] }
  port "http" {}
  check "http" { path = "/health" }
  route "web.test" {
    tls = "off"
    %[2]s
  }
}
app "cache" {
  run { command = [%[1]q, "${port.http}"] }
  port "http" {}
}`, program, routeOptions)))
	if st, _ := status(c.front, "cache"); st.Copies[0].Host != c.victim.Name {
		c.front.Must("move", "cache", c.victim.Name)
	}
	c.web, c.cache = awaitBackends(t, c.front, "web", 3), awaitBackends(t, c.front, "cache", 1)
	rig.Await(t, func() error { _, err := c.client(c.ingress()).get("/"); return err })
	return c
}

func (c *harmMesh) ingress() string { return c.front.Addr + ":80" }

// visitor is a client on the front host. It keeps its cookies, and opens a connection for each request.
type visitor struct{ http.Client }

func (c *harmMesh) client(addr string) *visitor {
	jar, _ := cookiejar.New(nil)
	return &visitor{http.Client{Jar: jar, Timeout: 15 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return c.front.Dial(ctx, network, addr)
		},
	}}}
}

// get returns the name of the process that has answered.
func (v *visitor) get(path string) (process string, err error) {
	resp, err := v.Get("http://web.test" + path)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", errors.New(resp.Status)
	}
	return strings.TrimSpace(string(body)), err
}

func (c *harmMesh) mustGet(v *visitor) (process string) {
	c.Helper()
	rig.Await(c, func() (err error) { process, err = v.get("/"); return err })
	return process
}

// countServingCopies returns how many copies answer some requests to an address.
func (c *harmMesh) countServingCopies(addr string) int {
	processes := map[string]bool{}
	for range 40 {
		processes[c.mustGet(c.client(addr))] = true
	}
	return len(processes)
}

// load sends requests at a fixed rate, also while earlier ones hang. It returns their times, and their errors.
func (v *visitor) load(path string, perSecond int, length time.Duration) (took []time.Duration, err error) {
	n := perSecond * int(length/time.Second)
	took, errs := make([]time.Duration, n), make([]error, n)
	pace := time.NewTicker(time.Second / time.Duration(perSecond))
	defer pace.Stop()

	var requests sync.WaitGroup
	for i := range n {
		<-pace.C
		requests.Go(func() {
			begun := time.Now()
			_, errs[i] = v.get(path)
			took[i] = time.Since(begun)
		})
	}
	requests.Wait()
	return took, errors.Join(errs...)
}

// wantNoneLate sends requests to the ingress and to the service address at once. None may fail or be late.
func (c *harmMesh) wantNoneLate(path string, length time.Duration) {
	var entrances sync.WaitGroup
	for name, addr := range map[string]string{"ingress": c.ingress(), "service address": c.web} {
		entrances.Go(func() {
			took, err := c.client(addr).load(path, 20, length)
			if c.Logf("%s: the slowest of %d requests took %v", name, len(took), slices.Max(took)); err != nil || slices.Max(took) > lateAfter {
				c.Errorf("%s: a request was late, or has failed: %v", name, err)
			}
		})
	}
	entrances.Wait()
}

// drop drops the packets that reach the victim from other hosts and match an expression of nft.
func (c *harmMesh) drop(hook, match string) (repair func()) {
	nft := func(command string) {
		if out, err := c.victim.Run("nft", command); err != nil {
			c.Fatal(err, out)
		}
	}
	nft(fmt.Sprintf("add table inet fault; add chain inet fault %[1]s { type filter hook %[1]s priority -150; }; add rule inet fault %[1]s %[2]s drop",
		hook, match))
	return func() { nft("add table inet fault; delete table inet fault") }
}

// awaitOutput waits until a command prints all texts.
func (c *harmMesh) awaitOutput(args []string, texts ...string) {
	c.Helper()
	rig.Await(c, func() error {
		out, _, _ := c.leader.CLI(args...)
		if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
			return fmt.Errorf("%v lacks one of %q:\n%s", args, texts, out)
		}
		return nil
	})
}

func loseAHost(t *testing.T) {
	for name, fault := range map[string]func(*harmMesh){
		"power": func(c *harmMesh) { c.victim.Crash() },
		"cut":   func(c *harmMesh) { c.victim.CutFrom([]*rig.Host{c.front}) },
	} {
		t.Run(name, func(t *testing.T) {
			c := startHarmMesh(t, "")
			var requests sync.WaitGroup
			requests.Go(func() { c.wantNoneLate("/", 15*time.Second) })
			time.Sleep(2 * time.Second) // the requests before the fault
			fault(c)
			requests.Wait()
			if name == "cut" {
				c.awaitOutput([]string{"why", "web"}, ".diverted")
			}
		})
	}
}

// Without healing, these faults cost no process, and so no key and no session.
func sufferAShortFault(t *testing.T) {
	for name, fault := range map[string]func(*harmMesh) (repair func()){
		"full disk": func(c *harmMesh) func() {
			// The agent frees its reserve, so the writer has to go on.
			ballast := filepath.Join(c.victim.DataDir(), "ballast")
			writer := c.victim.Start(nil, "writer.log", "sh", "-c", `while :; do cat /dev/zero >>"$0"; sleep 0.1; done`, ballast)
			c.awaitOutput([]string{"hosts"}, "cordoned")
			return func() {
				if err := errors.Join(writer.Process.Kill(), os.Remove(ballast)); err != nil {
					c.Fatal(err)
				}
			}
		},
		"no inbound connections": func(c *harmMesh) func() { return c.drop("prerouting", `iifname != "lo" tcp flags syn ct state new`) },
	} {
		t.Run(name, func(t *testing.T) {
			c := startHarmMesh(t, "")
			cache := c.client(c.cache)
			before := c.mustGet(cache)

			repair := fault(c)
			c.wantNoneLate("/", 8*time.Second)
			if name == "full disk" {
				if reads, connections := c.countServingCopies(c.ingress()), c.countServingCopies(c.web); reads != 3 || connections != 2 {
					c.Errorf("%d copies serve reads at the ingress and %d the service address, want 3 and 2", reads, connections)
				}
			}
			repair()
			c.wantNoneLate("/", 20*time.Second)
			if c.mustGet(cache) != before {
				t.Error("the cache has lost its keys")
			}
			if name == "full disk" {
				c.awaitOutput([]string{"why", "cache"}, ".cordoned", "disk-full")
			}
		})
	}
}

func failOneUsersForm(t *testing.T) {
	c := startHarmMesh(t, "sticky = true")
	var users []*visitor
	var sessions []string
	for i := range 12 {
		users = append(users, c.client(c.ingress()))
		sessions = append(sessions, c.mustGet(users[i]))
	}

	for range 15 {
		if _, err := users[0].get("/form"); err == nil {
			t.Fatal("the form works")
		}
		c.mustGet(users[1])
	}
	for i, u := range users {
		if c.mustGet(u) != sessions[i] {
			t.Errorf("user %d has lost its session", i)
		}
	}
}

// The copies serve 15 requests a second.
func raiseTheLoad(t *testing.T) {
	c := startHarmMesh(t, "")
	v := c.client(c.ingress())
	var took []time.Duration
	for _, phase := range []struct {
		perSecond int
		length    time.Duration
	}{{18, 15 * time.Second}, {13, 30 * time.Second}, {13, 30 * time.Second}} {
		var err error
		if took, err = v.load("/work", phase.perSecond, phase.length); err != nil {
			t.Error(err)
		}
	}
	if slowest := slices.Max(took); slowest > lateAfter {
		t.Errorf("half a minute after the peak, a request took %v", slowest)
	}
}

func loseLargePackets(t *testing.T) {
	c := startHarmMesh(t, "")
	cache := c.client(c.cache)
	before := c.mustGet(cache)
	c.drop("prerouting", `iifname != "lo" meta length > 1300`)
	c.drop("postrouting", `oifname != "lo" meta length > 1300`)

	c.awaitOutput([]string{"why", "web"}, ".diverted", "mtu", c.front.Name)
	awaitBackends(t, c.front, "web", 2)
	c.wantNoneLate("/large", 20*time.Second)

	// The reports of an open connection are small, and still arrive. A new connection needs large packets.
	c.victim.Kill()
	c.victim.StartAgent()
	c.awaitOutput([]string{"status", "--check=warning"}, "MTU", "App cache presumably runs")
	if out, _, code := c.leader.CLI("status", "--check"); code != 0 || c.mustGet(cache) != before {
		t.Errorf("the cache serves small answers, and has a critical trouble or was moved:\n%s", out)
	}
}
