# Installs the package on standard input, which has the format $1 and $2 bytes. It waits $3 seconds
# for the package manager. Each line of output is progress.
dir=$(mktemp -d /var/tmp/ganglion-add.XXXXXX) || exit
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' HUP PIPE TERM
fail() {
	printf '%s\n' "$1" >&2
	exit 1
}
file=$dir/ganglion.$1
cat >"$file" || exit
[ "$(wc -c <"$file")" -eq "$2" ] || fail "the package has arrived in part"
manager="dpkg --force-confold --install"
[ "$1" = deb ] || manager="rpm --upgrade --oldpackage --replacepkgs"
left=$3
echo installing
# The manager writes to no stream of ssh, so it runs to its end if the connection breaks.
until said=$($manager "$file" 2>&1 </dev/null); do
	case $said in
	*"locked by "* | *"transaction lock"*) ;;
	*) fail "$said" ;;
	esac
	[ "$left" -gt 0 ] || fail "another program has held the lock of ${manager%% *} for $3 s; let it end"
	left=$((left - 1))
	sleep 1
	echo "waiting for another program to release the lock of ${manager%% *}"
done
[ "$1" = deb ] || sync --file-system /usr/bin/ganglion /var/lib # dpkg flushes by itself
ganglion relay --help | grep -q 'ganglion relay' || fail "the package is of a release without ganglion add; name a newer one with --package"
