//go:build linux

package peers

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// ganglion is the installed package.
type ganglion struct {
	*cluster
	driver  string
	release rig.Release // if set, its program replaces that of the package
}

func (g ganglion) install(h *host) string {
	h.CopyIn(g.b, g.deb(), "/root/ganglion.deb", 0o644)
	h.sh("dpkg --install /root/ganglion.deb") // the image's policy-rc.d keeps the agent from starting
	if g.release != "" {
		h.CopyIn(g.b, rig.Released(g.b, g.release), "/usr/bin/ganglion", 0o755)
	}
	h.rewrite("ganglion")
	h.write("/etc/ganglion/agent.hcl", fmt.Sprintf("advertise = %q\ndriver = %q\n", h.link.Addr, g.driver))
	return "ganglion"
}

func (g ganglion) deb() string {
	if *givenDeb != "" {
		return *givenDeb
	}
	dir := tiertest.Built(g.b, "package", func(dir string) error {
		return tiertest.Run(tiertest.Root(g.b), "env", "DIST="+dir, "make", "package")
	})
	found, _ := filepath.Glob(filepath.Join(dir, "*.deb"))
	if len(found) != 1 {
		g.b.Fatalf("make package made %q, want one deb", found)
	}
	return found[0]
}

func (g ganglion) join() {
	token := g.via.sh("ganglion init >/dev/null; ganglion token create")
	rig.AllowPlainLink(func(args ...string) string { return g.via.sh("ganglion %s", strings.Join(args, " ")) })
	for _, h := range g.hosts[1:] {
		h.sh("ganglion join %s --token %s", g.via.link.Addr, token)
	}
}

// listed counts the matching rows of a command's output.
func listed[T any](g ganglion, command string, match func(T) bool) int {
	var rows []T
	json.Unmarshal([]byte(g.via.try("ganglion", command, "-o", "json").out), &rows)
	return count(rows, match)
}

func (g ganglion) whole() bool {
	return listed(g, "peers", func(p api.Peer) bool { return p.Voter }) == hostCount &&
		listed(g, "hosts", func(h api.Host) bool { return h.Status == "alive" && h.Cordon == nil }) == hostCount
}

func (g ganglion) leads(h *host) bool {
	return listed(g, "peers", func(p api.Peer) bool { return p.Leader && p.Name == h.Name }) == 1
}

func (g ganglion) startRelays() {
	g.via.write("/root/relay.hcl", fmt.Sprintf(`app "relay" {
  per_host = true
  run {
    image   = %q
    network = "own"
    env     = { ALL_COPIES = "copies.web.main.internal." }
  }
  port "http" {
    static  = 8080
    publish = "%d"
  }
}`, g.image(relay), relayPort))
	g.via.sh("ganglion apply --detach /root/relay.hcl")
}

func (g ganglion) deploy(version tag, o order) []string {
	var blocks string
	if o == stopFirst {
		blocks = `update { order = "stop-first" }`
	}
	if version == checkedWeb {
		blocks += fmt.Sprintf("\ncheck \"http\" {\nevery = %q\ntimeout = %q\nfailures = %d\n}", checkInterval, checkTimeout, checkFailures)
	}
	g.via.write("/root/web.hcl", fmt.Sprintf(`app "web" {
  count = %d
  run {
    image   = %q
    network = "own"
  }
  port "http" { static = 8080 }
  %s
}`, hostCount, g.image(version), blocks))
	return []string{"ganglion", "apply", "/root/web.hcl"}
}

func (g ganglion) scale(count int) { g.via.sh("ganglion scale web %d --detach", count) }

func (ganglion) status() []string { return []string{"ganglion", "status", "web"} }

func (ganglion) overlayPort() int { return 7949 }
