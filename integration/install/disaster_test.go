//go:build linux

package install

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

const shopTarget = `backup_target "offsite" {
  repository = "/mnt/backups"
  password   = "restic-password"
  check      = "@yearly"
  mesh { schedule = "@yearly" }
}
`

// TestDisasterGuideRestoresTheExampleShop destroys the hosts of the shop under steady writes, and types the commands
// of docs/disaster.md.
func TestDisasterGuideRestoresTheExampleShop(t *testing.T) {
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
		{"Two of three hosts are gone", s.twoOfThreeGone},
		{"One of two hosts is gone", s.oneOfTwoGone},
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

// twoOfThreeGone leaves only the host of the database, which must not restart or lose an order.
func (s *shop) twoOfThreeGone(section string) {
	survivor, before := s.databaseHost(), s.admin.ready("db", 1)
	lost := slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return h == survivor })
	s.destroy(lost...)
	s.serveFrom(survivor)
	s.follow(section, "h2", lost[0].Name, "h3", lost[1].Name)
	s.findOrders()
	if after := s.admin.ready("db", 1); !maps.Equal(before, after) {
		s.Errorf("the database was %v and is %v", before, after)
	}
}

// oneOfTwoGone joins a host, and destroys the voter with the database.
func (s *shop) oneOfTwoGone(section string) {
	voter, second := s.admin, s.newHost()
	second.must("ganglion", "join", voter.addr, "--token", voter.must("ganglion", "token", "create"))
	voter.ready("nginx", 2)

	voter.await(func() error {
		var list []api.Artifact
		out, _ := voter.try("ganglion", "artifact", "list", "-o", "json")
		if json.Unmarshal([]byte(out), &list) != nil || slices.ContainsFunc(list, func(a api.Artifact) bool { return len(a.Hosts) < 2 }) {
			return fmt.Errorf("%s lacks packages: %s", second.Name, out)
		}
		return nil
	})
	var mirrored time.Time
	voter.await(func() error {
		st, err := voter.status("db")
		if err != nil || len(st.Data) != 1 || st.Data[0].Mirror == nil || st.Data[0].Mirror.Host != second.Name || st.Data[0].Mirror.Taken.IsZero() {
			return fmt.Errorf("%s has no mirror: %+v, %w", second.Name, st.Data, err)
		}
		mirrored = st.Data[0].Mirror.Taken
		return nil
	})

	s.destroy(voter)
	s.serveFrom(second)
	s.forgetOrdersAfter(mirrored)

	s.follow(section, "h1", voter.Name, "h2", second.Name)
	s.findOrders()
}

// allGone brings the shop back from restic, with the orders of its last backup.
func (s *shop) allGone(section string) {
	spare := s.newHost()
	saved := time.Now()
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
	s.forgetOrdersAfter(saved)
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
	s.customers.ordering.Lock() // no answer of a destroyed host is under way
	defer s.customers.ordering.Unlock()
	s.customers.note(func(o *orders) { o.hosts, o.streak = s.hosts, 0 })
}

// forgetOrdersAfter gives up the orders that a mirror or a backup of a time may lack.
func (s *shop) forgetOrdersAfter(at time.Time) {
	s.customers.note(func(o *orders) {
		o.confirmed = slices.DeleteFunc(slices.Clone(o.confirmed), func(o order) bool { return o.at.After(at) })
	})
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
	begun := time.Now()
	for _, line := range lines {
		typed := strings.NewReplacer(names...).Replace(line[1]) + " --yes"
		out, err := s.admin.Run(s.Context(), "env", "RESTIC_PASSWORD="+restictest.Password, "sh", "-c", typed+" 2>&1")
		if err != nil {
			s.Fatalf("%v\n%s", err, out)
		}
		s.Logf("%s\n%s", typed, out)
	}
	returned := time.Since(begun)
	s.awaitOrders()
	s.Logf("the commands returned after %v, and the shop took orders after %v", returned.Round(time.Second), time.Since(begun).Round(time.Second))
}
