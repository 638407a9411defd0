#!/bin/sh
# Makes running network managers read the package's files, which keep them off the
# agent's links. Called at the first installation.
if systemctl --quiet is-active NetworkManager.service; then
	nmcli general reload conf
fi
# A reload of networkd also configures each link anew whose file was written since
# the last one. So it is done only where a file may match every link.
if systemctl --quiet is-active systemd-networkd.service &&
	grep -qsE '^(Name *= *(\*|!)|Type *=.*ether)' /etc/systemd/network/*.network /run/systemd/network/*.network; then
	networkctl reload
fi
