package sites

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var (
	trial = flag.Bool("sites", false, "run the trial of two sites")
	kib   = flag.Int("kib", 1024, "the size of a large transfer")
)

func TestMeshAcrossTwoSitesOverAVPNSurvivesTheLossOfASite(t *testing.T) {
	if !*trial {
		t.Skip("takes minutes: make sites runs it")
	}
	t.Cleanup(rig.RemoveBinary)
	for _, shape := range []struct {
		name            string
		founder         int // the index of the first leader
		vpn, link, loss func(*world)
	}{
		{"hosts", 0, (*world).tunnelHosts, (*world).transfer, (*world).loseMainSite},
		{"routers", 3, (*world).tunnelRouters, (*world).dropFragmentsLater, (*world).loseOtherSite},
		{"firewalls", 0, (*world).tunnelFirewalls, (*world).lowerMTU, (*world).loseMainSite},
	} {
		t.Run(shape.name, func(t *testing.T) {
			w := newWorld(t)
			w.founder = w.hosts[shape.founder]
			step := func(name string, do func(*world)) {
				begun, before := time.Now(), w.line.bytes.Load()
				do(w)
				t.Logf("%s: %.1f s, %.1f MB between the sites", name, time.Since(begun).Seconds(), float64(w.line.bytes.Load()-before)/1e6)
			}
			step("VPN", shape.vpn)
			step("join", (*world).join)
			step("deploy", (*world).deploy)
			step("deploy images", (*world).deployTargets)
			step("transfers", shape.link)
			step("mirror", func(w *world) { w.write("first", 200); w.awaitMirror() })
			step("no notes", (*world).checkHosts)
			before := w.pids()
			step("cut", (*world).cut)
			step("heal", (*world).heal)
			if after := w.pids(); !maps.Equal(before, after) {
				t.Errorf("the cut changed the processes from %v to %v", before, after)
			}
			step("transfers", (*world).transfer)
			step("no notes", (*world).checkHosts)
			step("loss", shape.loss)
		})
	}
}

// recipe returns the first group of a pattern in the page.
func (w *world) recipe(pattern string) string {
	page, err := os.ReadFile("../../docs/sites.md")
	must(w.t, err)
	found := regexp.MustCompile(pattern).FindSubmatch(page)
	if found == nil {
		w.t.Fatalf("sites.md lacks %s", pattern)
	}
	return string(found[1])
}

// follow runs the page's command that has this beginning.
func (w *world) follow(h *rig.Host, command string) {
	w.t.Helper()
	h.Must(strings.Fields(w.recipe("    ganglion (" + command + ".*)"))...)
}

func server(t *testing.T) []byte {
	program, err := os.ReadFile(tiertest.Program(t, "integration/sites/testdata/server"))
	must(t, err)
	return program
}

const dropFragments = "ip frag-off & 0x3fff != 0 drop"

// tunnelFirewalls is tunnelRouters with routers that drop fragments and send no ICMP.
func (w *world) tunnelFirewalls() {
	w.tunnelRouters()
	w.onRouters(rule("prerouting", dropFragments))
	w.onRouters(rule("output", "icmp type destination-unreachable drop"))
	w.found()
	_, errs, code := w.b.hosts[0].CLI("join", w.hosts[0].Addr, "--token", w.rig.Token())
	if w.t.Log(errs); code == 0 || !strings.Contains(errs, "MTU") {
		w.t.Errorf("a join without large packets exits %d, and does not name the MTU", code)
	}
	w.onRouters(rule("forward", w.recipe("    (tcp flags .*)")))
}

// found starts all agents, and makes a mesh of the founder.
func (w *world) found() {
	for _, s := range []site{w.a, w.b} {
		for i, h := range s.hosts {
			config := strings.Replace(w.recipe("```hcl agent\n([^`]*)"), `"b"`, `"`+s.name+`"`, 1)
			if i < len(s.hosts)-1 {
				config, _, _ = strings.Cut(config, "voter")
			}
			w.sh(h, "%s", rule("output", "udp sport 7946 meta length > 1280 counter"))
			h.StartAgent("--config", h.File("agent.hcl", config))
		}
	}
	w.founder.Must("init", "--name", "test")
	w.founder.Must("mesh", "set", "link=vxlan")
}

func (w *world) join() {
	if !w.hosts[0].Running() {
		w.found()
	}
	token := strings.TrimSpace(w.founder.Must("token", "create"))
	for _, h := range w.hosts {
		if h != w.founder {
			h.Must("join", w.founder.Addr, "--token", token)
		}
	}
	w.rig.AwaitHosts(len(w.hosts))
	w.awaitHosts(func(h api.Host) bool { return (h.Role == "agent") == (h.Name == "h3" || h.Name == "h5") })
}

func (w *world) awaitHosts(ok func(api.Host) bool) {
	w.t.Helper()
	rig.Await(w.t, func() error {
		var hosts []api.Host
		err := w.hosts[0].Get("/v1/hosts", &hosts)
		if hosts = slices.DeleteFunc(hosts, ok); len(hosts) > 0 {
			return fmt.Errorf("unexpected hosts: %+v", hosts)
		}
		return err
	})
}

func (w *world) checkHosts() {
	w.awaitHosts(func(h api.Host) bool { return len(h.Notes) == 0 })
	for _, h := range w.hosts {
		if out := w.sh(h, "nft list table ip trial | grep counter"); !strings.Contains(out, "packets 0 ") {
			w.t.Errorf("%s has sent gossip that does not fit the tunnel: %s", h.Name, out)
		}
	}
}

func (w *world) deploy() {
	h := w.hosts[0]
	for _, app := range []string{"web", "db"} {
		must(w.t, os.Mkdir(filepath.Join(h.Dir, app), 0o755))
		h.File(app+"/server", string(server(w.t)))
		h.File(app+"/assets", string(noise(*kib<<10)))
	}
	h.Must("apply", h.File("apps.hcl", w.recipe("```hcl\n([^`]*)")))
	w.awaitWeb(w.a)
	w.awaitWeb(w.b)
}

// dropFragmentsLater expects plain routers to need no setting, and link_mtu to avoid all fragments.
func (w *world) dropFragmentsLater() {
	w.transfer()
	w.checkHosts()
	w.setMTU()
	w.onRouters(rule("prerouting", dropFragments))
	w.transfer()
}

// lowerMTU expects the mesh to notice the lost packets, and then follows the page.
func (w *world) lowerMTU() {
	rig.Await(w.t, func() error {
		if out, errs, _ := w.hosts[0].CLI("hosts"); !strings.Contains(out+errs, "link_mtu=1230") {
			return fmt.Errorf("hosts does not name the MTU that passes:\n%s%s", out, errs)
		}
		return nil
	})
	w.setMTU()
	w.checkHosts()
	w.transfer()
}

func (w *world) setMTU() {
	w.follow(w.hosts[0], "mesh set")
	for _, h := range w.hosts {
		rig.Await(w.t, func() error { _, err := h.Run("sh", "-c", "ip link show gln-mesh | grep 'mtu 1200'"); return err })
	}
}

func (w *world) pids() map[string]int {
	pids := map[string]int{}
	for _, app := range []string{"web", "db", "own-b"} {
		var st topology.AppStatus
		rig.Await(w.t, func() error { return w.hosts[0].Get("/v1/status?app="+app, &st) })
		for _, c := range st.Copies {
			pids[c.ID] = c.Pid
		}
	}
	return pids
}

func (w *world) cut() {
	w.t.Log("the leader is", w.rig.Leader().Name)
	w.line.cut.Store(true)
	w.awaitHosts(func(h api.Host) bool { return (h.Status == "failed") == (h.Labels["site"] != "a") })
	w.awaitWeb(w.a)
	w.awaitWeb(w.b)
	w.awaitPaths(w.service(w.hosts[0], "db"))
	w.write("during-the-cut", 10)
	w.hosts[0].Must("restart", "host-a")
	if out, _, code := w.b.hosts[0].CLI("stop", "web"); code == 0 {
		w.t.Errorf("site b takes a change: %s", out)
	}
}

func (w *world) heal() {
	w.line.cut.Store(false)
	w.rig.AwaitHosts(len(w.hosts))
	w.awaitPaths(w.service(w.b.hosts[1], "db"))
	w.awaitMirror()
}

func (w *world) loseMainSite() {
	for _, h := range w.a.hosts {
		h.Crash()
	}
	h := w.b.hosts[0]
	w.follow(h, "recover")
	w.follow(h, "move db")
	w.checkData(h)
	w.awaitWeb(w.b)
}

// loseOtherSite first moves db there and back.
func (w *world) loseOtherSite() {
	h := w.hosts[0]
	h.Must("move", "db", "h4")
	h.Must("move", "db", "h1")
	for _, lost := range w.b.hosts {
		lost.Crash()
	}
	w.awaitHosts(func(h api.Host) bool { return (h.Status == "failed") == (h.Labels["site"] != "a") })
	w.follow(h, "remove h4")
	w.follow(h, "remove h5")
	w.awaitApp("web", func(st topology.AppStatus) bool { return st.Ready == 3 && len(st.Copies) == 3 })
	w.checkData(h)
	w.awaitWeb(w.a)
}
