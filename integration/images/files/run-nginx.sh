#!/bin/sh
# Runs nginx under a supervisor.
set -eu
echo "listen ${PORT:-80};" >/etc/nginx/listen.conf
exec nginx -g 'daemon off;'
