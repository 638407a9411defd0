#!/bin/sh
set -eu
if [ "$1" = apache2 ] && [ ! -e .copied ]; then
	cp -a /usr/src/wordpress/. .
	touch .copied
fi
rm -f /run/apache2.pid
exec "$@"
