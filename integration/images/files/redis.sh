#!/bin/sh
set -eu
[ "$1" = redis-server ] || exec "$@"

if [ "$(id -u)" -eq 0 ]; then
	chown -R redis:redis . # the working directory must be the volume
	exec gosu redis "$0" "$@"
fi
umask 077
exec "$@" --syslog-ident "$(image-label)"
