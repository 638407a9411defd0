# Starts PostgreSQL. Each start gives the user shop the present value of the secret.
set -eu
for bin in /usr/lib/postgresql/*/bin; do PATH=$bin:$PATH; done
export PGDATA="$STATE_DIR/data"

sql() { postgres --single -D "$1" -c exit_on_error=on postgres >/dev/null; }

if [ ! -e "$PGDATA" ]; then
	rm -rf "$PGDATA.new"
	initdb -D "$PGDATA.new" -E UTF8 --auth-local=peer --auth-host=scram-sha-256
	echo 'host shop shop samenet scram-sha-256' >>"$PGDATA.new/pg_hba.conf"
	printf 'CREATE USER shop\nCREATE DATABASE shop OWNER shop\n' | sql "$PGDATA.new"
	sync "$PGDATA.new/pg_hba.conf"
	mv "$PGDATA.new" "$PGDATA"
	sync "$STATE_DIR"
fi
# Only one copy runs on this data. After a power cut, the pid in this file may be another process's.
rm -f "$PGDATA/postmaster.pid"
printf "ALTER USER shop PASSWORD '%s'\n" "$(sed "s/'/''/g" "$CREDENTIALS_DIRECTORY/db-password")" | sql "$PGDATA"
exec postgres -h '*'
