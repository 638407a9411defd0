# Starts PostgreSQL with the database $DATABASE and a user of the same name, who owns it. Each start
# gives that user the password in $PASSWORD_FILE.
set -eu
export PGDATA="$STATE_DIR/data"

# Data needs the major version that has made it. New data gets the newest one.
version=$(cat "$PGDATA/PG_VERSION" 2>/dev/null || ls /usr/lib/postgresql | sort -n | tail -n 1)
PATH=/usr/lib/postgresql/$version/bin:$PATH

if [ ! -e "$PGDATA" ]; then
	rm -rf "$PGDATA.new"
	initdb -D "$PGDATA.new" -E UTF8 --auth-local=peer --auth-host=scram-sha-256
	mv "$PGDATA.new" "$PGDATA"
	sync "$STATE_DIR"
fi
# Only one copy runs on this data. After a power cut, the pid in this file may be another process's.
rm -f "$PGDATA/postmaster.pid"

sql() { printf '%s\n' "$1" | postgres --single -c exit_on_error=on postgres; }

known=$(sql "SELECT rolname, datname FROM pg_roles, pg_database")
case $known in *"rolname = \"$DATABASE\""*) ;; *) sql "CREATE USER \"$DATABASE\"" >/dev/null ;; esac
case $known in *"datname = \"$DATABASE\""*) ;; *) sql "CREATE DATABASE \"$DATABASE\" OWNER \"$DATABASE\"" >/dev/null ;; esac
password=$(sed "s/'/''/g" "$PASSWORD_FILE")
sql "ALTER USER \"$DATABASE\" PASSWORD '$password'" >/dev/null
exec postgres -h '*' -c hba_file="$PWD/pg_hba.conf"
