# Installs restic from the host's own sources, as apt and dnf do for a package that recommends it. If that fails, its
# standard error says why.
exec </dev/null >/dev/null
if [ "$1" = deb ]; then
	export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
	apt="apt-get --yes -o Acquire::Retries=0 -o Acquire::http::Timeout=15 -o DPkg::Lock::Timeout=60"
	$apt update 2>/dev/null
	$apt install --no-install-recommends --no-remove restic || exit
elif ! dnf install --assumeyes --setopt=timeout=15 --setopt=retries=1 restic; then
	echo "(on RHEL and its rebuilds, restic is in EPEL)" >&2
	exit 1
fi
if ! command -v restic; then
	echo "its package is installed, but the program is not in PATH" >&2
	exit 1
fi
version=$(restic version) || exit
if echo "$version" | grep -Eq '^restic 0\.([0-9]|1[0-3])\.'; then
	echo "its package sources have only ${version%% compiled*}" >&2
	exit 1
fi
