# Adds the lines $2 to the configuration $1, and restarts the agent. If the agent does not start, it
# takes the lines back. It prints nothing before its end, so a broken connection does not stop it.
umask 027
mkdir -p "${1%/*}" || exit
size=0
[ ! -e "$1" ] || size=$(wc -c <"$1")
if [ -n "$2" ]; then
	[ "$size" -eq 0 ] || [ -z "$(tail -c 1 "$1")" ] || echo >>"$1"
	if ! printf %s "$2" >>"$1"; then
		truncate --size="$size" "$1"
		exit 1
	fi
	sync "$1"
fi
said=$(systemctl restart ganglion.service 2>&1) && exit
# The process id selects the lines of the agent that failed, and none of the agent before it.
pid=$(systemctl show --property=ExecMainPID --value ganglion.service)
journalctl --sync 2>/dev/null
logged=$(journalctl --quiet --boot --output=cat --lines=1 --identifier=ganglion "_PID=$pid")
if [ -n "$2" ]; then
	truncate --size="$size" "$1"
	systemctl restart --no-block ganglion.service 2>/dev/null
fi
printf '%s\n' "${logged:-$said}" >&2
exit 1
