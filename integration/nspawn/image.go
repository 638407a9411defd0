//go:build linux

package nspawn

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Debian is a release of Debian.
type Debian string

// The releases that hosts can boot.
const (
	Debian12 Debian = "bookworm" // systemd 252
	Debian13 Debian = "trixie"   // systemd 257
)

// imageSerial must change whenever the content of the images changes.
const imageSerial = "-3"

// include lists the packages beyond a minimal Debian. rpm is needed to test the rpm's scripts.
// firewalld needs libpam-systemd, which debootstrap does not find by itself.
const include = "systemd,systemd-sysv,dbus,iproute2,procps,rpm,libpam-systemd"

// neighbours are packages whose services share the network with ganglion. They are installed and
// disabled; a test starts the one that it needs.
const neighbours = "systemd-resolved,firewalld,ufw"

const mirror = "http://deb.debian.org/debian"

// Unavailable is why this machine cannot boot hosts.
type Unavailable struct{ Why string }

func (u *Unavailable) Error() string { return "boot a host: " + u.Why }

// Image returns the directory of the image, making it first if there is none:
// then it takes a minute. Concurrent callers, also in other processes, wait for
// one another.
func Image(ctx context.Context, release Debian) (string, error) {
	imageName := string(release) + imageSerial
	if err := prerequisites(); err != nil {
		return "", err
	}

	cache := tiertest.Cache()
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", fmt.Errorf("make image: %w", err)
	}
	unlock, err := lock(filepath.Join(cache, imageName+".lock"))
	if err != nil {
		return "", fmt.Errorf("make image: %w", err)
	}
	defer unlock()

	dir := filepath.Join(cache, imageName)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}

	half := dir + ".half" // an interrupted run may have left it
	if err := os.RemoveAll(half); err != nil {
		return "", fmt.Errorf("make image: %w", err)
	}
	if err := bootstrap(ctx, release, half); err != nil {
		return "", err
	}

	// Each host draws its own machine id, and is named by systemd-nspawn.
	if err := errors.Join(
		os.WriteFile(filepath.Join(half, "etc/machine-id"), nil, 0o444),
		os.RemoveAll(filepath.Join(half, "etc/hostname"))); err != nil {
		return "", fmt.Errorf("make image: %w", err)
	}
	if err := os.Rename(half, dir); err != nil {
		return "", fmt.Errorf("make image: %w", err)
	}
	return dir, nil
}

// bootstrap installs Debian into dir with the two stages of debootstrap. Between them it
// disables dpkg's sync after each file, which takes most of the time on a busy disk.
func bootstrap(ctx context.Context, release Debian, dir string) error {
	stage := func(name string, args ...string) error {
		if out, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil {
			return &Unavailable{Why: fmt.Sprintf("debootstrap: %v: %s", err, lastLine(out))}
		}
		return nil
	}

	if err := stage("debootstrap", "--foreign", "--variant=minbase", "--include="+include+","+neighbours, string(release), dir, mirror); err != nil {
		return err
	}

	conf := filepath.Join(dir, "etc/dpkg/dpkg.cfg.d")
	if err := os.MkdirAll(conf, 0o755); err != nil {
		return fmt.Errorf("make image: %w", err)
	}
	if err := os.WriteFile(filepath.Join(conf, "unsafe-io"), []byte("force-unsafe-io\n"), 0o644); err != nil {
		return fmt.Errorf("make image: %w", err)
	}
	// This stage mounts /proc and /sys. If it is killed, they must not stay in the way of the next attempt.
	if err := stage("unshare", "--mount", "chroot", dir, "/debootstrap/debootstrap", "--second-stage"); err != nil {
		return err
	}

	if err := stage("chroot", dir, "sh", "-ec", "systemctl disable "+strings.ReplaceAll(neighbours, ",", " ")+
		"; rm -f /etc/resolv.conf; touch /etc/resolv.conf"); err != nil {
		return err
	}
	// No test needs the packages again.
	return os.RemoveAll(filepath.Join(dir, "var/cache/apt/archives"))
}

// prerequisites checks for root and for the programs that make and boot a host.
func prerequisites() error {
	if os.Geteuid() != 0 {
		return &Unavailable{Why: "it needs root"}
	}
	for _, program := range []string{"systemd-nspawn", "debootstrap", "ip", "nsenter"} {
		if _, err := exec.LookPath(program); err != nil {
			return &Unavailable{Why: "it needs " + program + ": make deps installs it"}
		}
	}
	return nil
}

func lastLine(out []byte) string {
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	return lines[len(lines)-1]
}

// lock takes an exclusive lock on a file. Calling unlock or ending the process releases it.
func lock(path string) (unlock func(), err error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	for {
		if err = unix.Flock(int(f.Fd()), unix.LOCK_EX); !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return func() { f.Close() }, nil
}
