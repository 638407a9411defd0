//go:build linux

package install

import (
	"regexp"
	"strings"
	"testing"
)

// fillCluster gives Debian's cluster two databases with rows, two roles, a setting and a rule of its own.
const fillCluster = `
cd /etc/postgresql/17/main
echo "work_mem = 7MB" >>postgresql.conf
sed -i '1i host crm ann 127.0.0.1/32 reject' pg_hba.conf
systemctl restart postgresql@17-main
runuser -u postgres -- psql -v ON_ERROR_STOP=1 <<'END'
CREATE USER ann PASSWORD 'of ann';
CREATE USER bob PASSWORD 'of bob';
CREATE DATABASE shop OWNER ann;
CREATE DATABASE crm OWNER bob;
END
PGPASSWORD='of ann' psql -h 127.0.0.1 shop ann -c 'CREATE TABLE rows AS SELECT generate_series(1, 1000) AS n'
PGPASSWORD='of bob' psql -h 127.0.0.1 crm bob -c 'CREATE TABLE rows AS SELECT generate_series(1, 10) AS n'`

// askCluster prints what clients see: rows, settings, TLS, and the logins that are refused.
const askCluster = `
as() { PGPASSWORD=$1 psql -XAt -h 127.0.0.1 "$2" "$3" -c "$4" 2>/dev/null || echo refused; }
as 'of ann' shop ann 'SELECT sum(n) FROM rows'
as 'of bob' crm bob 'SELECT sum(n) FROM rows'
as 'of ann' crm ann 'SELECT 1'
as wrong shop ann 'SELECT 1'
as 'of ann' shop ann 'SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()'
runuser -u postgres -- psql -XAtc 'SHOW work_mem'`

// TestClusterOfDebiansPostgreSQLMovesInAndBack follows the advice of convert to docs/from-systemd.md, and types its section.
func TestClusterOfDebiansPostgreSQLMovesInAndBack(t *testing.T) {
	t.Parallel()
	h := bootWith(t, shopHost, "pg", "10.88.19.3")
	lonely(t, h)
	h.must("sh", "-ec", fillCluster)
	h.installDeb(build(t, oldVersion, "deb"))
	h.write(configFile, "name = \"box1\"\n", 0o640)
	h.must("sh", "-ec", "systemctl start ganglion; ganglion init")

	for _, line := range []string{
		"systemctl cat postgresql@17-main | ganglion convert -", "systemctl cat postgresql | ganglion convert -",
		"ganglion convert /usr/lib/systemd/system/postgresql@.service", "ganglion convert /usr/lib/systemd/system/postgresql.service",
	} {
		if out, err := h.try("sh", "-c", line+" 2>&1"); err == nil || !strings.Contains(out, "docs/from-systemd.md#debians-postgresql") {
			t.Errorf("%s: %v: %s", line, err, out)
		}
	}

	text, commands := pageSection(t, "from-systemd", "Debian's PostgreSQL")
	h.write("/root/db.hcl", regexp.MustCompile("(?s)```hcl\n(.*?)```").FindStringSubmatch(text)[1], 0o644)
	awaitSum := func(sum string) {
		t.Helper()
		h.await(func() error {
			out, _ := h.try("sh", "-c", askCluster) // the output shows a failure
			return errorIf(strings.Join(strings.Fields(out), " ") != sum+" 55 refused refused t 7MB", "clients see: "+out)
		})
	}
	awaitSum("500500")
	for _, line := range commands {
		if line == "ganglion stop db" {
			awaitSum("500500")
			h.must("runuser", "-u", "postgres", "--", "psql", "shop", "-c", "INSERT INTO rows VALUES (7)")
			h.must("systemctl", "restart", "postgresql") // as an upgrade of the package does
			h.must("sh", "-ec", "echo 'max_connections = 77' >/etc/postgresql/17/main/conf.d/own.conf; ganglion apply /root/db.hcl")
			awaitSum("500507")
			if got := h.command("exec", "db", "--", "psql", "-XAtc", "SHOW max_connections"); got != "77" {
				t.Errorf("after a change of the configuration, max_connections is %s", got)
			}
		}
		h.must("sh", "-ec", "cd /root; "+line)
	}
	awaitSum("500507")
	if state := h.property("postgresql@17-main.service", "ActiveState"); state != "active" {
		t.Errorf("Debian's unit is %s", state)
	}
}
