package integration

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

var dumpMB = flag.Int64("dump-mb", 10, "the size of the database of TestPostgreSQLIsDumpedUnderWritesAndRestoredOnAnotherHost")

// notesApps has a dump whose commands end with the scripts of the same names in a directory. A load
// appends, so it shows what an earlier one has left.
const notesApps = `app "notes" {
  run { command = ["sleep", "100000"] }
  update { healthy_for = "100ms" }
  volume "data" {
    backup {
      to       = "disk"
      schedule = "@yearly"
      dump {
        command = ["sh", "-c", "cat $STATE_DIR/rows; . %[1]s/command"]
        restore = ["sh", "-c", "cat >>$STATE_DIR/rows; . %[1]s/restore"]
      }
    }
  }
}
app "other" {
  run { command = ["sleep", "100000"] }
  update { healthy_for = "100ms" }
  volume "scratch" {}
}
`

// hang is a script that marks its start in STATE_DIR, and never ends.
const hang = "touch $STATE_DIR/hangs; sleep 100000"

func (m savingMesh) awaitHang(h *rig.Host) {
	m.t.Helper()
	rig.Await(m.t, func() error {
		if _, errs, code := h.CLI("exec", "notes/0", "--", "sh", "-c", "rm $STATE_DIR/hangs"); code != 0 {
			return errors.New(errs)
		}
		return nil
	})
}

// Dumps and loads fail, and are cut short by the death of the agent.
func TestDatabaseDumpsAndLoadsThatFailOrAreInterrupted(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start()
	h.File("command", "exit 1")
	h.File("restore", "")
	h.Must("apply", h.File("apps.hcl", fmt.Sprintf(notesApps, h.Dir)))
	m.inState(h, "notes", "seq 300000 >rows", "")
	h.File("command", "echo 'error: table is locked' >&2; exit 7")
	m.says(h, 1, "table is locked (exit 7)", "backup", "now", "notes")
	awaitOutput(t, h, "backup of notes/0 is late", "status", "notes")

	h.File("command", hang)
	h.Must("backup", "now", "notes", "--detach")
	m.awaitHang(h)
	h.Kill()
	h.File("command", "exit 1")
	h.StartAgent()
	awaitReady(t, h, "notes", 1)
	m.says(h, 1, "exit 1", "backup", "now", "notes")
	m.says(h, 1, "there is no such backup", "backup", "restore", "notes", "--yes")

	m.inState(h, "notes", "echo saved >rows", "")
	h.File("command", "")
	id := strings.Fields(m.says(h, 0, "notes/0: backed up to disk as ", "backup", "now", "notes"))[6]
	if got := m.restic("/", "snapshots", "--no-lock", id) + m.restic("/", "dump", "--no-lock", id,
		"dump"); !strings.Contains(got, "lineage=") || !strings.HasSuffix(got, "saved\n") {
		t.Errorf("plain restic finds\n%s", got)
	}
	m.says(h, 0, "other/0: has its data", "backup", "restore", "notes", "--as", "other", "--yes")
	m.inState(h, "other", "echo [$(cat rows)]", "[saved]")

	m.inState(h, "notes", "echo later >rows", "")
	h.File("restore", "echo 'error: no such role' >&2; exit 3")
	if out := m.says(h, 1, "no such role (exit 3)", "backup", "restore", "notes", "--yes"); !strings.Contains(out, "runs on its former data") {
		t.Errorf("after a failed load: %s", out)
	}
	m.inState(h, "notes", "echo [$(cat rows)]", "[later]")

	h.File("restore", hang)
	h.Must("backup", "restore", "notes", "--id", id, "--yes", "--detach")
	m.awaitHang(h)
	awaitOutput(t, h, "it loads its dump", "status", "notes")
	var kept []topology.KeptData
	rig.Await(t, func() error {
		err := h.Get("/v1/kept", &kept)
		if kept = slices.DeleteFunc(kept, func(k topology.KeptData) bool { return k.Copy.App != "notes" }); err != nil || len(kept) == 0 {
			return fmt.Errorf("kept data: %+v, %v", kept, err)
		}
		return nil
	})
	m.says(h, 1, "has yet to load the dump", "volume", "clear", "notes", kept[0].ID, "--yes")
	if st, err := status(h, "notes"); err != nil || st.Ready != 0 {
		t.Errorf("during the load: %+v, %v", st, err)
	}
	h.Kill()
	h.File("restore", "")
	h.StartAgent()
	awaitReady(t, h, "notes", 1)
	m.inState(h, "notes", "echo [$(cat rows)]; echo new >>rows", "[saved]")
	h.Must("restart", "notes")
	m.inState(h, "notes", "echo [$(cat rows)]", "[saved new]")
}

// A dump that hangs holds up no other one, and a command that reads a part of a dump has not loaded it.
func TestHungDumpBlocksNoOtherAndAPartlyReadDumpFailsTheRestore(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	const fields = `run { command = ["sh", "-c", "seq 200000 >$STATE_DIR/rows; exec sleep 100000"] }`
	h := m.start(
		fmt.Sprintf(dumpedApp, "notes", fields, fmt.Sprintf("dump {\ncommand = [\"sh\", \"-c\", %q]\nrestore = [\"cat\"]\n}", hang)),
		fmt.Sprintf(dumpedApp, "db", fields, "dump {\ncommand = [\"seq\", \"200000\"]\nrestore = [\"head\"]\n}"),
	)
	m.awaitHang(h)
	m.says(h, 0, "db/0: backed up", "backup", "now", "db", "--timeout", "3m")
	m.says(h, 1, "has exited with 0 after", "backup", "restore", "db", "--yes")
}

// The load ends the copy each time, as it does if the copy runs out of memory.
func TestDumpLoadThatCrashesItsCopyIsReverted(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	const fields = `run { command = ["sh", "-c", "until test -e $STATE_DIR/crash; do sleep 0.2; done; exit 1"] }`
	const dump = `dump {
  command = ["echo", "saved"]
  restore = ["sh", "-c", "touch $STATE_DIR/crash; exec sleep 100000"]
}`
	h := m.start(fmt.Sprintf(dumpedApp, "db", fields, dump))
	m.inState(h, "db", "echo present >rows", "")
	h.Must("backup", "now", "db")
	m.says(h, 1, "runs on its former data", "backup", "restore", "db", "--yes")
	m.inState(h, "db", "cat rows", "present")
}

// The backups of an app fail, and then the repository loses the earlier ones.
func TestRepositoryCheckDetectsAMissingLastBackup(t *testing.T) {
	t.Parallel()
	m := newSavingMesh(t, 1)
	h := m.start(photosApps)
	m.inState(h, "photos", "echo cat >photo", "")
	h.Must("backup", "now", "photos")
	m.inState(h, "photos", "rm photo", "")
	m.says(h, 1, "its volumes are empty", "backup", "now", "photos")

	for _, b := range m.backups(h, "photos") {
		files, _ := filepath.Glob(filepath.Join(m.repository, "snapshots", b.ID+"*"))
		if err := os.Remove(files[0]); err != nil {
			t.Fatal(err)
		}
	}
	m.says(h, 1, "lacks the last backup of photos/0", "backup", "check")
}

// dumpedApp takes the name, more fields and a dump block.
const dumpedApp = `app %q {
  %s
  update { healthy_for = "100ms" }
  volume "data" {
    backup {
      to       = "disk"
      schedule = "@yearly"
      %s
    }
  }
}
`

// withLongPause gives the volume of a dumpedApp a mirror that may pause for as long as a busy machine needs.
func withLongPause(app string) string {
	return strings.Replace(app, "backup {", "mirror { max_pause = \"30s\" }\nbackup {", 1)
}

// postgresFields takes the directory of the programs. The server has only a socket in STATE_DIR.
const postgresFields = `run {
    command = ["sh", "-ec", "test -e $PGDATA || { initdb --no-sync; echo 'CREATE DATABASE app' | postgres --single postgres; }; exec postgres -h '' -k $PGHOST -c max_wal_size=%[2]dMB -c min_wal_size=32MB"]
    env     = { PATH = "%[1]s:/usr/bin:/bin", PGDATA = "${state.dir}/data", PGHOST = "${state.dir}", PGDATABASE = "app" }
    user    = "postgres"
  }
  check "exec" {
    command = ["pg_isready"]
    grace   = "10m"
    live    = false
  }
  stop { signal = "SIGINT" }`

// A booking changes the first table of a dump and the last one.
const (
	postgresTables = `psql -v ON_ERROR_STOP=1 -c "CREATE TABLE a AS SELECT 0 n" -c "CREATE TABLE z AS SELECT 0 n" \
		-c "CREATE TABLE m AS SELECT i, repeat(md5(i::text), 30) filler FROM generate_series(1, %d) i"`
	postgresRoles   = `psql -v ON_ERROR_STOP=1 -c "CREATE ROLE reports; CREATE ROLE anna LOGIN IN ROLE reports; GRANT SELECT ON m TO reports; CREATE EXTENSION pg_trgm"`
	postgresWriter  = `echo 'BEGIN; UPDATE a SET n = n + 1; UPDATE z SET n = n - 1; END;' | pgbench --no-vacuum --file - --rate 100 --time 100000`
	postgresFigures = `psql -Atc "SELECT (SELECT n > 0 FROM a), (TABLE a) + (TABLE z), count(*), sum(i) FROM m WHERE filler = repeat(md5(i::text), 30)"`
)

// PostgreSQL is dumped under writes, on a host with a fifth of its size free, and restored on another.
func TestPostgreSQLIsDumpedUnderWritesAndRestoredOnAnotherHost(t *testing.T) {
	t.Parallel()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if len(found) == 0 {
		t.Skip("needs PostgreSQL: make deps installs it")
	}
	m := newSavingMesh(t, 2)
	rows, freeMB := *dumpMB<<10, max(*dumpMB/5, 128)
	disk := m.Hosts[0].MountDisk((*dumpMB*5/4 + 2*freeMB + 256) << 20)
	h := m.start()
	h.Must("apply", h.File("db.hcl", fmt.Sprintf(dumpedApp,
		"db", fmt.Sprintf(postgresFields, filepath.Dir(found[0]), freeMB/4), restictest.CookbookDump(t, "pg_dump"))))
	m.inState(h, "db", fmt.Sprintf(postgresTables, rows), "")
	m.inState(h, "db", postgresRoles, "")
	disk.LeaveRoom(freeMB << 20)
	writer := h.Start([]string{"GANGLION_ADDR=unix:" + h.Socket()}, "writer.log", h.Binary, "exec", "db", "--", "sh", "-c", postgresWriter)
	bookings := func() string { return m.inState(h, "db", `psql -Atc "TABLE a"`, "") }
	m.inState(h, "db", `timeout 600 sh -c 'until psql -Atc "TABLE a" | grep -qvx 0; do sleep 0.1; done'`, "")
	m.says(h, 0, "db/0: backed up", "backup", "now", "db")
	after := bookings()
	rig.Await(t, func() error {
		if bookings() == after {
			return errors.New("the writer has not outlived the dump")
		}
		return nil
	})
	if err := writer.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	second := m.join()
	m.says(h, 0, "has its data on "+second.Name, "backup", "restore", "db", "--host", second.Name, "--yes", "--timeout", "1h")
	m.inState(h, "db", postgresFigures, fmt.Sprintf("t|0|%d|%d\n", rows, rows*(rows+1)/2))
	m.inState(h, "db", `psql -Atc "SELECT has_table_privilege('anna', 'm', 'SELECT'), similarity('a', 'a')"`, "t|1\n")
}

// sqliteFields is an app that makes its table if that is missing, and keeps the database open.
const sqliteFields = `run {
    command = ["sh", "-c", "cd $STATE_DIR; { echo 'PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS t (n);'; echo '.shell touch open'; sleep 100000; } | sqlite3 app.db"]
  }
  check "exec" {
    command = ["sh", "-c", "test -e $STATE_DIR/open"]
    live    = false
  }`

// A lost mesh returns from its repository, with the dump of SQLite and a backup of files.
func TestRecoverFromDumpAndFiles(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("needs sqlite3: make deps installs it")
	}
	m := newSavingMesh(t, 2)
	photos, _, _ := strings.Cut(photosApps, `app "other"`)
	h := m.start(photos, fmt.Sprintf(dumpedApp, "db", sqliteFields, restictest.CookbookDump(t, "sqlite3")))
	m.inState(h, "db", "sqlite3 app.db 'PRAGMA user_version = 7; INSERT INTO t VALUES (42)'", "")
	m.inState(h, "photos", "echo cat >photo", "")
	h.Must("backup", "now", "db")
	h.Must("backup", "now", "photos")
	m.awaitBackupOfMesh(h)
	m.inState(h, "db", "mv app.db gone.db", "")
	m.says(h, 1, "unable to open", "backup", "now", "db")
	h.Crash()

	h = m.Hosts[1]
	h.StartAgent()
	m.says(h, 0, "db/0: has its data", "recover", "--from", m.repository, "--password-file", h.File("password", restictest.Password), "--yes")
	m.inState(h, "db", "sqlite3 -cmd '.timeout 60000' app.db 'SELECT * FROM t, pragma_user_version'", "42|7")
	awaitReady(t, h, "photos", 1)
	m.inState(h, "photos", "cat photo", "cat")
}

// A project with a dump and a backup of files is backed up in order, and restored by one command.
func TestProjectBacksUpItsDumpBeforeItsFilesAndRestoresBoth(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("needs sqlite3: make deps installs it")
	}
	m := newSavingMesh(t, 1)
	h := m.start()
	photos, _, _ := strings.Cut(photosApps, `app "other"`)
	h.Must("apply", "--set", "album", h.File("album.hcl", photos+fmt.Sprintf(dumpedApp, "tags", sqliteFields, restictest.CookbookDump(t, "sqlite3"))))
	m.inState(h, "photos", "echo cat >1", "")
	m.inState(h, "tags", "sqlite3 app.db 'INSERT INTO t VALUES (1)'", "")
	if out := m.says(h, 0, "tags/0: backed up", "backup", "now", "album"); strings.Index(out, "photos/0: backed up") < strings.Index(out, "tags/0: backed up") {
		t.Errorf("the database does not come first:\n%s", out)
	}
	m.inState(h, "photos", "mv 1 2", "")
	m.inState(h, "tags", "sqlite3 app.db 'UPDATE t SET n = 2'", "")

	m.says(h, 0, "tags/0: has its data", "backup", "restore", "album", "--yes")
	m.inState(h, "tags", `sqlite3 -cmd '.timeout 60000' app.db "SELECT 'rows: ' || group_concat(n) || '.' FROM t"`, "rows: 1.")
	m.inState(h, "photos", "test ! -e 2; cat 1", "cat")
}
