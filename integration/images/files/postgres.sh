#!/bin/bash
set -eu
[[ $1 == postgres ]] || exec "$@"

if ((EUID == 0)); then
	# /var/run/postgresql is not made here: the last layer must have made it, through the link.
	install -d -m 700 "$PGDATA"
	chown -R postgres:postgres "$PGDATA" /run/postgresql
	exec gosu postgres "$0" "$@"
fi

if [[ ! -e $PGDATA/initialized ]]; then
	password=${POSTGRES_PASSWORD:?the first start needs a password}
	find "$PGDATA" -mindepth 1 -delete # what an interrupted first start left
	# The process substitution needs /dev/fd.
	initdb --no-sync --no-instructions --auth-local=trust --auth-host=password --pwfile=<(echo "$password")
	echo "host all all all password" >>"$PGDATA/pg_hba.conf"
	printf '%s\n' "listen_addresses = '*'" "jit = off" "shared_buffers = 16MB" >>"$PGDATA/postgresql.conf"
	echo "create table kept (n int)" | postgres --single -F postgres >/dev/null
	touch "$PGDATA/initialized"
fi
exec "$@" -c "image.label=$(image-label)"
