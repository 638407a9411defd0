//go:build linux

package integration

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/examples/postgres"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
)

var withMariaDB = flag.Bool("mariadb", false, "run TestDocumentedMariaDBDumpRecipeBacksUpAndRestores")

// dumpRecipe is a database with its dump of the cookbook. The scripts run in its STATE_DIR.
type dumpRecipe struct {
	fields    string // of dumpedApp
	dump      intent.Dump
	fill      string // creates rows, and roles, grants and an extension where the software has those
	query     string // fails unless all of that is there
	lose      string // makes query fail
	cutBefore string // a pattern of sed for a line of the dump that follows a whole statement
}

func cookbookDump(t *testing.T, word string) intent.Dump {
	in, err := hcl.Parse("db.hcl", fmt.Appendf(nil, dumpedApp, "db", sqliteFields, restictest.CookbookDump(t, word)))
	if err != nil {
		t.Fatal(err)
	}
	backup, _ := in.Apps[0].Backup()
	return *backup.Dump
}

func hclStrings(words ...string) string {
	var list strings.Builder
	for _, word := range words {
		fmt.Fprintf(&list, "%q, ", word)
	}
	return "[" + list.String() + "]"
}

// declaration returns the app db, with the recipe's restore and the given dump command.
func (r dumpRecipe) declaration(command []string) string {
	const backup = "dump {\ncommand = %s\nrestore = %s\n}\nverify { command = %s }"
	query := hclStrings("sh", "-ec", "cd $STATE_DIR; "+r.query)
	return fmt.Sprintf(dumpedApp, "db", r.fields, fmt.Sprintf(backup, hclStrings(command...), hclStrings(r.dump.Restore...), query))
}

// truncatedCommand returns a dump command that leaves out the end of the dump, and exits with 0.
func (r dumpRecipe) truncatedCommand() []string {
	return append([]string{"sh", "-c", `"$@" | sed "/$0/,\$d"`, r.cutBefore}, r.dump.Command...)
}

// proveAndRestore proves the backups of the empty and of the filled database, restores the second, and proves a truncated one.
func (r dumpRecipe) proveAndRestore(t *testing.T) {
	m := newSavingMesh(t, 1)
	h := m.start(r.declaration(r.dump.Command))
	h.Must("backup", "now", "db")
	m.says(h, 1, "verify.command has failed", "backup", "verify", "db")

	m.inState(h, "db", r.fill, "")
	h.Must("backup", "now", "db")
	m.says(h, 0, "the app has passed its checks", "backup", "verify", "db")
	m.noScratchIsLeft(h)
	r.loseAndRestore(m, h)

	h.Must("apply", h.File("cut.hcl", r.declaration(r.truncatedCommand())))
	h.Must("backup", "now", "db")
	m.says(h, 1, "the dump is cut short", "backup", "verify", "db")
}

func (r dumpRecipe) loseAndRestore(m savingMesh, h *rig.Host) {
	m.inState(h, "db", r.lose, "")
	m.says(h, 0, "files beside the database stay with the former data", "backup", "restore", "db", "--yes")
	m.inState(h, "db", r.query, "")
}

func TestDocumentedSQLiteDumpRecipeWorks(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("needs sqlite3: make deps installs it")
	}
	dumpRecipe{
		fields: sqliteFields, dump: cookbookDump(t, "sqlite3"), cutBefore: "^COMMIT;",
		fill:  `sqlite3 -cmd '.timeout 60000' app.db "CREATE VIRTUAL TABLE notes USING fts5(text); INSERT INTO notes VALUES ('a black cat')"`,
		query: `sqlite3 -cmd '.timeout 60000' app.db "SELECT * FROM notes('cat')" | grep -q black`,
		lose:  `sqlite3 -cmd '.timeout 60000' app.db 'DROP TABLE notes'`,
	}.proveAndRestore(t)
}

// mariadbFields is a server with only a socket in STATE_DIR.
const mariadbFields = `run {
    command = ["sh", "-ec", "test -d $DATA || mariadb-install-db --no-defaults --datadir=$DATA --skip-test-db; printf '[client]\\nsocket=%s\\n' $HOME/socket >$HOME/.my.cnf; exec mariadbd --no-defaults --datadir=$DATA --socket=$HOME/socket --skip-networking"]
    env     = { DATA = "${state.dir}/data", HOME = "${state.dir}" }
    user    = "mysql"
  }
  check "exec" {
    command = ["sh", "-c", "test -S $HOME/socket && mariadb-admin ping"]
    grace   = "10m"
    live    = false
  }
  stop { grace = "1m" }`

func TestDocumentedMariaDBDumpRecipeBacksUpAndRestores(t *testing.T) {
	t.Parallel()
	if !*withMariaDB {
		t.Skip("needs MariaDB: make dumps runs it")
	}
	dumpRecipe{
		fields: mariadbFields, dump: cookbookDump(t, "mariadb-dump"), cutBefore: "^-- Current Database: .shop",
		fill: `mariadb -e "INSTALL SONAME 'ha_archive'; CREATE DATABASE shop; CREATE TABLE shop.orders ENGINE=ARCHIVE SELECT x'00ff0a0d80' item;
			CREATE ROLE reports; GRANT SELECT ON shop.* TO reports; CREATE USER anna; GRANT reports TO anna; SET DEFAULT ROLE reports FOR anna"`,
		query: `mariadb -N -u anna -e 'SELECT HEX(item) FROM shop.orders' | grep -qx 00FF0A0D80
			mariadb -e 'SHOW CREATE TABLE shop.orders' | grep -q ENGINE=ARCHIVE`,
		lose: `mariadb -e 'DROP DATABASE shop; DROP USER anna'`,
	}.proveAndRestore(t)
}

// One server stands in for the cluster. The dump is loaded into a new server, and then over the live data.
func TestDocumentedReplicatedPostgreSQLDumpRecipeWorks(t *testing.T) {
	t.Parallel()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if len(found) == 0 {
		t.Skip("needs PostgreSQL: make deps installs it")
	}
	var example intent.Mesh
	postgres.Declare(&example, postgres.Config{Name: "db", BackupTo: "disk"})
	apps := example.Intents().Apps
	backup, _ := apps[slices.IndexFunc(apps, func(a intent.App) bool { return a.Name == "db" })].Backup()
	fields := fmt.Sprintf(postgresFields, filepath.Dir(found[0]), 32)
	r := dumpRecipe{
		fields: strings.Replace(fields, "CREATE DATABASE app", `CREATE USER app\nCREATE DATABASE app OWNER app`, 1),
		dump:   *backup.Dump, cutBefore: "^COPY ",
		fill: `psql -c "SET ROLE app; CREATE TABLE m AS SELECT 'cat' word"; ` + postgresRoles +
			`; psql -c "CREATE SCHEMA AUTHORIZATION reports CREATE TABLE totals ()"`,
		query: `psql -Atc "SET ROLE anna; TABLE reports.totals; SELECT similarity(word, 'cat') FROM m" | grep -qx 1`,
		lose:  `psql -c "DELETE FROM m"`,
	}

	m := newSavingMesh(t, 1)
	h := m.start(r.declaration(r.dump.Command))
	m.inState(h, "db", r.fill, "")
	h.Must("backup", "now", "db")
	r.loseAndRestore(m, h)

	redirected := func(redirect string, command []string) []string {
		return append([]string{"exec", "db", "--", "sh", "-c", `"$@" ` + redirect + `$STATE_DIR/saved`, "sh"}, command...)
	}
	ofRelease04 := []string{"pg_dump", "--format=custom", "--compress=0"}
	for _, command := range [][]string{r.dump.Command, ofRelease04} {
		h.Must(redirected(">", command)...)
		m.inState(h, "db", r.lose, "")
		h.Must(redirected("<", r.dump.Restore)...)
		m.inState(h, "db", r.query, "")
	}

	h.Must(redirected(">", r.truncatedCommand())...)
	m.says(h, 1, "the dump is cut short", redirected("<", r.dump.Restore)...)
	m.inState(h, "db", r.query, "")
}
