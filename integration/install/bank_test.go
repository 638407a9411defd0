//go:build linux

package install

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

const (
	bankDir  = "/root/bank"
	accounts = 50000 // as in bank.py

	figuresQuery = "SELECT concat_ws(' ', 'figures', count(*), sum(balance), sum(bookings), '') FROM accounts"
)

// database is an app of testdata/bank, with shell scripts that print its figures.
type database struct {
	app      string
	live     string // runs beside the copy
	restored string // runs as root in a directory that restic has restored
}

var databases = []database{{
	app:  "postgresql",
	live: `psql -Atc "` + figuresQuery + `"`,
	restored: `chown -R postgres .; rm state/data/postmaster.pid
		echo "CREATE EXTENSION amcheck; SELECT bt_index_check('accounts_pkey', true); ` + figuresQuery + `" |
		runuser -u postgres -- /usr/lib/postgresql/*/bin/postgres --single -F -c exit_on_error=on -D state/data postgres`,
}, {
	app:      "sqlite",
	live:     `python3 bank.py audit $STATE_DIR/bank.db`,
	restored: `python3 ` + bankDir + `/app/bank.py audit state/bank.db`,
}}

// bank is testdata/bank on one host.
type bank struct{ *host }

// TestBackupsOfMirroredDatabasesAreConsistentUnderWrites backs up the mirrors of PostgreSQL and SQLite while both transfer money
// and write checkpoints. Plain restic restores each backup, which must open with the right sum.
// GANGLION_TEST_MIRRORS sets how many.
func TestBackupsOfMirroredDatabasesAreConsistentUnderWrites(t *testing.T) {
	rounds, err := strconv.Atoi(cmp.Or(os.Getenv("GANGLION_TEST_MIRRORS"), "3"))
	if err != nil {
		t.Fatal(err)
	}
	b := openBank(t)
	for round := range rounds {
		for _, d := range databases {
			t.Logf("mirror %d of %s has %d bookings", round+1, d.app, b.checkMirror(d, "RESTIC_REPOSITORY=/srv/restic"))
		}
	}
	for _, d := range databases {
		b.checkRestore(d)
	}
	t.Run("S3", func(t *testing.T) {
		b := bank{&host{Host: b.Host, t: t}}
		b.checkMirror(databases[0], b.backUpToS3()...)
	})
}

func openBank(t *testing.T) bank {
	b := bank{bootWith(t, shopHost, "bank", "10.88.8.1")}
	lonely(t, b.host)
	b.CopyIn(t, build(t, oldVersion, "deb"), "/tmp/ganglion.deb", 0o644)
	b.must("rm", "/usr/sbin/policy-rc.d")
	b.must("dpkg", "--install", "/tmp/ganglion.deb")
	b.write("/usr/local/bin/restic", restictest.Prompt("/usr/bin/restic"), 0o755)
	b.must("ganglion", "init")
	for to, from := range map[string]string{
		bankDir: "testdata/bank", bankDir + "/postgresql": repo + "/examples/cookbook/postgresql", "/srv/restic": restictest.Quick(t),
	} {
		if err := os.CopyFS(b.Path(to), os.DirFS(from)); err != nil {
			t.Fatal(err)
		}
	}
	b.must("ganglion", "secret", "generate", "db-password")
	b.setSecret("restic-password", restictest.Password)
	b.ganglion("apply", bankDir)
	for _, d := range databases {
		b.awaitBookings(d, 0)
	}
	return b
}

// ganglion runs a command, which has a timeout of its own.
func (b bank) ganglion(args ...string) string {
	b.t.Helper()
	out, err := b.Run(b.t.Context(), append([]string{"ganglion"}, args...)...)
	if err != nil {
		status, _ := b.try("ganglion", "status")
		b.t.Fatalf("%v\n%s\n%s", err, out, status)
	}
	return string(out)
}

func (b bank) setSecret(name, value string) {
	b.must("sh", "-ec", `printf %s "$1" | ganglion secret set "$0"`, name, value)
}

// bookings reads the figures in a script's output. A wrong sum ends the test.
func (b bank) bookings(d database, out string) (n int, err error) {
	var count, sum int
	_, figures, _ := strings.Cut(out, "figures")
	if _, err := fmt.Sscan(figures, &count, &sum, &n); err != nil {
		return 0, fmt.Errorf("%s has no figures: %s", d.app, out)
	}
	if count != accounts || sum != 0 {
		b.t.Fatalf("%s has %d accounts with the sum %d, want %d with the sum 0", d.app, count, sum, accounts)
	}
	return n, nil
}

// awaitBookings waits until the running database has more than least bookings, and returns their number.
func (b bank) awaitBookings(d database, least int) (n int) {
	b.await(func() error {
		out, err := b.try("ganglion", "exec", d.app, "--", "sh", "-c", d.live)
		if err == nil {
			n, err = b.bookings(d, out)
		}
		if err == nil && n <= least {
			err = fmt.Errorf("%s still has %d bookings", d.app, n)
		}
		return err
	})
	return n
}

// checkMirror makes a backup, opens it without ganglion, and returns its bookings. It must have all
// those from before the request. env names the repository to restic.
func (b bank) checkMirror(d database, env ...string) int {
	before := b.awaitBookings(d, 0)
	var saved []topology.CopyData
	if err := json.Unmarshal([]byte(b.ganglion("backup", "now", d.app, "-o", "json")), &saved); err != nil || len(saved) != 1 {
		b.t.Fatalf("backup now %s: %+v, %v", d.app, saved, err)
	}
	script := `rm -rf /tmp/restored; restic restore --quiet --no-cache --target /tmp/restored "$0"; cd /tmp/restored; ` + d.restored
	argv := append([]string{"env", "RESTIC_PASSWORD=" + restictest.Password}, env...)
	n, err := b.bookings(d, b.must(append(argv, "sh", "-ec", script, saved[0].Backup.Snapshot)...))
	if err != nil || n < before {
		b.t.Fatalf("the backup of %s has %d bookings, want at least %d: %v", d.app, n, before, err)
	}
	b.awaitBookings(d, n) // the next mirror differs
	return n
}

// checkRestore takes a database back to its last backup. Its user must be able to write to it.
func (b bank) checkRestore(d database) {
	b.must("ganglion", "exec", d.app, "--", "sh", "-c", "touch $STATE_DIR/later")
	b.ganglion("backup", "restore", d.app, "--yes")
	b.awaitBookings(d, b.awaitBookings(d, 0))
	b.must("ganglion", "exec", d.app, "--", "sh", "-c", "test ! -e $STATE_DIR/later")
	b.must("sh", "-c", "test -e /var/lib/ganglion/removed/$0/0-[0-9]*/state/later", d.app)
}

// backUpToS3 sends further backups to a new S3 server, and returns restic's variables for it.
func (b bank) backUpToS3() (env []string) {
	s3 := restictest.S3(b.t)
	server, err := url.Parse(strings.TrimPrefix(s3.Location, "s3:"))
	if err != nil {
		b.t.Fatal(err)
	}
	b.forward(server.Host)
	b.setSecret("s3-id", s3.Env["AWS_ACCESS_KEY_ID"])
	b.setSecret("s3-key", s3.Env["AWS_SECRET_ACCESS_KEY"])
	b.write(bankDir+"/s3.hcl", fmt.Sprintf(`backup_target "s3" {
  repository = %q
  password   = "restic-password"
  secrets    = { AWS_ACCESS_KEY_ID = "s3-id", AWS_SECRET_ACCESS_KEY = "s3-key" }
}
`, s3.Location), 0o644)
	b.must("sed", "-i", `0,/= "disk"/s//= "s3"/`, bankDir+"/bank.hcl")
	b.ganglion("apply", bankDir)
	for name, value := range s3.Env {
		env = append(env, name+"="+value)
	}
	return append(env, "RESTIC_REPOSITORY="+s3.Location)
}

// forward makes an HTTP server on this machine's loopback answer at the same address on the host.
func (b bank) forward(addr string) {
	l, err := rig.ListenIn("/run/netns/"+b.Netns, "tcp", addr)
	if err != nil {
		b.t.Fatal(err)
	}
	var running sync.WaitGroup
	proxy := &http.Server{Handler: httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})}
	running.Go(func() { _ = proxy.Serve(l) })
	b.t.Cleanup(func() { proxy.Close(); running.Wait() })
}
