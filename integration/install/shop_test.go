//go:build linux

package install

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var shopHost = nspawn.Options{
	Debian: nspawn.Debian13, Packages: []string{"nginx-light", "postgresql", "python3-psycopg2", "restic"},
	Disk: "/var/lib", FileSystem: "ext4",
}

func TestBuildShopHosts(t *testing.T) { nspawn.Prepare(t, shopHost) }

// shop is examples/shop on three hosts.
type shop struct {
	*testing.T
	opt       nspawn.Options
	config    string // of each agent
	booted    int
	hosts     []*host
	admin     *host  // has the files, and is off only in the power cut
	lan       string // the network namespace of the switch and the customers
	customers *customers
	// atRisk is the time whose confirmed orders may be missing.
	atRisk struct{ from, to time.Time }
}

const shopDir = "/root/examples/shop"

// TestExampleShopKeepsConfirmedOrdersThroughItsLifecycle takes the shop through its life under steady writes. After each step it must take
// orders, and have each one that it has confirmed. Only the loss of a host may cost the last ones.
func TestExampleShopKeepsConfirmedOrdersThroughItsLifecycle(t *testing.T) {
	s := openShop(t)
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"slow migration", s.slowMigration},
		{"failing migration and rollback", s.failingMigration},
		{"new nginx.conf", s.newProxy},
		{"new password", func() { s.ganglion("secret", "generate", "db-password", "--replace") }},
		{"move", s.moveDatabase},
		{"host off", s.hostOff},
		{"power cut", s.powerCut},
		{"host lost for good", s.hostLost},
	} {
		begun, failed := time.Now(), s.customers.seen().failed
		step.do()
		s.checkOrders()
		t.Logf("%-31s %v, %d requests failed", step.name, time.Since(begun).Round(time.Second), s.customers.seen().failed-failed)
		if t.Failed() {
			t.Fatalf("step %q failed", step.name)
		}
	}
}

func openShop(t *testing.T) *shop {
	s := shopMesh(t, shopHost)
	s.open()
	return s
}

// shopMesh makes a mesh of three hosts, of which the first has the files of the shop.
func shopMesh(t *testing.T, opt nspawn.Options) *shop {
	s := &shop{T: t, opt: opt}
	s.form()
	return s
}

func (s *shop) form() {
	nspawn.Prepare(s.T, s.opt) // it skips the test where hosts cannot boot
	s.lan = fmt.Sprintf("gt%d-lan", os.Getpid())
	s.sh("ip netns add $0; ip -n $0 link add br0 up type bridge; ip -n $0 addr add 10.88.7.100/24 dev br0", s.lan)
	s.Cleanup(func() { s.sh("ip netns del $0", s.lan) })
	for range 3 {
		s.hosts = append(s.hosts, s.newHost())
	}
	s.admin = s.hosts[0]
	join := strings.Fields(joinCommand.FindString(s.ganglion("init")))
	rig.AllowPlainLink(s.ganglion)
	for _, h := range s.hosts[1:] {
		h.must(join...)
	}
	s.admin.hostsAlive(3)
	if err := os.CopyFS(s.admin.Path("/root/examples"), os.DirFS(repo+"/examples")); err != nil {
		s.Fatal(err)
	}
}

// newHost boots a host on the switch, and installs the deb.
func (s *shop) newHost() *host {
	s.booted++
	h := bootWith(s.T, s.opt, fmt.Sprint("box", s.booted), fmt.Sprint("10.88.7.", s.booted))
	s.sh(`ip -n $0 link add to$2 up master br0 type veth peer name eth0 netns $1
		ip -n $1 addr add $2/24 dev eth0; ip -n $1 link set eth0 up`, s.lan, h.Netns, h.addr)
	h.CopyIn(s.T, build(s.T, oldVersion, "deb"), "/tmp/ganglion.deb", 0o644)
	h.must("rm", "/usr/sbin/policy-rc.d") // it keeps the services of packages from starting
	if s.config != "" {
		h.write(configFile, s.config, 0o640)
	}
	h.must("dpkg", "--install", "/tmp/ganglion.deb")
	return h
}

// open applies the shop, and lets the customers in.
func (s *shop) open() {
	s.ganglion("secret", "generate", "db-password")
	s.ganglion("apply", shopDir)
	s.customers = startCustomers(s)
}

// sh runs a script outside of the hosts.
func (s *shop) sh(script string, args ...string) {
	s.Helper()
	if out, err := exec.Command("sh", append([]string{"-ec", script}, args...)...).CombinedOutput(); err != nil {
		s.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// ganglion runs a command, which has a timeout of its own.
func (s *shop) ganglion(args ...string) string {
	s.Helper()
	out, err := s.admin.Run(s.Context(), append([]string{"ganglion"}, args...)...)
	if err != nil {
		status, _ := s.admin.try("ganglion", "status")
		s.Fatalf("%v\n%s\n%s", err, out, status)
	}
	return string(out)
}

func (s *shop) edit(file, script string) { s.admin.must("sed", "-i", script, shopDir+"/"+file) }

func (s *shop) query(sql string) []string {
	return strings.Fields(s.ganglion("exec", "db", "--", "psql", "-At", "-c", sql, "shop"))
}

// checkOrders waits until each host takes orders, and looks for all confirmed ones in the database.
func (s *shop) checkOrders() {
	s.awaitOrders()
	s.findOrders()
}

func (s *shop) awaitOrders() {
	before := len(s.customers.seen().confirmed)
	s.admin.await(func() error {
		if now := s.customers.seen(); min(now.streak, len(now.confirmed)-before) < 2*len(s.hosts) {
			return fmt.Errorf("the shop takes no orders: %w", now.lastError)
		}
		return nil
	})
}

func (s *shop) findOrders() {
	s.admin.ready("db", 1)
	confirmed := s.customers.seen().confirmed
	stored := s.query("SELECT item FROM orders")
	lost := slices.DeleteFunc(slices.Clone(confirmed), func(o order) bool {
		return slices.Contains(stored, o.item) || o.at.After(s.atRisk.from) && o.at.Before(s.atRisk.to)
	})
	if len(lost) > 0 {
		s.Errorf("%d of %d confirmed orders are lost: %v", len(lost), len(confirmed), lost)
	}
}

// slowMigration releases a web that cannot write before the migration has ended.
func (s *shop) slowMigration() {
	s.edit("app/schema.sql", "$a SELECT pg_sleep(5); ALTER TABLE orders ADD IF NOT EXISTS note text;")
	s.edit("app/shop.py", "s/(item) VALUES (%s)/(item, note) VALUES (%s, 'new')/")
	s.ganglion("apply", shopDir)
	if s.checkOrders(); len(s.query("SELECT note FROM orders")) == 0 {
		s.Error("no order comes from the new version")
	}
}

func (s *shop) failingMigration() {
	s.edit("app/schema.sql", "s/pg_sleep(5)/1/; $a ALTER TABLE oders ADD gift text;")
	s.edit("app/shop.py", "s/item, note/item, gift/")
	if _, err := s.admin.try("ganglion", "apply", shopDir); !strings.Contains(fmt.Sprint(err), "held until it succeeds: web") {
		s.Errorf("apply: %v", err)
	}
	s.checkOrders()
	s.ganglion("rollback", "web")
	s.edit("app/schema.sql", "s/SELECT 1/SELECT pg_sleep(5)/; $d")
	s.edit("app/shop.py", "s/item, gift/item, note/")
}

func (s *shop) newProxy() {
	s.edit("nginx/nginx.conf", "s/listen 80;/& server_tokens off;/")
	s.ganglion("apply", shopDir)
	if s.checkOrders(); s.customers.seen().server != "nginx" {
		s.Errorf("the server still calls itself %s", s.customers.seen().server)
	}
}

func (s *shop) databaseHost() *host {
	pids := s.admin.ready("db", 1)
	return s.hosts[slices.IndexFunc(s.hosts, func(h *host) bool { return pids[h.Name] != 0 })]
}

func (s *shop) moveDatabase() {
	to := s.hosts[1]
	if to == s.databaseHost() {
		to = s.hosts[2]
	}
	s.ganglion("move", "db", to.Name)
}

func (s *shop) hostOff() {
	h, asked := s.databaseHost(), s.customers.seen().asked
	if err := h.PowerOff(s.Context()); err != nil {
		s.Fatal(err)
	}
	s.unplug(h)
	s.admin.await(func() error {
		why, _ := s.admin.try("ganglion", "why", "web")
		answer, _, _ := strings.Cut(why, "\n\n")
		advised := strings.Contains(answer, "If host "+h.Name+" does not come back") ||
			strings.Contains(answer, "Bring host "+h.Name+" back") // the first round after the move has not ended
		if !strings.Contains(answer, "needs db") || !advised || s.customers.seen().asked == asked {
			return fmt.Errorf("why web: %s", answer)
		}
		return nil
	})
	s.powerOn(h)
	waittest.Until(s, "the event of a boot after a shutdown", func() bool { return strings.Contains(s.ganglion("why", h.Name), "clean=true") })
}

func (s *shop) powerCut() {
	s.customers.asking.Lock()
	defer s.customers.asking.Unlock()
	nspawn.CutPower(s, s.hosts[0].Host, s.hosts[1].Host, s.hosts[2].Host)
	for _, h := range s.hosts {
		s.unplug(h)
	}
	for _, h := range s.hosts {
		s.powerOn(h)
	}
	s.customers.note(func(o *orders) { o.failingSince = time.Time{} }) // no mesh could be asked
	s.admin.await(func() error {
		if why, _ := s.admin.try("ganglion", "why", s.hosts[1].Name); !strings.Contains(why, "No orderly shutdown came before the boot") {
			return fmt.Errorf("why of a host: %s", why)
		}
		return nil
	})
}

// hostLost takes the database's host away, and runs the command that the plan for that loss has
// named. The third host then holds the mirror.
func (s *shop) hostLost() {
	h := s.databaseHost()
	s.awaitMirror()

	var (
		plan  struct{ Losses []overview.DataLoss }
		asked time.Time
	)
	s.admin.await(func() error {
		asked = time.Now()
		out, err := s.admin.try("ganglion", "plan", "--lose", h.Name, "-o", "json")
		if json.Unmarshal([]byte(out), &plan) != nil || len(plan.Losses) != 1 || plan.Losses[0].Holder == "" {
			return errors.Join(fmt.Errorf("the plan names no mirror: %s", out), err)
		}
		return nil
	})
	loss := plan.Losses[0]

	nspawn.CutPower(s, h.Host)
	s.unplug(h)
	s.customers.avoid(h)
	s.admin.await(func() error {
		if why, _ := s.admin.try("ganglion", "why", "db"); !strings.Contains(why, loss.Command) {
			return fmt.Errorf("why db does not advise %q: %s", loss.Command, why)
		}
		return nil
	})

	s.atRisk.from, s.atRisk.to = asked.Add(-time.Duration(loss.MayLoseMS)*time.Millisecond), time.Now()
	s.ganglion(append(strings.Fields(loss.Command)[1:], "--yes")...)
	if holder := s.awaitMirror(); holder == loss.Holder || holder == h.Name {
		s.Errorf("the new mirror is on %s", holder)
	}
}

// awaitMirror waits for a mirror of the database that is later than the call, and returns its holder.
func (s *shop) awaitMirror() (holder string) {
	begun := time.Now()
	s.admin.await(func() error {
		st, err := s.admin.status("db")
		if err != nil {
			return err
		}
		if len(st.Data) != 1 || st.Data[0].Mirror == nil {
			return fmt.Errorf("db has the data %+v", st.Data)
		}
		mirror := st.Data[0].Mirror
		if holder = mirror.Host; !mirror.Taken.After(begun) {
			return fmt.Errorf("db has no new mirror: %+v", mirror)
		}
		return nil
	})
	return holder
}

// unplug silences and clears the network namespace of a host, which outlives the host.
func (s *shop) unplug(h *host) {
	s.sh("ip -n $0 link set to$2 down; ip netns exec $1 nft flush ruleset", s.lan, h.Netns, h.addr)
}

func (s *shop) powerOn(h *host) {
	s.sh("ip -n $0 link set to$1 up", s.lan, h.addr)
	h.PowerOn(s)
}
