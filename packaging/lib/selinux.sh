#!/bin/sh
# Installs or removes the SELinux module, and labels the data to match. Does nothing
# on a host that has no policy.
set -u
command -v semodule >/dev/null && [ -s /etc/selinux/config ] || exit 0

installed() { semodule -l 2>/dev/null | grep -qx ganglion; }
relabel() {
	! selinuxenabled || restorecon -R -i /var/lib/ganglion /var/lib/ganglion-* /var/lib/private/ganglion /var/lib/private/ganglion-*
}

# Priority 200 is that of packages; a module of the administrator overrides it.
case "$1" in
install)
	# Labelling reads every file of every app, so an upgrade leaves it out.
	installed && label=: || label=relabel
	semodule -X 200 -i /usr/lib/ganglion/ganglion.cil && $label ||
		echo "ganglion: the SELinux module is not in effect, so systemd may start no copy; see /usr/share/doc/ganglion/install.md" >&2
	;;
remove)
	! installed || { semodule -X 200 -r ganglion && relabel; }
	;;
esac
