#!/bin/sh
# rpm: 0 after a removal, 1 after an upgrade (of the version that went).
[ "$1" -ne 0 ] || rm -rf /run/ganglion
# A release that does not declare the user refuses commands while an account has its number.
if [ "$1" -ne 0 ] && ! grep -qs ganglion-run /usr/lib/sysusers.d/ganglion.conf; then
	userdel --force ganglion-run 2>/dev/null
	groupdel ganglion-run 2>/dev/null
fi
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :
exit 0
