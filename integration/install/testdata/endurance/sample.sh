# Prints what a host uses, as lines of a unit, a name and a number. Lines of one name add up.
export LC_ALL=C
for process in /proc/[0-9]*; do
	[ "$process/exe" -ef /usr/bin/ganglion ] || continue
	role=$(tr '\0' '\n' <"$process/cmdline" | sed -n 2p)
	awk -v role="$role" '/^RssAnon/ { print "memory", role, $2 } /^Threads/ { print "threads", role, $2 }' "$process/status"
	echo descriptors "$role" "$(ls "$process/fd" | wc -l)"
done
awk '/^RssAnon/ { print "memory systemd", $2 }' /proc/1/status
echo descriptors systemd "$(ls /proc/1/fd | wc -l)"

count() { echo count "$1" "$(wc -l)"; }
ls -d /proc/[0-9]* | count processes
systemctl list-units --all --no-legend 'ganglion*' | count units
find /sys/fs/cgroup -type d | count cgroups
count mounts </proc/1/mountinfo
ip -o link | count links
ip route show table all | count routes
count etc-hosts </etc/hosts
find /run/ganglion /run/systemd/transient | count run-files
find /tmp /var/tmp | count tmp-files

for path in /var/lib/ganglion/* /var/lib/private/ganglion*/*; do
	name=top-files
	if [ -d "$path" ]; then
		name=${path##*/}
		echo entries "$name" "$(ls -A "$path" | wc -l)"
	fi
	echo disk "$name" "$(du -skx "$path" | cut -f1)"
done
