#!/bin/bash
set -eu
shopt -s nullglob
if [[ -n ${POSTGRES_PASSWORD_FILE-} ]]; then
	POSTGRES_PASSWORD=$(<"$POSTGRES_PASSWORD_FILE")
	unset POSTGRES_PASSWORD_FILE
fi
export POSTGRES_PASSWORD PGPASSWORD=$POSTGRES_PASSWORD
[[ $1 == postgres ]] || exec "$@"
if ((EUID == 0)); then
	chown -R postgres:postgres "$PGDATA"
	chmod 700 "$PGDATA"
	exec gosu postgres "$0" "$@"
fi
if [[ ! -e $PGDATA/initialized ]]; then
	find "$PGDATA" -mindepth 1 -delete
	initdb --no-sync --no-instructions --auth-local=trust --auth-host=scram-sha-256 --pwfile=<(echo "$POSTGRES_PASSWORD")
	echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
	printf '%s\n' "listen_addresses = '*'" "jit = off" "shared_buffers = 16MB" >>"$PGDATA/postgresql.conf"
	for script in /docker-entrypoint-initdb.d/*.sql; do
		postgres --single -F postgres <"$script" >/dev/null
	done
	touch "$PGDATA/initialized"
fi
exec "$@"
