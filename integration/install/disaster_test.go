//go:build linux

package install

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/workload/restic/restictest"
)

const shopTarget = `backup_target "offsite" {
  repository = "/mnt/backups"
  password   = "restic-password"
  check      = "@yearly"
  mesh { schedule = "@yearly" }
}
`

// TestShopAfterDisasters destroys the hosts of the shop under steady writes, and types the commands
// of docs/disaster.md.
func TestShopAfterDisasters(t *testing.T) {
	opt := shopHost
	opt.Disk, opt.FileSystem, opt.Shared = "", "", map[string]string{"/mnt/backups": restictest.Quick(t)}
	s := shopMesh(t, opt)
	s.admin.must("sh", "-c", `echo "$0" | ganglion secret set restic-password`, restictest.Password)
	s.admin.write(shopDir+"/target.hcl", shopTarget, 0o644)
	s.edit("shop.hcl", `/mirror {/a backup {\n to = "offsite"\n schedule = "@yearly"\n}`)
	s.open()
	s.customers.asking.Lock() // the host that could be asked changes
	s.checkOrders()
	for _, step := range []struct {
		section string
		do      func(section string)
	}{
		{"All hosts are gone", s.allGone},
	} {
		begun := time.Now()
		step.do(step.section)
		t.Logf("%-28s %v", step.section, time.Since(begun).Round(time.Second))
		if t.Failed() {
			t.Fatalf("%q failed", step.section)
		}
	}
}

// allGone brings the shop back from restic, with the orders of its last backup.
func (s *shop) allGone(section string) {
	spare := s.newHost()
	s.atRisk.from = time.Now()
	s.ganglion("backup", "now", "db")
	s.admin.await(func() error {
		var mesh api.Mesh
		out, _ := s.admin.try("ganglion", "mesh", "-o", "json")
		if json.Unmarshal([]byte(out), &mesh) != nil || len(mesh.BackupChores) != 2 || mesh.BackupChores[1].Successes == 0 {
			return fmt.Errorf("the mesh has no backup: %s", out)
		}
		return nil
	})
	s.destroy(s.hosts...)
	s.serveFrom(spare)
	s.follow(section)
	s.findOrders()
	s.admin.ready("web", 3)
}

// destroy ends hosts for good.
func (s *shop) destroy(hosts ...*host) {
	for _, h := range hosts {
		s.sh("ip -n $0 link set to$1 down", s.lan, h.addr)
	}
	for _, h := range hosts {
		if err := h.Crash(s.Context()); err != nil {
			s.Log(err)
		}
	}
}

// serveFrom makes a host the only one for the admin and the customers.
func (s *shop) serveFrom(h *host) {
	s.admin, s.hosts = h, []*host{h}
	s.customers.note(func(o *orders) { o.hosts, o.streak = s.hosts, 0 })
}

// follow types the commands of a section of the page, and waits until the shop takes orders. names
// has pairs of a host in the page and the real one.
func (s *shop) follow(section string, names ...string) {
	page, err := os.ReadFile(repo + "/docs/disaster.md")
	_, text, _ := strings.Cut(string(page), "\n## "+section+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	lines := regexp.MustCompile(`(?m)^    (ganglion [^#\n]*)`).FindAllStringSubmatch(text, -1)
	if len(lines) == 0 {
		s.Fatalf("the page has no command under %q: %v", section, err)
	}
	s.atRisk.to = time.Now()
	for _, line := range lines {
		typed := strings.NewReplacer(names...).Replace(line[1]) + " --yes"
		out, err := s.admin.Run(s.Context(), "env", "RESTIC_PASSWORD="+restictest.Password, "sh", "-c", typed+" 2>&1")
		if s.Logf("%s\n%s", typed, out); err != nil {
			s.Fatal(err)
		}
	}
	s.awaitOrders()
	confirmed := s.customers.seen().confirmed
	first := confirmed[slices.IndexFunc(confirmed, func(o order) bool { return o.at.After(s.atRisk.to) })]
	s.Logf("the first order came %v after the command began, and all orders after %v", first.at.Sub(s.atRisk.to).Round(time.Second), time.Since(s.atRisk.to).Round(time.Second))
}
