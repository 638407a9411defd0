#!/bin/sh
set -eu
[ $$ = 1 ] || {
	echo "/init is process $$, but can only run as pid 1" >&2
	exit 100
}
rm -rf /run/service
cp -a /etc/services.d /run/service
exec s6-svscan /run/service
