#!/bin/sh
# dpkg: remove (data and configuration stay) or purge (data of apps does). Others:
# upgrade, failed-upgrade, abort-install, abort-upgrade, disappear.
set -e

# keep_data BASE PRIVATE removes both directories, but for files that apps have stored:
# they are moved to BASE/removed, under names that a later agent does not delete.
keep_data() {
	moved=0
	for dir in "$1"/apps/*/* "$1"/apps/.removed/*/* "$2"/apps/*/*; do
		if [ ! -d "$dir" ] || [ -L "$dir" ] || [ -z "$(find "$dir" ! -type d -print -quit)" ]; then
			continue
		fi
		app=$(basename "$(dirname "$dir")")
		moved=$((moved + 1))
		mkdir -p "$1/removed/$app"
		chmod 700 "$1/removed"
		mv -T "$dir" "$1/removed/$app/$(basename "$dir").purged.$(date +%s).$moved"
	done
	if [ -d "$1" ]; then
		find "$1" -mindepth 1 -maxdepth 1 ! -name removed -exec rm -rf {} +
	fi && rm -rf "$2" ||
		echo "ganglion: not everything could be removed" >&2 # a mount point, say
	rmdir "$1/removed"/* "$1/removed" "$1" 2>/dev/null || true # what is empty
	if [ -d "$1/removed" ]; then
		echo "ganglion: data of apps is kept: $(du -sh "$1/removed" | cut -f1) in $1/removed; delete it: rm -r $1/removed"
	fi
}

remove_command_user() {
	userdel --force ganglion-run 2>/dev/null || true
	groupdel ganglion-run 2>/dev/null || true
}

# A release that does not declare the user refuses commands while an account has its number.
if [ "$1" = upgrade ] && ! grep -qs ganglion-run /usr/lib/sysusers.d/ganglion.conf; then
	remove_command_user
fi
if [ "$1" = purge ]; then
	if [ -e /var/lib/ganglion/lock ] && ! flock --nonblock /var/lib/ganglion/lock true; then
		echo "ganglion: purge /var/lib/ganglion: an agent still uses it; stop that agent and purge again" >&2
		exit 1
	fi
	if command -v deb-systemd-helper >/dev/null; then
		deb-systemd-helper purge ganglion.service >/dev/null || true
	fi
	# Below ganglion-<tag> are the copies' directories if data_dir is elsewhere.
	# That data_dir itself was chosen by the administrator, and is left to him.
	tag='[0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f]'
	for base in /var/lib/ganglion /var/lib/ganglion-$tag; do
		keep_data "$base" "/var/lib/private/${base#/var/lib/}"
	done
	rm -rf /etc/ganglion ||
		echo "ganglion: not everything could be removed" >&2 # a mount point, say
	rm -rf /etc/systemd/system/ganglion.service.d /var/lib/ganglion-run
	remove_command_user
	if getent group ganglion >/dev/null && command -v groupdel >/dev/null; then
		groupdel ganglion || true
	fi
fi
case "$1" in
remove | purge)
	rm -rf /run/ganglion
	[ ! -d /run/systemd/system ] || systemctl --system daemon-reload >/dev/null || true
	;;
esac
