//go:build linux

package nspawn

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Options of a host.
type Options struct {
	// Name is the host's name; default: one of its own.
	Name string
	// Debian is the release that the host boots; default: Debian12.
	Debian Debian
	// Netns is a network namespace (of `ip netns`) made by the caller, for hosts
	// that shall reach each other. Default: one of its own, with only loopback.
	Netns string
	// Quotas gives the host's systemd a working cpu controller if this machine has that of cgroup
	// version 1. The host then uses version 1. Otherwise it uses version 2, with the controllers
	// that this machine offers there, possibly none.
	Quotas bool
	// Packages of Debian that the host has beyond the image, with their services disabled. The
	// first boot with a list installs them, into a cached copy of the image.
	Packages []string
	// Disk is a directory of the host that lies on this machine's file system, outside the
	// overlay of the root. It can hold the upper layer of another overlay.
	Disk string
	// FileSystem gives Disk a device of its own, which CutPower needs: ext4, xfs or btrfs. It starts
	// with the image's files of that directory.
	FileSystem string
	// Shared maps directories of the host to directories of this machine, which other hosts can have too.
	Shared map[string]string
	// Engine lets docker and podman run containers on the host.
	Engine bool
}

// Host is a booted host. Its methods may be called from any goroutine.
type Host struct {
	Name  string
	Netns string // its network namespace, of `ip netns`

	dir      string            // holds the overlay
	root     string            // its root directory, as mounted here
	disk     string            // Options.Disk
	fs       string            // Options.FileSystem
	shared   map[string]string // Options.Shared
	group    string            // its control group
	v1       []string          // the version 1 hierarchies in which it also has a group
	engine   bool              // Options.Engine
	ownNetns bool
	nspawn   *exec.Cmd
	console  *os.File
	ended    chan error // the end of systemd-nspawn
	leader   int        // its PID 1, as seen from here

	canaryText string // what copyDevice last wrote into the canary
}

// bootTime bounds a boot and a power-off. It is generous: tests share two cores.
const bootTime = 60 * time.Second

// serial numbers the hosts of one test process.
var serial atomic.Int64

// skip skips a test by name, or fails it where all tests are required to run: in
// CI, which sets GANGLION_TEST_REQUIRE=all.
func skip(t testing.TB, why string) {
	t.Helper()
	if os.Getenv("GANGLION_TEST_REQUIRE") == "all" {
		t.Fatalf("GANGLION_TEST_REQUIRE=all, but this test cannot run: it %s", why)
	}
	t.Skip(why)
}

// Prepare returns the image of a host with these options, and makes it if it is missing.
func Prepare(t testing.TB, opt Options) string {
	t.Helper()
	tiertest.Slow(t, "boots a host")
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(10+len(opt.Packages))*time.Minute)
	defer cancel()
	image, err := imageWith(ctx, cmp.Or(opt.Debian, Debian12), opt.Packages)
	if why, ok := errors.AsType[*Unavailable](err); ok {
		skip(t, "needs hosts with systemd: "+why.Why)
	}
	if err != nil {
		t.Fatal(err)
	}
	return image
}

// Boot starts a host and returns when its systemd has started everything. The
// test is skipped by name where hosts cannot be booted, unless
// GANGLION_TEST_REQUIRE is all: then it fails.
func Boot(t testing.TB, opt Options) *Host {
	t.Helper()
	image := Prepare(t, opt)
	if _, err := exec.LookPath("mkfs." + opt.FileSystem); opt.FileSystem != "" && err != nil {
		skip(t, "needs mkfs."+opt.FileSystem)
	}
	sweep(t)
	h := &Host{Name: opt.Name, Netns: opt.Netns, disk: opt.Disk, fs: opt.FileSystem, shared: opt.Shared, engine: opt.Engine}
	if opt.Quotas {
		h.v1 = v1Groups()
	}
	if h.Name == "" {
		h.Name = fmt.Sprintf("gt%d-%d", os.Getpid(), serial.Add(1))
	}
	t.Cleanup(func() { h.remove(t) })
	if err := h.boot(image); err != nil {
		t.Fatalf("boot %s: %v\n%s", h.Name, err, h.Console())
	}
	return h
}

func (h *Host) boot(image string) error {
	if err := h.mount(image); err != nil {
		return err
	}
	if h.fs != "" {
		if err := h.makeDevice(); err != nil {
			return err
		}
	}
	if h.Netns == "" {
		h.Netns = h.Name
		h.ownNetns = true
		for _, args := range [][]string{{"netns", "add", h.Netns}, {"-n", h.Netns, "link", "set", "lo", "up"}} {
			if err := command("ip", args...); err != nil {
				return err
			}
		}
	}
	return h.powerOn()
}

// PowerOn boots the host again after Crash, CutPower or PowerOff. No other method may run meanwhile.
func (h *Host) PowerOn(t testing.TB) {
	t.Helper()
	h.console.Close()
	h.leader = 0
	err := removeGroups(append(h.groupsV1(), h.group))
	if err == nil {
		err = h.powerOn()
	}
	if err != nil {
		t.Fatalf("boot %s again: %v\n%s", h.Name, err, h.Console())
	}
}

// powerOn returns when the host's systemd has started everything.
func (h *Host) powerOn() error {
	if err := h.start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), bootTime)
	defer cancel()
	if err := h.poll(ctx, h.findLeader); err != nil {
		return fmt.Errorf("find its PID 1: %w", err)
	}
	if err := h.poll(ctx, func() (bool, error) {
		// degraded: a unit of the image fails in containers
		out, _ := h.Run(ctx, "systemctl", "is-system-running")
		state := strings.TrimSpace(string(out))
		return state == "running" || state == "degraded", nil
	}); err != nil {
		return err
	}
	ctx, cancel = context.WithTimeout(context.Background(), bootTime)
	defer cancel()
	return h.giveQuotas(ctx)
}

// mount mounts a private overlay on the image.
func (h *Host) mount(image string) error {
	h.dir = filepath.Join(runDir(), fmt.Sprintf("%d-%s", os.Getpid(), h.Name))
	h.root = filepath.Join(h.dir, "root")
	for _, sub := range []string{"upper", "work", "root", "disk"} {
		if err := os.MkdirAll(filepath.Join(h.dir, sub), 0o755); err != nil {
			return err
		}
	}
	opts := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", image, filepath.Join(h.dir, "upper"), filepath.Join(h.dir, "work"))
	if err := syscall.Mount("overlay", h.root, "overlay", 0, opts); err == nil {
		return nil
	}
	// Overlays are unavailable (the cache may itself be on one), so copy the image.
	return command("cp", "-a", "--reflink=auto", image+"/.", h.root)
}

// start runs systemd-nspawn. It ends with this process, however that ends.
func (h *Host) start() (err error) {
	if h.console, err = os.Create(filepath.Join(h.dir, "console")); err != nil {
		return err
	}
	argv := append(h.enterV1(), "systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--kill-signal=SIGRTMIN+3",
		"--machine="+h.Name, "--hostname="+h.Name, "--uuid="+machineID(), "-D", h.root,
		"--network-namespace-path=/run/netns/"+h.Netns, "--capability=CAP_NET_ADMIN", "--resolv-conf=off", "--console=pipe", "-b")
	if h.disk != "" {
		argv = append(argv, "--bind="+filepath.Join(h.dir, "disk")+":"+h.disk)
	}
	if h.engine { // runc makes a keyring, and limits devices by a BPF program
		argv = append(argv, "--system-call-filter=@keyring bpf")
	}
	for inside, dir := range h.shared {
		argv = append(argv, "--bind="+dir+":"+inside)
	}

	h.nspawn = exec.Command(argv[0], argv[1:]...)
	h.nspawn.Env = append(os.Environ(), "SYSTEMD_NSPAWN_API_VFS_WRITABLE=network", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY="+strconv.FormatBool(len(h.v1) == 0))
	h.nspawn.Stdout, h.nspawn.Stderr = h.console, h.console

	group, err := h.makeGroup()
	if err != nil {
		return err
	}
	defer group.Close()
	// A process group of its own: ^C in a terminal is for the test, which powers off.
	h.nspawn.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true, UseCgroupFD: true, CgroupFD: int(group.Fd())}

	h.ended = make(chan error, 1)
	started := make(chan error)
	go func() {
		// The death signal is tied to the thread that forks: keep it for as long
		// as the host runs.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := h.nspawn.Start()
		started <- err
		if err == nil {
			h.ended <- h.nspawn.Wait()
		}
	}()
	return <-started
}

// machineID returns a unique machine id.
func machineID() string {
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}

// findLeader looks for the process below systemd-nspawn that is number 1 in a
// namespace of its own.
func (h *Host) findLeader() (bool, error) {
	children, err := descendants(h.nspawn.Process.Pid)
	for _, pid := range children {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(status)) {
			if f := strings.Fields(line); len(f) > 2 && f[0] == "NSpid:" && f[len(f)-1] == "1" {
				h.leader = pid
				return true, nil
			}
		}
	}
	return false, err
}

func descendants(pid int) ([]int, error) {
	lists, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	var all []int
	for _, list := range lists {
		b, _ := os.ReadFile(list)
		for _, field := range strings.Fields(string(b)) {
			child, err := strconv.Atoi(field)
			if err != nil {
				continue
			}
			below, _ := descendants(child)
			all = append(append(all, child), below...)
		}
	}
	return all, err
}

// poll repeats try until it is done, fails, the host ends or ctx does.
func (h *Host) poll(ctx context.Context, try func() (bool, error)) error {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		if done, err := try(); done || err != nil {
			return err
		}
		select {
		case err := <-h.ended:
			h.ended <- err
			return errors.Join(errors.New("the host ended"), err)
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// Command prepares a command that runs inside the host, as its root, with a
// plain environment. It is killed when ctx ends.
func (h *Host) Command(ctx context.Context, argv ...string) *exec.Cmd {
	if h.leader <= 1 {
		panic("nspawn: the host has no PID 1; refusing to enter the machine's own") // a poweroff would otherwise hit this machine
	}
	// --wd without a value uses the working directory of the host's PID 1, which is its root. A
	// path would be resolved on this machine, outside the host.
	args := append([]string{"-t", strconv.Itoa(h.leader), "-m", "-p", "-u", "-i", "-n", "-C", "--wd", "--"}, argv...)
	cmd := exec.CommandContext(ctx, "nsenter", args...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "TERM=dumb"}
	return cmd
}

// Run runs a command inside the host and returns its standard output; its error
// output is in the error.
func (h *Host) Run(ctx context.Context, argv ...string) ([]byte, error) {
	out, err := h.Command(ctx, argv...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return out, fmt.Errorf("run %v on %s: %w: %s", argv, h.Name, err, strings.TrimSpace(string(exit.Stderr)))
	}
	return out, err
}

// MustRun is Run that ends the test on an error.
func (h *Host) MustRun(t testing.TB, argv ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), bootTime)
	defer cancel()
	out, err := h.Run(ctx, argv...)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// Path returns where a path of the host is found from outside, also below its
// own mounts (/run, /tmp).
func (h *Host) Path(inside string) string {
	return fmt.Sprintf("/proc/%d/root%s", h.leader, filepath.Clean("/"+inside))
}

// CopyIn copies a file of this machine into the host.
func (h *Host) CopyIn(t testing.TB, from, inside string, mode os.FileMode) {
	t.Helper()
	to := h.Path(inside)
	// A child writes the file. A fork of this process could inherit the descriptor, and make a program busy.
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), command("cp", from, to), os.Chmod(to, mode)); err != nil {
		t.Fatal(err)
	}
}

// Leader is the host's PID 1, as numbered on this machine.
func (h *Host) Leader() int { return h.leader }

// Console returns the host's console output.
func (h *Host) Console() string {
	b, _ := os.ReadFile(filepath.Join(h.dir, "console"))
	return string(b)
}

// PowerOff shuts the host down in order and waits for it.
func (h *Host) PowerOff(ctx context.Context) error {
	// systemd-nspawn passes this on as "power off" once its PID 1 is up.
	if err := h.nspawn.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return h.wait(ctx)
}

// Off reports whether the host has ended. A host that reboots itself stays off until PowerOn.
func (h *Host) Off() bool {
	select {
	case err := <-h.ended:
		h.ended <- err // for the next caller
		return true
	default:
		return false
	}
}

// Crash kills all processes of the host. Unlike CutPower, it loses no write.
func (h *Host) Crash(ctx context.Context) error {
	if h.leader > 1 {
		_ = syscall.Kill(h.leader, syscall.SIGKILL) // kills the whole pid namespace, and systemd-nspawn then exits
	} else {
		_ = h.nspawn.Process.Kill()
	}
	return h.wait(ctx)
}

func (h *Host) wait(ctx context.Context) error {
	select {
	case err := <-h.ended:
		h.ended <- err // for the next caller
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s is still up: %w", h.Name, ctx.Err())
	}
}

// remove ends the host if it still runs, and leaves nothing of it.
func (h *Host) remove(t testing.TB) {
	t.Helper()
	if h.nspawn != nil && h.nspawn.Process != nil {
		ctx, cancel := context.WithTimeout(context.Background(), bootTime/2)
		defer cancel()
		if err := h.PowerOff(ctx); err != nil {
			t.Logf("power off: %v; ending it hard", err)
			hard, cancel := context.WithTimeout(context.Background(), bootTime/2)
			defer cancel()
			if err := h.Crash(hard); err != nil {
				t.Errorf("remove host: %v", err)
			}
		}
	}
	if h.console != nil {
		h.console.Close()
	}

	if h.group != "" {
		if err := removeGroups(append(h.groupsV1(), h.group)); err != nil {
			t.Errorf("remove host: %v", err)
		}
	}

	if h.ownNetns {
		if err := command("ip", "netns", "del", h.Netns); err != nil {
			t.Errorf("remove host: %v", err)
		}
	}
	if h.dir != "" {
		if err := removeDisk(h.dir); err != nil {
			t.Errorf("remove host: %v", err)
		}
	}
}

func command(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, lastLine(out))
	}
	return nil
}
