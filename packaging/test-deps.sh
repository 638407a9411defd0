#!/bin/sh
# Installs what the tests use and a bare machine lacks: namespaces, firewalls,
# a bootable host for the systemd tests, resolvers, a browser, a terminal, an image
# registry, what users sign packages with, restic, an S3 server, an ACME authority, the nats tool and the NATS client for Node; with the argument
# "bench" also the supervisors, the container runtime, rsync and the proxies, which benchmarks are
# set beside; with "qemu" also the emulator; with "docker" also dockerd; with "compose" dockerd and Compose.
# Does nothing where it may not, or where everything is there; the tests
# that need more than there is skip by name.
set -eu

want="ip:iproute2 nft:nftables nsenter:util-linux debootstrap:debootstrap systemd-nspawn:systemd-container cc:gcc minisign:minisign ssh-keygen:openssh-client lintian:lintian
	musl-gcc:musl-tools dnsmasq:dnsmasq-base iptables-restore:iptables mkfs.ext4:e2fsprogs mkfs.xfs:xfsprogs mkfs.btrfs:btrfs-progs"
want="$want prometheus:prometheus chromium:chromium tmux:tmux /usr/sbin/sshd:openssh-server docker-registry:docker-registry secilc:secilc"
want="$want redis-server:redis-server /usr/bin/python3:python3 restic:restic sqlite3:sqlite3 pg_ctlcluster:postgresql buildah:buildah"
want="$want curl:curl certutil:libnss3-tools node:nodejs npm:npm"
/usr/bin/python3 -c 'import grpc' 2>/dev/null || want="$want python3-grpcio:python3-grpcio"
if [ "${1-}" = bench ]; then
	want="$want runsv:runit s6-supervise:s6 supervisord:supervisor monit:monit crun:crun rsync:rsync nginx:nginx-light caddy:caddy"
elif [ "${1-}" = docker ] || [ "${1-}" = compose ]; then
	want="$want dockerd:docker.io"
	[ "$1" = docker ] || dpkg -s busybox-static >/dev/null 2>&1 || want="$want busybox-static:busybox-static"
elif [ "${1-}" = dumps ]; then
	want="$want mariadb-install-db:mariadb-server"
elif [ "${1-}" = sites ]; then
	want="$want wireguard-go:wireguard-go wg:wireguard-tools"
elif [ "${1-}" = servers ]; then # nginx, and the application servers behind it
	want="$want nginx:nginx-light gunicorn:gunicorn uwsgi_python3:uwsgi-plugin-python3 php:php-cli apache2ctl:apache2 puma:puma unicorn:unicorn node:nodejs"
	/usr/bin/python3 -c 'import uvicorn, wsproto' 2>/dev/null || want="$want python3-uvicorn:python3-uvicorn python3-wsproto:python3-wsproto"
	ls /etc/apache2/mods-available/php*.load >/dev/null 2>&1 || want="$want libapache2-mod-php:libapache2-mod-php"
elif [ "${1-}" = qemu ]; then
	want="$want qemu-system-x86_64:qemu-system-x86 qemu-system-aarch64:qemu-system-arm depmod:kmod cpio:cpio xz:xz-utils"
fi

# tool NAME VERSION INSTALLER PACKAGE installs a program that Debian lacks into the cache, once
# for each version, and links bin/NAME to it.
tool() {
	dir=${GANGLION_TEST_CACHE:?run make deps}/tools/$1-$2
	if [ -e "$dir/installed" ] || { rm -rf "$dir" && "$3" "$4" "$2" && touch "$dir/installed"; }; then
		[ "$(readlink "bin/$1")" = "$dir" ] || { mkdir -p bin && rm -rf "bin/${1:?}" && ln -s "$dir" "bin/$1"; }
	else
		echo "test-deps: could not install $1; the tests that need it will skip" >&2
	fi
}
from_go() { GOBIN=$dir go install -ldflags='-s -w' "$1@$2"; }
from_npm() { npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$dir" "$1@$2"; }
from_conda() { micromamba create -y -q -p "$dir" -c conda-forge "$1" >/dev/null; }

cd "$(dirname "$0")/.."
if [ $# = 0 ]; then
	# The S3 server of internal/data/restic/restictest.
	if ! command -v minio >/dev/null 2>&1 && command -v micromamba >/dev/null 2>&1; then
		tool minio any from_conda minio-server
	fi
	# The tests of internal/data/restic run with Debian's restic, and again with the newest.
	if command -v micromamba >/dev/null 2>&1; then
		tool restic any from_conda restic
	fi
	# The ACME authority of internal/ingress/certificates/pebbletest. Debian's is too old to advise on renewals.
	tool pebble v2.10.3 from_go github.com/letsencrypt/pebble/v2/cmd/pebble
	# The stock client of integration/subscribers.
	tool nats v0.5.0 from_go github.com/nats-io/natscli/nats
elif [ "$1" = compose ]; then # Debian 12 has only the Compose of Python
	tool docker-compose any from_conda docker-compose
elif [ "$1" = peers ]; then # its hosts get dockerd in their image
	tool nomad any from_conda nomad
fi
missing=
for pair in $want; do
	command -v "${pair%%:*}" >/dev/null 2>&1 || missing="$missing ${pair#*:}"
done

install_missing() {
	if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null 2>&1; then
		echo "test-deps: not installed:$missing; the tests that need them will skip" >&2
		return
	fi
	policy=/usr/sbin/policy-rc.d
	if [ ! -e "$policy" ]; then # what is installed here is not to be started
		printf '#!/bin/sh\nexit 101\n' >"$policy"
		chmod 755 "$policy"
		trap 'rm -f "$policy"' EXIT
	fi
	export DEBIAN_FRONTEND=noninteractive
	# shellcheck disable=SC2086 # a list of words
	if ! { apt-get update -qq && apt-get install -y -qq --no-install-recommends $missing >/dev/null; }; then
		echo "test-deps: could not install$missing; the tests that need them will skip" >&2
	fi
}
[ -z "$missing" ] || install_missing

# This one comes last, because it needs npm.
[ $# != 0 ] || tool nats-node 3.4.0 from_npm @nats-io/transport-node
