#!/bin/sh
set -eu
if [ "$1" = apache2 ] && [ ! -e .copied ]; then
	cp -r /usr/src/wordpress/. .
	chown -R www-data:www-data .
	touch .copied
fi
rm -f /run/apache2.pid
exec "$@"
