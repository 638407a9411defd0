//go:build linux

package nspawn

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// installScript installs packages into the root file system $1, with this machine's name
// resolution and apt transport. The packages' services are neither started nor enabled. The
// script runs in a PID namespace, which ends any process that a package leaves behind.
const installScript = `
root=$1; shift
mount -t proc proc "$root/proc"
touch "$root/etc/hosts"
mount --bind /etc/hosts "$root/etc/hosts"
mount --bind /etc/resolv.conf "$root/etc/resolv.conf"
apt-config dump Acquire >"$root/etc/apt/apt.conf.d/50machine"
printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
chmod 755 "$root/usr/sbin/policy-rc.d"
mkdir -p "$root/var/cache/apt/archives/partial"
chroot "$root" apt-get update -qq
chroot "$root" apt-get install -y -qq --no-install-recommends "$@"
rm -rf "$root/var/cache/apt/archives" "$root/etc/apt/apt.conf.d/50machine" "$root"/etc/rc?.d/S*
find "$root/etc/systemd/system" -path '*.wants/*' -newer "$root/usr/sbin/policy-rc.d" -delete
`

// imageWith returns the directory of a copy of the image in which Debian's packages are
// installed, making it first if there is none. Without packages it returns the image.
func imageWith(ctx context.Context, release Debian, packages []string) (string, error) {
	base, err := Image(ctx, release)
	if err != nil || len(packages) == 0 {
		return base, err
	}
	dir := fmt.Sprintf("%s+%.4x", base, sha256.Sum256([]byte(installScript+strings.Join(packages, " "))))

	unlock, err := lock(dir + ".lock")
	if err != nil {
		return "", fmt.Errorf("make image: %w", err)
	}
	defer unlock()
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}

	half := dir + ".half" // an interrupted run may have left it
	if err := errors.Join(os.RemoveAll(half), command("cp", "-a", "--reflink=auto", base, half)); err != nil {
		return "", fmt.Errorf("make image: %w", err)
	}

	args := []string{"--mount", "--pid", "--uts", "--kill-child", "sh", "-ec", installScript, "sh", half}
	install := exec.CommandContext(ctx, "unshare", append(args, packages...)...)
	install.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive", "LC_ALL=C.UTF-8", "TMPDIR=/tmp")
	if out, err := install.CombinedOutput(); err != nil {
		return "", fmt.Errorf("install packages into %s: %w\n%s", half, err, out)
	}

	// Each host draws its own machine id.
	if err := errors.Join(os.Truncate(filepath.Join(half, "etc/machine-id"), 0), os.Rename(half, dir)); err != nil {
		return "", fmt.Errorf("make image: %w", err)
	}
	return dir, nil
}
