//go:build linux

package container

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Isolation has the parts of a Plan that separate a copy from its host. Each copy has mount and IPC
// namespaces of its own.
type Isolation struct {
	OwnPID    bool              `json:"own_pid,omitempty"`
	Init      bool              `json:"init,omitempty"` // a minimal init runs as PID 1, and the program as PID 2; requires OwnPID
	OwnUTS    bool              `json:"own_uts,omitempty"`
	OwnCgroup bool              `json:"own_cgroup,omitempty"`
	Sysctls   map[string]string `json:"sysctls,omitempty"` // sysctls to set in the copy's namespaces, including kernel.hostname
	Seccomp   bool              `json:"seccomp,omitempty"`
	ShmSize   int64             `json:"shm_size,omitempty"` // size of /dev/shm in bytes; 0 means the kernel's default
	ReadOnly  bool              `json:"read_only,omitempty"`
}

const defaultShmSize = 64 << 20

// isolationOf decides which namespaces and restrictions a copy gets. A copy with its own network gets the defaults of Docker.
//
// A copy on the host's network gets less isolation, with two additions. First, a non-root copy gets an init process. It
// needs a PID namespace to hide other containers with the same uid, and as PID 1 its program would ignore unhandled signals.
// Second, a copy with a CPU or memory limit gets a cgroup namespace. Copies that are privileged or share the host's PIDs get
// no cgroup namespace, since they may be meant to monitor the host.
func isolationOf(spec workload.Spec, user image.User, program string) (Isolation, error) {
	c := spec.Container
	docker := c.OwnNetwork()
	i := Isolation{
		OwnPID: c.PID != intent.PIDHost, ShmSize: c.ShmSize, ReadOnly: c.ReadOnly, Sysctls: map[string]string{},
		OwnUTS:    docker || c.Hostname != "" || c.Sysctls["kernel.domainname"] != "",
		OwnCgroup: docker || (spec.Memory > 0 || spec.CPU > 0) && c.PID != intent.PIDHost && !c.Privileged,
		Seccomp:   !c.Privileged && (c.Seccomp == intent.SeccompDefault || c.Seccomp == "" && docker),
	}
	i.Init = i.OwnPID && (c.Init || (!docker && user.UID != 0 || spec.ID.IsOneOff()) && c.PID == "" && !image.IsInit(program) && spawn.CanRunContainerInit())
	if docker {
		i.ShmSize = cmp.Or(i.ShmSize, defaultShmSize)
	}

	for name, value := range c.Sysctls {
		has := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
		if namespaced := has("kernel.shm") || has("kernel.msg") || has("kernel.sem") || has("fs.mqueue.") ||
			name == "kernel.domainname" && i.OwnUTS || has("net.") && docker; !namespaced || strings.Contains(name, "/") {
			return i, fmt.Errorf("the sysctl %q would change the host; remove it from run.sysctls", name)
		}
		i.Sysctls[name] = value
	}

	if c.Hostname != "" { // use the sysctl: the agent's unit forbids sethostname(2), to protect the host's name
		i.Sysctls["kernel.hostname"] = c.Hostname
	}
	return i, nil
}

// namespaces returns the clone flags of the copy's namespaces. The first process of each start creates them, and later
// processes join them.
func (i Isolation) namespaces() (flags int) {
	if flags = unix.CLONE_NEWNS | unix.CLONE_NEWIPC; i.OwnUTS {
		flags |= unix.CLONE_NEWUTS
	}
	if i.OwnCgroup {
		flags |= unix.CLONE_NEWCGROUP
	}
	return flags
}

// namespaceScript returns the system calls that run each time a container starts. They create its namespaces, mount /proc
// and the like, and set its sysctls. Writing a sysctl reuses file descriptor 0, so stdin must be set up afterwards.
func (p *Plan) namespaceScript() *spawn.Script {
	s := &spawn.Script{}
	s.Add("make the namespaces", unix.SYS_UNSHARE, p.namespaces())
	s.Add("mount /dev/mqueue", unix.SYS_MOUNT, "mqueue", "/dev/mqueue", "mqueue", inertMountFlags, 0).Tolerate(unix.ENOENT, unix.ENODEV)
	if p.OwnCgroup && hasOnlyCgroupV2() {
		s.Add("mount "+cgroupDir, unix.SYS_MOUNT, "cgroup", cgroupDir, "cgroup2", p.sysfsMountFlags(), 0)
	}
	s.Add("mount /proc", unix.SYS_MOUNT, "proc", "/proc", "proc", inertMountFlags, 0)

	for _, name := range slices.Sorted(maps.Keys(p.Sysctls)) {
		value := p.Sysctls[name]
		step := fmt.Sprintf("set the sysctl %s to %q", name, value)
		s.Add(step, unix.SYS_CLOSE, 0) // free descriptor 0, so that the file opened next gets a known number
		s.Add(step, unix.SYS_OPENAT, unix.AT_FDCWD, "/proc/sys/"+strings.ReplaceAll(name, ".", "/"), unix.O_WRONLY)
		s.Add(step, unix.SYS_WRITE, 0, value, len(value))
	}
	if !p.Rights.Privileged {
		p.protectProc(s)
	}
	return s
}

// sysfsMountFlags returns the flags for /sys and the control groups.
func (p *Plan) sysfsMountFlags() uintptr {
	if p.Rights.Privileged {
		return inertMountFlags
	}
	return inertMountFlags | unix.MS_RDONLY
}

// protectProc adds the system calls that make parts of /proc read-only, and hide others. A copy with its own network
// gets the same protection as under Docker.
func (p *Plan) protectProc(s *spawn.Script) {
	readOnly, hidden := []string{"bus", "fs", "irq", "sys", "sysrq-trigger"}, []string{"kcore", "keys", "timer_list"}
	if hardware := []string{"acpi", "asound", "scsi"}; p.OwnNet {
		hidden = slices.Concat(hidden, hardware, []string{"interrupts", "latency_stats", "timer_stats", "sched_debug"})
	} else {
		readOnly = append(readOnly, hardware...)
	}
	for _, name := range slices.Concat(readOnly, hidden) {
		path := "/proc/" + name
		switch info, err := os.Lstat(path); {
		case errors.Is(err, fs.ErrNotExist):
		case !slices.Contains(hidden, name):
			s.Add("protect "+path, unix.SYS_MOUNT, path, path, 0, unix.MS_BIND, 0).Tolerate(unix.ENOENT)
			s.Add("protect "+path, unix.SYS_MOUNT, 0, path, 0, unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|inertMountFlags, 0).Tolerate(unix.ENOENT)
		case err == nil && info.IsDir():
			s.Add("hide "+path, unix.SYS_MOUNT, "tmpfs", path, "tmpfs", unix.MS_RDONLY|inertMountFlags, "mode=555").Tolerate(unix.ENOENT)
		default:
			s.Add("hide "+path, unix.SYS_MOUNT, "/dev/null", path, 0, unix.MS_BIND, 0).Tolerate(unix.ENOENT)
		}
	}
}

// tmpfsBind returns the Bind of a tmpfs.
func tmpfsBind(t intent.Tmpfs) Bind {
	b := Bind{"mode=" + cmp.Or(t.Mode, "1777"), t.Path, bindTmpfs}
	if t.Size > 0 {
		b.Source += ",size=" + strconv.FormatInt(int64(t.Size), 10)
	}
	if t.Exec {
		b.Kind = bindExecTmpfs
	}
	return b
}
