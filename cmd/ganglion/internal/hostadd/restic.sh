# Installs restic from the host's own sources, as apt and dnf do for a package that recommends it.
exec </dev/null >/dev/null 2>&1
if [ "$1" = deb ]; then
	export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
	apt="apt-get --yes -o Acquire::Retries=0 -o Acquire::http::Timeout=15 -o DPkg::Lock::Timeout=60"
	$apt update
	$apt install --no-install-recommends --no-remove restic
else
	dnf install --assumeyes --setopt=timeout=15 --setopt=retries=1 restic
fi
command -v restic
