#!/bin/sh
# rpm: 1 for an installation, 2 for an upgrade, which restarts the agent; the
# copies do not notice.
/usr/lib/ganglion/selinux install || :
if command -v systemd-sysusers >/dev/null; then
	systemd-sysusers ganglion.conf || :
fi
if command -v systemd-tmpfiles >/dev/null; then
	systemd-tmpfiles --create ganglion.conf || :
fi
running() { [ -d /run/systemd/system ]; }
! running || systemctl daemon-reload || :
if [ "$1" -eq 1 ]; then
	systemctl enable ganglion.service >/dev/null 2>&1 || :
	! running || /usr/lib/ganglion/reload-managers || :
	! running || systemctl start ganglion.service ||
		echo "ganglion: the agent does not run; see journalctl -t ganglion" >&2
	echo "ganglion init                             # next, on the first host: prints the join command"
	echo "ganglion join FIRST-HOST --token TOKEN    # then, on each of the others"
elif running; then
	systemctl try-restart ganglion.service || :
fi
exit 0
