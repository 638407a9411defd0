# Prints facts of the machine, an empty line, and the file $1. It changes nothing.
echo "hostname=$(uname -n)"
echo "boot=$(cat /proc/sys/kernel/random/boot_id)"
[ ! -d /run/systemd/system ] || echo systemd=yes
! command -v restic >/dev/null || restic version | grep -Eq '^restic 0\.([0-9]|1[0-3])\.' || echo restic=yes
# Either program may be installed beside the one that manages the system.
if dpkg-query --status dpkg >/dev/null 2>&1; then
	echo format=deb
	echo "arch=$(dpkg --print-architecture)"
	state=$(dpkg-query --show --showformat='${db:Status-Status}' ganglion)
elif command -v rpm >/dev/null; then
	echo format=rpm
	echo "arch=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')"
fi
if [ "${state:-installed}" = installed ] && ganglion relay --help | grep -q 'ganglion relay' && systemctl cat ganglion.service >/dev/null; then
	echo current=yes
fi
echo
[ ! -e "$1" ] || cat "$1"
