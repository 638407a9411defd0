//go:build linux

package install

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// noCredentials checks that etcd, Patroni and PostgreSQL refuse a client without the secrets.
func (r *replicas) noCredentials() {
	client := http.Client{Timeout: waittest.Timeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		// With TLS 1.2 the refusal is part of the handshake.
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12},
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return rig.DialIn(ctx, "/run/netns/"+r.lan, network, addr)
		},
	}}

	for _, c := range []struct{ app, port, path, want string }{
		{"db-etcd", "CLIENT", "/version", "remote error: tls"},
		{"db-etcd", "PEER", "/version", "remote error: tls"},
		{"db", "API", "/reload", "403"},
	} {
		port := r.ganglion("exec", fmt.Sprint(c.app, "/", r.copyOn(c.app, r.admin)), "--", "printenv", "PORT_"+c.port)
		resp, err := client.Post("https://"+r.admin.addr+":"+strings.TrimSpace(port)+c.path, "", nil)
		if err == nil {
			err = errors.Join(errors.New(resp.Status), resp.Body.Close())
		}
		if !strings.Contains(err.Error(), c.want) {
			r.Errorf("port %s of %s: %v, want %s", c.port, c.app, err, c.want)
		}
	}

	r.refused("postgres", "wrong")
}

func (r *replicas) refused(user, password string) {
	_, err := r.admin.try("psql", "-c", "SELECT", "postgres://"+user+":"+password+"@db.main.internal/app")
	if !strings.Contains(fmt.Sprint(err), "password authentication failed") {
		r.Errorf("log in as %s: %v, want a refusal", user, err)
	}
}

func (r *replicas) cutPower() {
	h := r.primary()
	nspawn.CutPower(r, h.Host)
	r.unplug(h)
	r.writers.await(r.without(h))
	r.powerOn(h)
}

func (r *replicas) leader() *host {
	var mesh api.Mesh
	r.read(&mesh, "mesh")
	return r.hosts[slices.IndexFunc(r.hosts, func(h *host) bool { return h.Name == mesh.Leader })]
}

func (r *replicas) switchToLeader() {
	if h := r.leader(); h != r.primary() {
		r.ganglion("exec", "db", "--", "patronictl", "switchover", "--force", fmt.Sprint("--candidate=copy", r.copyOn("db", h)))
	}
}

func (r *replicas) cutOff() {
	h := r.primary()
	if h != r.leader() {
		r.Fatalf("the primary's host %s does not lead the mesh", h.Name)
	}
	r.sh("ip -n $0 link set to$1 nomaster", r.lan, h.addr)
	r.writers.await(r.without(h))
	r.sh("ip -n $0 link set to$1 master br0", r.lan, h.addr)
}

func (r *replicas) newPassword() {
	old := strings.TrimSpace(r.ganglion("exec", "web", "--", "printenv", "PGPASSWORD"))
	r.ganglion("secret", "generate", "db-password", "--replace")
	r.refused("app", old)
}

// update gives PostgreSQL and etcd a new version in one apply.
func (r *replicas) update() {
	r.release++
	r.declare()
	r.ganglion("apply", shopDir)
}

func (r *replicas) coldStart() {
	nspawn.CutPower(r, r.hosts[0].Host, r.hosts[1].Host, r.hosts[2].Host)
	for _, h := range r.hosts {
		r.unplug(h)
	}
	for _, h := range r.hosts {
		r.powerOn(h)
	}
}

// badVersion must wait while a standby's host is off, and go back by itself after that host's boot.
func (r *replicas) badVersion() {
	off := r.without(r.primary())[0]
	others := r.without(off)
	nspawn.CutPower(r, off.Host)
	r.unplug(off)
	r.admin.ready("db", 2)
	r.admin.ready("db-etcd", 2)
	processes := func() map[string]int { // of db and its helpers
		pids := others[0].units("db")
		maps.Copy(pids, others[1].units("db"))
		return pids
	}
	before := processes()
	r.declare("etcd", "--misspelt")
	r.ganglion("apply", "--detach", shopDir)
	r.awaitStatus("min_ready")
	r.writers.await(others)
	if now := processes(); !maps.Equal(before, now) || len(now) < 4 {
		r.Errorf("the copies were %v and are %v", before, now)
	}
	r.powerOn(off)
	r.awaitStatus("rolled back")
	r.declare()
}

func (r *replicas) awaitStatus(text string) {
	for _, app := range []string{"db-etcd", "db"} {
		r.admin.await(func() error {
			if out, _ := r.admin.try("ganglion", "status", app); !strings.Contains(out, text) {
				return fmt.Errorf("the status lacks %q:\n%s", text, out)
			}
			return nil
		})
	}
}

// join adds a host, with a writer.
func (r *replicas) join() *host {
	h := r.newHost()
	h.must("ganglion", "join", r.admin.addr, "--token", r.admin.must("ganglion", "token", "create"))
	r.admin.hostsAlive(len(r.hosts) + 1)
	r.hosts = append(r.hosts, h)
	r.writers.start(r.shop, h)
	return h
}

// move replaces the primary's host by a new one.
func (r *replicas) move() {
	from, to := r.primary(), r.join()
	r.hosts = r.without(from)
	for _, app := range []string{"db", "db-etcd", "bus"} {
		r.ganglion("move", fmt.Sprint(app, "/", r.copyOn(app, from)), to.Name)
	}
	r.ganglion("remove", from.Name, "--yes")
}

// advice returns the first command that status prints, once it begins with a word.
func (r *replicas) advice(verb string) (args []string) {
	r.admin.await(func() error {
		out, _ := r.admin.try("sh", "-c", "ganglion status --check=warning 2>&1")
		_, command, _ := strings.Cut(out, ": ganglion ")
		command, _, _ = strings.Cut(command, "\n")
		if args = strings.Fields(command); len(args) == 0 || args[0] != verb {
			return fmt.Errorf("the first command is not %s:\n%s", verb, out)
		}
		if strings.Contains(out, "restore") {
			r.Fatalf("the status advises a restore over a healthy cluster:\n%s", out)
		}
		return nil
	})
	return args
}

// replaceLostHost types only what the mesh prints. No cluster may lose a write, or pause for the replacement.
func (r *replicas) replaceLostHost() {
	lost := r.without(r.primary())[0]
	survivors := r.without(lost)
	clusters := []*memberWriter{r.writeToEtcd(survivors[0]), r.writeToBus(survivors[0])}
	r.destroy(lost)
	r.hosts = survivors
	r.writers.await(survivors)
	for _, w := range clusters {
		w.await()
	}

	r.advice("add")
	r.join()
	remove := r.advice("remove")
	begun := time.Now()
	r.ganglion(append(remove, "--yes")...)
	r.settle()

	for _, app := range []string{"db", "db-etcd", "bus"} {
		r.admin.ready(app, 3)
		for _, h := range r.hosts {
			r.copyOn(app, h)
		}
	}
	gaps := map[string]time.Duration{"db": r.writers.longestGap(begun)}
	for _, w := range clusters {
		gaps[w.app] = w.finish(begun)
	}
	r.Logf("the longest times without a write, during the replacement: %v", gaps)
	if longest := slices.Max(slices.Collect(maps.Values(gaps))); longest > noOutage {
		r.Errorf("the replacement has paused the writes for %v", longest)
	}
}

// noOutage is the longest pause of writes that a client takes for a slow answer.
const noOutage = 10 * time.Second

// crowd puts two members on one host, and follows the advice.
func (r *replicas) crowd() {
	from, to := r.hosts[0], r.hosts[1]
	r.ganglion("move", "bus/"+r.copyOn("bus", from), to.Name)
	if out, _ := r.admin.try("ganglion", "plan", "--lose", to.Name); !strings.Contains(out, "bus would stop") {
		r.Errorf("the plan overlooks the quorum:\n%s", out)
	}
	r.ganglion(r.advice("move")...)
	for _, h := range r.hosts {
		r.copyOn("bus", h)
	}
}

// upgradeExample applies today's example over that of release 0.4, and restores a dump of its app db-backup.
func (r *replicas) upgradeExample() {
	saved := time.Now()
	r.ganglion("backup", "now", "db-backup")
	r.writers.await(r.hosts)

	begun := time.Now()
	r.declare()
	r.ganglion("apply", shopDir)
	r.ganglion("delete", "db-backup", "--yes")
	r.settle()
	if gap := r.writers.longestGap(begun); gap > noOutage {
		r.Errorf("the upgrade has paused the writes for %v", gap)
	}

	r.writers.paused.Lock()
	defer r.writers.paused.Unlock()
	r.onPrimary("DELETE FROM orders")
	r.ganglion("backup", "restore", "db-backup", "--as", "db", "--yes")
	r.forgetOrdersSince(saved)
}

// restore undoes a bad migration.
func (r *replicas) restore() {
	r.restoreAfter(func() { r.onPrimary("SET ROLE app; DELETE FROM orders; CREATE VIEW later AS TABLE orders") })
	if r.onPrimary("SELECT to_regclass('later')") != "" {
		r.Error("the restore has kept a view that the backup lacks")
	}
}

func (r *replicas) restoreAnew() {
	r.restoreAfter(func() {
		for _, app := range []string{"db-user", "db", "db-etcd"} {
			r.ganglion("delete", app, "--yes")
		}
		r.ganglion("apply", shopDir+"/db.hcl", "--accept", "empty-start")
		if r.onPrimary("SELECT to_regclass('orders')") != "" {
			r.Error("the new cluster is not empty")
		}
	})
}

// restoreAfter makes a backup under writes, and restores it after a loss. It gives up only the orders
// since the backup began.
func (r *replicas) restoreAfter(lose func()) {
	var saved []topology.CopyData
	begun := time.Now()
	if err := json.Unmarshal([]byte(r.ganglion("backup", "now", "db", "-o", "json")), &saved); err != nil {
		r.Fatal(err)
	}
	r.writers.paused.Lock()
	defer r.writers.paused.Unlock()
	lose()
	r.ganglion("backup", "restore", "db", "--yes", "--id", saved[0].Backup.Snapshot)
	r.forgetOrdersSince(begun)
}

func (r *replicas) forgetOrdersSince(at time.Time) {
	for _, w := range r.writers.on {
		w.note(func(o *orders) {
			o.confirmed = slices.DeleteFunc(slices.Clone(o.confirmed), func(o order) bool { return o.at.After(at) })
		})
	}
}
