#!/bin/sh
# Opens /dev/stdout anew and changes a file of the image, as the entrypoints of web servers do.
set -eu
echo "entrypoint: port ${PORT:-80}" >/dev/stdout
echo "listen ${PORT:-80};" >/etc/nginx/listen.conf
exec "$@"
