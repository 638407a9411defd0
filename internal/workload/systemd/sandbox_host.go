//go:build linux

package systemd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unsafe"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// sandboxHost is what a sandbox depends on.
type sandboxHost struct {
	hardening.Support
	tasksMax uint64 // DefaultTasksMax=
}

// SandboxSupport returns which settings of a sandbox this host can enforce. It returns nil before Adopt.
func (d *Driver) SandboxSupport() *hardening.Support { return d.sandboxSupport.Load() }

// readSandboxHost asks PID 1 and the kernel, and updates the result of SandboxSupport.
func (d *Driver) readSandboxHost(ctx context.Context) (host sandboxHost, err error) {
	manager := map[string]dbus.Variant{}
	for _, name := range []string{"Version", "Features", "DefaultTasksMax"} {
		var v dbus.Variant
		if err := d.bus.send(ctx, pid1.Manager, pid1.Properties+"Get", []any{strings.TrimSuffix(pid1.OfManager, "."), name}, &v); err != nil {
			return host, fmt.Errorf("read PID 1's %s: %w", name, err)
		}
		manager[name] = v
	}

	version := stringProp(manager, "Version") // as in "252.38-1~deb12u1" or "v243.8-1.fc31"
	if _, err := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d", &host.Systemd); err != nil {
		return host, fmt.Errorf("read PID 1's version %q: %w", version, err)
	}
	_, noSeccomp := unix.PrctlRetInt(unix.PR_GET_SECCOMP, 0, 0, 0, 0)
	host.Seccomp = noSeccomp == nil && slices.Contains(strings.Fields(stringProp(manager, "Features")), "+SECCOMP")
	host.IPFilter = canFilterPackets()
	host.tasksMax, _ = manager["DefaultTasksMax"].Value().(uint64)
	d.sandboxSupport.Store(new(host.Support))
	return host, nil
}

// canFilterPackets reports whether control groups can have BPF programs for packets. Otherwise, as in most containers, PID 1
// only logs a warning about IPAddressDeny=, and starts the unit.
func canFilterPackets() bool {
	root, err := os.Open(cgroupDir("/"))
	if err != nil {
		return false
	}
	defer root.Close()

	query := [16]uint32{uint32(root.Fd()), unix.BPF_CGROUP_INET_INGRESS} // union bpf_attr, of which the kernel fills in a part
	_, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_QUERY, uintptr(unsafe.Pointer(&query)), unsafe.Sizeof(query))
	return errno == 0
}

// readNoExecMounts returns the host's mounts with the option noexec, if the copy's sandbox could lift that.
func readNoExecMounts(spec workload.Spec) (points []string, _ error) {
	if len(spec.Sandbox.NoExecPaths) == 0 {
		return nil, nil
	}
	mountinfo, err := os.ReadFile("/proc/1/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("read the host's mounts: %w", err)
	}
	for _, m := range procfs.ParseMounts(string(mountinfo)) {
		if m.NoExec {
			points = append(points, m.Point)
		}
	}
	return points, nil
}

// isOnNoExecMount reports whether a path of a copy lies on a mount with the option noexec, or would if it existed.
func isOnNoExecMount(path string, spec workload.Spec) bool {
	if slices.ContainsFunc(spec.Volumes, func(v workload.Volume) bool { return pathtree.Within(path, v.Path) }) {
		path = varLib
	}
	for path = spec.ToHostPath(path); ; path = filepath.Dir(path) {
		var fs unix.Statfs_t
		if err := unix.Statfs("/proc/1/root"+path, &fs); err == nil || path == filepath.Dir(path) {
			return fs.Flags&unix.ST_NOEXEC != 0
		}
	}
}
