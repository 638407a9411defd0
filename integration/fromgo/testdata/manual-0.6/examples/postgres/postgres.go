// Package postgres declares a PostgreSQL that survives the loss of a host with no lost commit.
// Patroni and etcd of Debian 13 choose the primary, and the mesh leads clients there.
// docs/cookbook.md has the packages to install, the limits, and the same declaration in HCL.
package postgres

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Config describes a database.
type Config struct {
	// Name is the name of the app, and begins those of its helpers. Before the first apply,
	// generate the secrets NAME-password and NAME-cluster.
	Name string
	// BackupTo is the backup target for an hourly dump. Empty: no backup.
	BackupTo string
	// Port is the port of PostgreSQL on its hosts; default 5432. etcd takes Port+10000.
	// These static ports keep two copies from sharing a host.
	Port int
}

// Ref has the values that a client of the database declares.
type Ref struct {
	URL     string                   // leads to the primary; it has no password
	Secrets map[string]intent.Secret // put the password into PGPASSWORD
	After   []string                 // holds a new version until the database takes its password
}

// Declare declares three copies each of PostgreSQL and etcd, the database "app" with a user of
// that name, and the backup.
func Declare(m *intent.Mesh, c Config) Ref {
	c.Port = cmp.Or(c.Port, 5432)
	db := m.App(c.patroni(m.App(c.etcd())))
	user := m.App(c.user(db))
	return Ref{
		URL:     "postgres://app@" + db.Addr("primary") + "/app",
		Secrets: map[string]intent.Secret{c.password(): {Env: "PGPASSWORD"}},
		After:   []string{db.Name(), user.Name()},
	}
}

func (c Config) password() string { return c.Name + "-password" }

// clusterSecret is the superuser's password, and the seed of the key for etcd and Patroni's API.
func (c Config) clusterSecret() string { return c.Name + "-cluster" }

const userSQL = `\getenv password PASSWORD
SET log_min_error_statement = panic;
SELECT 'CREATE USER app' WHERE to_regrole('app') IS NULL \gexec
SELECT 'CREATE DATABASE app OWNER app' WHERE 'app' NOT IN (SELECT datname FROM pg_database) \gexec
ALTER USER app PASSWORD :'password';
`

// user is a job, so a new password restarts no copy of the database.
func (c Config) user(db intent.AppRef) intent.App {
	return intent.App{
		Name:  c.Name + "-user",
		Once:  true,
		After: []string{db.Name()},
		Run: intent.Run{
			Command: []string{"sh", "-c", "until psql -v ON_ERROR_STOP=1 -f ${files.dir}/user.sql; do sleep 1; done"},
			Env:     map[string]string{"PGHOST": db.Host("primary"), "PGPORT": db.Port("primary"), "PGUSER": "postgres", "PGDATABASE": "postgres"},
			Timeout: 5 * intent.Minute,
		},
		Secrets: map[string]intent.Secret{c.clusterSecret(): {Env: "PGPASSWORD"}, c.password(): {Env: "PASSWORD"}},
		Files:   map[string]intent.File{"user.sql": {Content: userSQL}},
	}
}

// dump writes the roles, and then the database, as SQL. Only a whole dump has a COMMIT.
const dump = `# The mesh's secrets have the passwords of these three roles. Any other role may exist already.
pg_dumpall --roles-only | sed -E '/^(CREATE|ALTER) ROLE (app|postgres|replicator)(;| WITH )/d
  s/^CREATE ROLE .*/DO $do$ BEGIN & EXCEPTION WHEN duplicate_object THEN END $do$;/'
pg_dump --format=custom --compress=0 app | pg_restore --single-transaction -f -
`

// restore replaces all schemas of the database in one transaction.
const restore = `empty="BEGIN; DROP OWNED BY app CASCADE;
  $(psql -XAtc "SELECT format('DROP SCHEMA IF EXISTS %I CASCADE;', nspname) FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema)'" app </dev/null)
  CREATE SCHEMA public AUTHORIZATION pg_database_owner; GRANT USAGE ON SCHEMA public TO PUBLIC"
read -rN5 magic # a dump of release 0.4 has the custom format
{ printf %s "$magic"; cat; } | if [ "$magic" = PGDMP ]; then pg_restore --single-transaction -f -; else cat; fi |
  awk '{ print } /^-- PostgreSQL database dump complete/ { whole = 1 }
    END { if (!whole) { print "error: the dump is cut short" >"/dev/stderr"; exit 1 } }' |
  psql -Xq -v ON_ERROR_STOP=1 -c "$empty" -f - app
`

// backup returns the backup of the database, or nil. The primary makes the dump and loads it.
func (c Config) backup() *intent.Backup {
	if c.BackupTo == "" {
		return nil
	}
	return &intent.Backup{To: c.BackupTo, Dump: &intent.Dump{
		Command: []string{"bash", "-o", "pipefail", "-ec", dump},
		Restore: []string{"bash", "-o", "pipefail", "-ec", restore},
	}}
}
