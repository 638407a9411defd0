//go:build linux

package qemu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/nspawn"
)

// Options of a guest.
type Options struct {
	// Debian is the release that the guest boots, with its kernel; default: Debian13.
	Debian nspawn.Debian
	// Packages of Debian that the guest has beyond the image of nspawn, with their services disabled.
	Packages []string
	// ARM64 boots ARM64Tree, which takes no Packages.
	ARM64 bool
	// Netns is the path of a network namespace whose device tap0 is the other end of the guest's eth0. If it is empty, the
	// guest has no network.
	Netns string
}

// machine returns the emulator and its arguments for the hardware, and the name of the serial console.
func (opt Options) machine() (command []string, console string) {
	command, console = []string{"qemu-system-x86_64"}, "ttyS0"
	if opt.ARM64 {
		command, console = []string{"qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a72"}, "ttyAMA0"
	}
	if opt.Netns == "" {
		return append(command, "-nic", "none"), console
	}
	return append(command, "-netdev", "tap,id=lan,ifname=tap0,script=no,downscript=no", "-device", "virtio-net-pci,netdev=lan,romfile="), console
}

// Guest is a booted guest. Its methods may be called from any goroutine, except those that write files.
type Guest struct {
	dir   string // holds its disks, its socket and its console
	agent agent
}

const (
	// Patience bounds a boot or a command. Emulation is 10 to 30 times slower than the machine.
	Patience = 10 * time.Minute
	// parcelBytes is the size of the second disk, which carries files into the guest.
	parcelBytes = 1 << 30
)

// Boot starts a guest and returns when its systemd has started everything. The guest ends with
// the test.
func Boot(t testing.TB, opt Options) *Guest {
	t.Helper()
	emulator, _ := opt.machine()
	if _, err := exec.LookPath(emulator[0]); err != nil || runtime.GOARCH != "amd64" {
		t.Skip("needs " + emulator[0] + " on amd64")
	}
	var tree string
	if opt.ARM64 {
		tree = ARM64Tree(t)
	} else {
		packages := append([]string{"linux-image-cloud-amd64", "initramfs-tools", "qemu-guest-agent"}, opt.Packages...)
		tree = nspawn.Prepare(t, nspawn.Options{Debian: cmp.Or(opt.Debian, nspawn.Debian13), Packages: packages})
	}

	g := &Guest{dir: t.TempDir()}
	g.agent.socket = g.path("agent")
	if err := errors.Join(g.makeDisks(tree), g.start(t, tree, opt)); err != nil {
		t.Fatalf("boot a guest: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	out, err := g.Run(ctx, "systemctl", "is-system-running", "--wait")
	if state := strings.TrimSpace(string(out)); state != "running" && state != "degraded" {
		t.Fatalf("boot a guest: it is %q: %v\n%s", state, err, g.Console())
	}
	return g
}

func (g *Guest) path(name string) string { return filepath.Join(g.dir, name) }

func (g *Guest) makeDisks(tree string) error {
	if out, err := exec.Command("mkfs.ext4", "-q", "-d", tree, g.path("root"), "4G").CombinedOutput(); err != nil {
		return fmt.Errorf("mkfs.ext4: %w: %s", err, out)
	}
	return errors.Join(os.WriteFile(g.path("parcel"), nil, 0o600), os.Truncate(g.path("parcel"), parcelBytes))
}

// start runs qemu. It ends with the test, or with this process however that ends.
func (g *Guest) start(t testing.TB, tree string, opt Options) error {
	argv, console := opt.machine()
	if opt.Netns != "" {
		argv = append([]string{"nsenter", "--net=" + opt.Netns}, argv...)
	}
	argv = append(argv, "-nodefaults", "-display", "none", "-no-reboot",
		"-accel", "tcg", "-smp", "1", "-m", "1024",
		"-kernel", filepath.Join(tree, "vmlinuz"), "-initrd", filepath.Join(tree, "initrd.img"),
		"-append", "root=/dev/vda rw console="+console+" panic=-1 mitigations=off fsck.mode=skip net.ifnames=0 systemd.hostname=guest systemd.firstboot=off",
		"-drive", "if=virtio,format=raw,cache=unsafe,file="+g.path("root"),
		"-drive", "if=virtio,format=raw,readonly=on,file="+g.path("parcel"),
		"-serial", "file:"+g.path("console"), "-device", "virtio-rng", "-device", "virtio-serial",
		"-chardev", "socket,id=agent,server=on,wait=off,path="+g.agent.socket,
		"-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0")
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stderr = os.Stderr
	started := make(chan error)
	g.agent.ended = make(chan struct{})
	go func() {
		defer close(g.agent.ended)
		runtime.LockOSThread() // the death signal is tied to the thread that forks
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait()
	}()
	t.Cleanup(func() {
		<-g.agent.ended
		g.agent.close()
	})
	return <-started
}

// Run runs a command in the guest as root, and returns its standard output; its error output is
// in the error.
func (g *Guest) Run(ctx context.Context, argv ...string) ([]byte, error) {
	end, err := g.agent.exec(ctx, argv)
	if err == nil && (end.Code != 0 || end.Signal != 0) {
		err = fmt.Errorf("exit %d, signal %d: %s", end.Code, end.Signal, strings.TrimSpace(string(end.Stderr)))
	}
	if err != nil {
		return end.Stdout, fmt.Errorf("run %v in the guest: %w", argv, err)
	}
	return end.Stdout, nil
}

// MustRun is Run that ends the test on an error. It trims the output.
func (g *Guest) MustRun(t testing.TB, argv ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	out, err := g.Run(ctx, argv...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return strings.TrimSpace(string(out))
}

// CopyIn copies a file of this machine into the guest.
func (g *Guest) CopyIn(t testing.TB, from, inside string) {
	t.Helper()
	data, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	g.WriteFile(t, inside, data)
}

// WriteFile makes a file in the guest, and the directories above it. It must not run beside
// itself or CopyIn.
func (g *Guest) WriteFile(t testing.TB, inside string, data []byte) {
	t.Helper()
	parcel, err := os.OpenFile(g.path("parcel"), os.O_WRONLY, 0)
	if err == nil {
		_, err = parcel.Write(data)
		err = errors.Join(err, parcel.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	g.MustRun(t, "sh", "-ec", `mkdir -p "${1%/*}"; blockdev --flushbufs /dev/vdb; head -c "$2" /dev/vdb >"$1"`, "sh", inside, strconv.Itoa(len(data)))
}

// Console returns the guest's console output.
func (g *Guest) Console() string {
	b, _ := os.ReadFile(g.path("console"))
	return string(b)
}
