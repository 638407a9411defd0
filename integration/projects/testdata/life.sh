#!/bin/sh
# The program of the service app. It drops root, migrates slowly, and refuses newer data.
set -eu
if [ "$(id -u)" = 0 ]; then
	chown 1000:1000 /uploads
	exec gosu 1000:1000 "$0"
fi
until psql -qc 'create table if not exists posts (title text)'; do sleep 1; done
own=$(cat /version)
data=$(cat /uploads/schema 2>/dev/null || echo "$own")
if [ "$data" -gt "$own" ]; then
	echo "the data has version $data, and this is version $own" >&2
	exit 1
fi
echo "$own" >/uploads/schema
if [ "$data" -lt "$own" ]; then
	sleep 90
	psql -qc "alter table posts add likes int default 0"
fi
echo "$own $GREETING" >/dev/shm/ready
exec sleep infinity
