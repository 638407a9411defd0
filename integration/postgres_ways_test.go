package integration

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// borrowedDatabase is a project whose first service gets the volume that its database writes to.
const borrowedDatabase = `services:
  backup: {image: postgres, restart: always, command: [sleep, "1000000"], stop_grace_period: 10ms, volumes: ["data:/backup/data"]}
  db:
    image: postgres
    restart: always
    environment: {POSTGRES_PASSWORD: %[1]s, RELEASE: "%[2]d"}
    secrets: [token]
    volumes: ["data:/var/lib/postgresql/data"]
volumes: {data: {}}
secrets: {token: {file: ./token}}
`

// databaseWithoutVolume is an app with a place for its PGDATA and for more blocks.
const databaseWithoutVolume = `app "shop-db" {
  run {
    image   = "postgres"
    network = "own"
    env     = { POSTGRES_PASSWORD = %q, RELEASE = "%d", PGDATA = %q }
  }
  secret "token" {}
  %s
}`

const evictDatabase = `reflex "flee" {
  scope    = "copy:shop-db"
  when     = "app.running && host.name == '%s'"
  act      = [evict()]
  limit    = "5/10m"
  cooldown = "1m"
}`

type wayOfDatabase string

const (
	inBorrowedVolume wayOfDatabase = "borrowed volume"
	inMount          wayOfDatabase = "mount"
	inStateDir       wayOfDatabase = "state directory"
)

// Each server is process 1 of its own namespace, so PostgreSQL's lock file does not stop a second one on the same directory.
func TestPostgreSQLKeepsItsRowsHoweverItKeepsItsData(t *testing.T) {
	t.Parallel()
	image := images.WithoutVolumes(t, "postgres")
	for _, way := range []wayOfDatabase{inBorrowedVolume, inMount, inStateDir} {
		t.Run(string(way), func(t *testing.T) {
			t.Parallel()
			d := startDatabase(t, way, image)
			d.survive("an update", d.replaceServer(d.release))
			d.survive("a restart", d.replaceServer(func() { d.client.Must("restart", "shop-db") }))
			d.survive("a new secret", d.replaceServer(d.changeSecret))
			d.survive("a drain", d.drain)
			d.survive("an eviction", d.evict)
			if way == inStateDir {
				d.loseHost()
				return
			}
			d.survive("a cut", d.cut)
			d.survive("a last restart", d.replaceServer(func() { d.client.Must("restart", "shop-db") }))
		})
	}
}

// database is the app shop-db on three hosts, and a client that inserts rows through its service address.
type database struct {
	t        *testing.T
	way      wayOfDatabase
	rig      *rig.Rig
	client   *rig.Host // it is drained, so the database runs on the others
	files    string    // has a directory for each host, which stands for its disk
	releases int
	secrets  int

	stopInserts func()

	mu      sync.Mutex
	rows    int   // that the database had at the last acknowledged insert
	inserts int   // that were acknowledged
	failure error // of the last insert
	loss    error
}

func startDatabase(t *testing.T, way wayOfDatabase, image string) *database {
	r := rig.New(t, 3)
	d := &database{t: t, way: way, rig: r, client: r.Hosts[0], files: filepath.Join(filepath.Dir(r.Hosts[0].Dir), "files")}
	if err := errors.Join(os.Mkdir(d.files, 0o755), os.Mkdir(filepath.Join(d.client.Dir, "shop"), 0o755)); err != nil {
		t.Fatal(err)
	}
	r.Start("--host-paths", d.files)
	d.client.Must("mesh", "set", "reflex_stage=off")
	d.client.Must("drain", d.client.Name) // so no cut separates the client from the quorum
	d.feed(image, "image push postgres")
	d.changeSecret()
	if way != inBorrowedVolume {
		d.release()
	}

	service := d.awaitSteady().Service
	ctx, cancel := context.WithCancel(t.Context())
	var inserting sync.WaitGroup
	inserting.Go(func() { d.insert(ctx, netip.AddrPortFrom(netip.MustParseAddr(service.Addr), 5432).String()) })
	d.stopInserts = func() { cancel(); inserting.Wait() }
	t.Cleanup(d.stopInserts)
	d.awaitInserts("the first start")
	return d
}

// feed runs a command with a file as its input.
func (d *database) feed(file, command string) {
	d.t.Helper()
	if out, err := commandOn(d.t.Context(), d.client, "sh", "-c", "ganglion "+command+` <"$0"`, file).CombinedOutput(); err != nil {
		d.t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

// release applies the app with another variable.
func (d *database) release() {
	d.releases++
	d.apply()
}

func (d *database) apply(flags ...string) {
	name, text := "shop/db.hcl", ""
	switch d.way {
	case inBorrowedVolume:
		name, text = "shop/compose.yaml", fmt.Sprintf(borrowedDatabase, images.Password, d.releases)
	case inMount:
		text = fmt.Sprintf(databaseWithoutVolume, images.Password, d.releases, "/files/${host.name}", fmt.Sprintf(`mount "/files" { host = %q }`, d.files))
	case inStateDir:
		text = fmt.Sprintf(databaseWithoutVolume, images.Password, d.releases, "${state.dir}", "")
	}
	d.client.Must(append([]string{"apply", "--yes", d.client.File(name, text)}, flags...)...)
}

func (d *database) changeSecret() {
	d.secrets++
	if file := d.client.File("shop/token", fmt.Sprint("value number ", d.secrets)); d.way == inBorrowedVolume {
		d.apply("--accept", "secret-change")
	} else {
		d.feed(file, "secret set token")
	}
}

// insert adds rows until ctx ends. Each answer has the number of rows, which must exceed that of the answer before.
func (d *database) insert(ctx context.Context, addr string) {
	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	for ; ctx.Err() == nil; <-pace.C {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		answer, err := askImage(attempt, d.client.Netns(), "postgres", addr)
		cancel()

		d.mu.Lock()
		if d.failure = err; err == nil {
			if answer.Hits <= d.rows && d.loss == nil {
				d.loss = fmt.Errorf("the database had %d rows, and has %d after one more insert", d.rows, answer.Hits)
			}
			d.rows, d.inserts = answer.Hits, d.inserts+1
		}
		d.mu.Unlock()
	}
}

// awaitInserts waits for some more acknowledged inserts, and fails if a row was lost before.
func (d *database) awaitInserts(after string) {
	d.t.Helper()
	d.mu.Lock()
	want := d.inserts + 5
	d.mu.Unlock()
	rig.Await(d.t, func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.loss != nil {
			d.t.Fatalf("rows are lost in %s: %v", after, d.loss)
		}
		if d.inserts < want {
			return fmt.Errorf("no insert succeeds after %s: %v", after, d.failure)
		}
		return nil
	})
}

// survive runs an operation under inserts.
func (d *database) survive(name string, operation func()) {
	d.t.Helper()
	operation()
	st := d.awaitSteady()
	d.awaitInserts(name)
	d.t.Logf("after %s, it runs on %s", name, st.Copies[0].Host)
}

// await waits for a status.
func (d *database) await(what string, cond func(topology.AppStatus) bool) (st topology.AppStatus) {
	d.t.Helper()
	rig.Await(d.t, func() (err error) {
		if st, err = status(d.client, "shop-db"); err == nil && !cond(st) {
			return fmt.Errorf("shop-db is not %s: %+v", what, st)
		}
		return err
	})
	return st
}

func (d *database) awaitSteady() topology.AppStatus {
	d.t.Helper()
	return d.await("steady", func(st topology.AppStatus) bool {
		return st.State == topology.AppSteady && st.Ready == 1 && len(st.Copies) == 1
	})
}

func (d *database) host() *rig.Host {
	name := d.awaitSteady().Copies[0].Host
	return d.rig.Hosts[slices.IndexFunc(d.rig.Hosts, func(h *rig.Host) bool { return h.Name == name })]
}

// replaceServer returns an operation that runs a command, and waits until the earlier server is gone.
func (d *database) replaceServer(command func()) func() {
	return func() {
		old := d.awaitSteady().Copies[0].Pid
		command()
		d.await("replaced", func(st topology.AppStatus) bool {
			return !slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Pid == old })
		})
	}
}

// readyAwayFrom reports whether a ready copy is on another host.
func readyAwayFrom(st topology.AppStatus, h *rig.Host) bool {
	return slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Ready && c.Host != h.Name })
}

// drain drains the database's host. Only the files of a state directory leave it; otherwise the command may fail.
func (d *database) drain() {
	from := d.host()
	out, errs, _ := d.client.CLI("drain", from.Name)
	if moved := d.host() != from; moved != (d.way == inStateDir) {
		d.awaitInserts("a drain")
		d.t.Fatalf("after the drain of %s, the database is on %s:\n%s%s", from.Name, d.host().Name, out, errs)
	}
	d.client.Must("undrain", from.Name)
}

// evict has a rule evict the database. A database with a home stays, and the rule's history says that it has tried.
func (d *database) evict() {
	from := d.host()
	d.client.Must("apply", d.client.File("flee.hcl", fmt.Sprintf(evictDatabase, from.Name)))
	if d.way == inStateDir {
		d.await("evicted", func(st topology.AppStatus) bool { return readyAwayFrom(st, from) })
	} else {
		awaitOutput(d.t, from, "evict", "reflex", "history", "flee")
	}
	d.client.Must("delete", "--yes", "reflex/flee")
}

// cut isolates the database's host until the mesh has decided what to do without it.
func (d *database) cut() {
	from := d.host()
	from.Isolate()
	d.await("without its host", func(st topology.AppStatus) bool {
		return readyAwayFrom(st, from) || slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.WaitsFor == from.Name })
	})
	from.Rejoin()
	d.rig.AwaitHosts(len(d.rig.Hosts))
}

// loseHost isolates the host of a state directory. Another host must take over, and the rows must stay on the lost one.
func (d *database) loseHost() {
	from := d.host()
	from.Isolate()
	d.stopInserts()
	if d.loss != nil {
		d.t.Fatalf("rows are lost before the cut: %v", d.loss)
	}

	d.await("replaced", func(st topology.AppStatus) bool { return readyAwayFrom(st, from) })
	from.Rejoin()
	d.rig.AwaitHosts(len(d.rig.Hosts))
	d.awaitSteady()
	rig.Await(d.t, func() error {
		var rows []int
		for _, pattern := range []string{"apps/shop-db/*/state", "removed/shop-db/*/state"} {
			dirs, _ := filepath.Glob(filepath.Join(from.DataDir(), pattern))
			for _, dir := range dirs {
				rows = append(rows, d.countRows(dir))
			}
		}
		if len(rows) == 0 || slices.Max(rows) < d.rows {
			return fmt.Errorf("the directories on %s have %v rows, want %d in one", from.Name, rows, d.rows)
		}
		return nil
	})
}

// countRows opens a copy of a data directory with the machine's PostgreSQL. It returns 0 if that fails.
func (d *database) countRows(dir string) int {
	const script = `rm -rf "$1"; cp -a "$0" "$1"; chown -R nobody "$1"; chmod 700 "$1"; cd "$1"; rm -f postmaster.pid
		echo "select count(*) from kept" |
			setpriv --reuid nobody --regid nogroup --clear-groups /usr/lib/postgresql/15/bin/postgres --single -F -D "$1" postgres`
	out, err := exec.CommandContext(d.t.Context(), "sh", "-ec", script, dir, filepath.Join(d.files, "opened")).CombinedOutput()
	count := regexp.MustCompile(`count = "(\d+)"`).FindSubmatch(out)
	if count == nil {
		d.t.Logf("open %s: %v: %s", dir, err, strings.TrimSpace(string(out)))
		return 0
	}
	n, _ := strconv.Atoi(string(count[1]))
	return n
}
