//go:build linux

package install

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/examples/postgres"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var replicaSteps = flag.String("replicas", "", "run the steps of TestShopOnAReplicatedDatabaseKeepsConfirmedOrdersUnderFaults that match this expression")

// replicas is the shop on examples/postgres.
type replicas struct {
	*shop
	release int // of PostgreSQL and etcd
	writers writers
}

// anyNumber stands for the failovers of a step in which Patroni or the order of hosts decides.
const anyNumber = -1

// TestShopOnAReplicatedDatabaseKeepsConfirmedOrdersUnderFaults takes the shop through faults and changes under steady writes. Writes must
// return with no command, and each copy of the database must have each confirmed order.
func TestShopOnAReplicatedDatabaseKeepsConfirmedOrdersUnderFaults(t *testing.T) {
	if *replicaSteps == "" {
		t.Skip("takes minutes: make replicas runs it")
	}
	const firstStep = "upgrade of the example"
	chosen := regexp.MustCompile(*replicaSteps)
	r := openReplicas(t, chosen.MatchString(firstStep))
	for _, step := range []struct {
		name      string
		do        func()
		failovers int
	}{
		{firstStep, r.upgradeExample, 0},
		{"no credentials", r.noCredentials, 0},
		{"power cut of the primary", r.cutPower, 1},
		{"cut off: switchover to the leader", r.switchToLeader, anyNumber},
		{"cut off: primary and leader", r.cutOff, 1},
		{"new password", r.newPassword, 0},
		{"update", r.update, 1},
		{"reboot --all", (&fleet{shop: r.shop}).rebootAll, anyNumber},
		{"cold start", r.coldStart, anyNumber},
		{"bad version while a host is off", r.badVersion, 0},
		{"move", r.move, 1},
		{"two members on one host", r.crowd, 0},
		{"host lost for good", r.replaceLostHost, anyNumber},
		{"restore", r.restore, 0},
		{"restore of all members", r.restoreBus, 0},
		{"restore into a new cluster", r.restoreAnew, anyNumber},
	} {
		if !chosen.MatchString(step.name) {
			continue
		}
		primary, timeline, begun := r.primary(), r.timeline(), time.Now()
		step.do()
		r.settle()
		failovers := max(r.timeline()-timeline, 0)
		gap := r.writers.longestGap(begun)
		t.Logf("%-33s took %v; no writes for %.1f s; %d failovers; %d orders on each copy",
			step.name, time.Since(begun).Round(time.Second), gap.Seconds(), failovers, r.judgeRows())
		if step.failovers != anyNumber && failovers != step.failovers {
			t.Errorf("%s: %d failovers, want %d", step.name, failovers, step.failovers)
		}
		r.judgeAddress(begun, primary, failovers)
	}
}

// openReplicas starts the shop and the cookbook's NATS. With released, the database is the example of release 0.4.
func openReplicas(t *testing.T, released bool) *replicas {
	opt := shopHost
	opt.Packages = slices.Concat(opt.Packages, []string{"patroni", "python3-etcd", "etcd-server", "etcd-client", "openssl"})
	opt.Shared = map[string]string{
		"/mnt/backups":   restictest.Quick(t),
		"/root/examples": t.TempDir(), // any host can be the admin's
		"/usr/local/bin": buildNATS(t),
	}

	r := &replicas{shop: &shop{T: t, opt: opt, config: "allow_reboot = true\n"}, writers: writers{on: map[*host]*writer{}}}
	build(t, oldVersion, "deb")
	r.form()

	r.admin.must("sh", "-c", `echo "$0" | ganglion secret set restic-password`, restictest.Password)
	r.admin.write(shopDir+"/target.hcl", shopTarget, 0o644)
	r.ganglion("secret", "generate", "db-password")
	r.ganglion("secret", "generate", "db-cluster")

	r.declareBus()
	db := r.declare()
	if released {
		r.admin.CopyIn(t, "testdata/db-0.4.hcl", shopDir+"/db.hcl", 0o644)
	}
	r.edit("shop.hcl", fmt.Sprintf(`/^app "db"/,/^}/d; s|postgres://[^"]*|%s|; s|\["db"|["%s"|`, db.URL, strings.Join(db.After, `", "`)))
	if found := r.admin.must("sh", "-c", `grep -rhoE '([0-9]+\.){3}[0-9]+' "$0" | sort -u`, shopDir); found != "0.0.0.0" {
		t.Errorf("the files have the addresses %q", found)
	}

	r.ganglion("apply", shopDir)
	for _, h := range r.hosts {
		r.writers.start(r.shop, h)
	}
	r.settle()
	return r
}

// declare writes the database's file. A command replaces those of PostgreSQL and etcd.
func (r *replicas) declare(command ...string) postgres.Ref {
	var m intent.Mesh
	db := postgres.Declare(&m, postgres.Config{Name: "db", BackupTo: "offsite"})
	in := m.Intents()
	for i, a := range in.Apps {
		if a.HasPeers() {
			if r.release > 0 {
				a.Files["release"] = intent.File{Content: strconv.Itoa(r.release)}
			}
			if command != nil {
				in.Apps[i].Run.Command = command
			}
		}
	}
	text, err := hcl.Print(in)
	if err = errors.Join(err, os.WriteFile(r.admin.Path(shopDir+"/db.hcl"), text, 0o644)); err != nil {
		r.Fatal(err)
	}
	return db
}

// sql asks the copy on a host, without the mesh.
func (h *host) sql(query string) (string, error) {
	return h.try("runuser", "-u", "postgres", "--", "psql", "-h", "/run/db", "-Atc", query, "app")
}

// primary waits until one copy has two synchronous standbys, and returns its host.
func (r *replicas) primary() *host {
	var i int
	waittest.Until(r, "a primary with two standbys", func() bool {
		i = slices.IndexFunc(r.hosts, func(h *host) bool {
			n, _ := h.sql("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'sync'")
			return n == "2"
		})
		return i >= 0
	})
	return r.hosts[i]
}

func (r *replicas) onPrimary(query string) string {
	out, err := r.primary().sql(query)
	if err != nil {
		r.Fatal(err)
	}
	return out
}

// timeline grows by one with each promotion.
func (r *replicas) timeline() int {
	n, err := strconv.Atoi(r.onPrimary("SELECT timeline_id FROM pg_split_walfile_name(pg_walfile_name(pg_current_wal_lsn()))"))
	if err != nil {
		r.Fatal(err)
	}
	return n
}

func (r *replicas) read(into any, args ...string) {
	r.admin.await(func() error {
		out, err := r.admin.try(slices.Concat([]string{"ganglion"}, args, []string{"-o", "json"})...)
		return errors.Join(err, json.Unmarshal([]byte(out), into))
	})
}

// copyOn returns the number of an app's copy on a host.
func (r *replicas) copyOn(app string, h *host) string {
	var st topology.AppStatus
	r.read(&st, "status", app)
	return path.Base(st.Copies[slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Host == h.Name })].ID)
}

// without returns the other hosts, and moves the admin to one of them.
func (r *replicas) without(h *host) []*host {
	others := slices.DeleteFunc(slices.Clone(r.hosts), func(o *host) bool { return o == h })
	r.admin = others[0]
	return others
}

// settle waits until each host takes orders, and the mesh can spare any of them.
func (r *replicas) settle() {
	r.writers.await(r.hosts)
	for _, app := range []string{"db-etcd", "db", "web", "bus"} {
		r.admin.ready(app, 3)
	}
	r.admin.await(func() error {
		_, err := r.admin.try("ganglion", "reboot", "--all", "--dry-run")
		return err
	})
	r.writers.await(r.hosts)
}

// judgeRows looks for each confirmed order in each copy, and returns their number.
func (r *replicas) judgeRows() int {
	confirmed := r.writers.confirmed()
	for _, h := range r.hosts {
		h.await(func() error { // a standby may lag
			out, err := h.sql("SELECT item FROM orders")
			stored := slices.Sorted(strings.FieldsSeq(out))
			lost := slices.DeleteFunc(slices.Clone(confirmed), func(o order) bool {
				_, found := slices.BinarySearch(stored, o.item)
				return found
			})
			if err == nil && len(lost) > 0 {
				err = fmt.Errorf("%d of %d confirmed orders are lost, first %v", len(lost), len(confirmed), lost[0])
			}
			return err
		})
	}
	return len(confirmed)
}
