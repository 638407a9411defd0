//go:build linux

package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/container/seccomp"
)

// defaultCaps is Docker's default set of capabilities, as a bit mask.
const defaultCaps = 1<<unix.CAP_CHOWN | 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_FOWNER | 1<<unix.CAP_FSETID | 1<<unix.CAP_KILL |
	1<<unix.CAP_SETGID | 1<<unix.CAP_SETUID | 1<<unix.CAP_SETPCAP | 1<<unix.CAP_NET_BIND_SERVICE | 1<<unix.CAP_NET_RAW |
	1<<unix.CAP_SYS_CHROOT | 1<<unix.CAP_MKNOD | 1<<unix.CAP_AUDIT_WRITE | 1<<unix.CAP_SETFCAP

// Rights describes the capabilities and privileges of a container's processes.
type Rights struct {
	Declared   uint64 `json:"declared,omitempty"` // capabilities that the app adds; granted even if the copy does not run as root
	Dropped    uint64 `json:"dropped,omitempty"`  // capabilities removed from the default set, before Declared is added
	Privileged bool   `json:"privileged,omitempty"`
	NoNewPrivs bool   `json:"no_new_privs,omitempty"`
}

func rightsOf(spec workload.Spec, user image.User) (r Rights, err error) {
	c := spec.Container
	if c.NoRoot && (user.UID == 0 || c.Privileged || len(c.Capabilities)+len(c.Devices) > 0 || syntax.RaisesPriority(c.Ulimits)) {
		return r, errors.New("the copy would have rights of root, and this mesh has image_root=off; " +
			"set run.user, and remove privileged, capabilities, devices, and the ulimits rtprio and nice")
	}
	r = Rights{Privileged: c.Privileged, NoNewPrivs: c.NoRoot || c.NoNewPrivileges}
	if r.Declared, err = capabilitySet(c.Capabilities); err != nil {
		return r, err
	}
	if slices.ContainsFunc(c.DropCapabilities, func(name string) bool { return strings.EqualFold(name, intent.AllCapabilities) }) {
		r.Dropped = defaultCaps
		return r, nil
	}
	r.Dropped, err = capabilitySet(c.DropCapabilities)
	return r, err
}

func capabilitySet(names []string) (set uint64, err error) {
	for _, name := range names {
		n, ok := syntax.CapabilityNumber(name)
		if !ok {
			return 0, fmt.Errorf("%q is not a capability that this release knows; upgrade ganglion", name)
		}
		set |= 1 << n
	}
	return set, nil
}

// ownCaps returns the capabilities that this process has and can pass on.
var ownCaps = sync.OnceValue(func() (caps uint64) {
	var data [2]unix.CapUserData
	if unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &data[0]) != nil {
		return 0
	}
	return uint64(data[0].Permitted) | uint64(data[1].Permitted)<<32
})

// Available returns why this process cannot run images, or nil if it can.
func Available() error {
	switch {
	case !spawn.Supported:
		return errors.New("images run only on amd64 and arm64")
	case os.Geteuid() != 0 || ownCaps()&(1<<unix.CAP_SYS_ADMIN) == 0:
		return errors.New("images need an agent that runs as root and may mount (CAP_SYS_ADMIN)")
	}
	return nil
}

// dropPrivilegesScript returns the system calls that give a child of this process the copy's user, capabilities and seccomp filter.
//
// The child deliberately keeps all its permitted capabilities until the exec, which recomputes them. The reason is that the
// child shares its parent's memory until then. The kernel does not let a process inspect one with more capabilities, so the
// container's other processes cannot read that memory.
func (p *Plan) dropPrivilegesScript() (*spawn.Script, error) {
	parentCaps, bounding, ambient := ownCaps(), defaultCaps&^p.Rights.Dropped|p.Rights.Declared, p.Rights.Declared
	if p.Rights.Privileged {
		bounding = parentCaps
	}
	if p.Settings.LowPorts {
		ambient |= 1 << unix.CAP_NET_BIND_SERVICE & parentCaps & bounding
	}
	effective := ambient
	if p.User.UID == 0 {
		effective, ambient = bounding&parentCaps, 0
	}

	s := &spawn.Script{}
	for n := range unix.CAP_LAST_CAP + 8 { // newer kernels may have capabilities beyond CAP_LAST_CAP
		if p.Rights.Declared&^parentCaps&(1<<n) != 0 {
			return nil, fmt.Errorf("give the capability %s: the agent does not have it; use the systemd driver, or remove it from run.capabilities",
				syntax.CapabilityName(n))
		}
		if bounding&(1<<n) == 0 {
			s.Add("drop a capability", unix.SYS_PRCTL, unix.PR_CAPBSET_DROP, n).Tolerate(unix.EINVAL)
		}
	}

	if p.Seccomp { // load it now, with CAP_SYS_ADMIN; using no_new_privs would break setuid programs
		filter, err := seccompFilterFor(bounding)
		if err != nil {
			return nil, err
		}
		s.Add("load the seccomp filter", unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW, filter)
	}

	s.Add("keep the capabilities", unix.SYS_PRCTL, unix.PR_SET_KEEPCAPS, 1)
	s.Add("set the groups", unix.SYS_SETGROUPS, len(p.User.Groups), p.User.Groups)
	s.Add(fmt.Sprintf("become group %d", p.User.GID), unix.SYS_SETGID, p.User.GID)
	s.Add(fmt.Sprintf("become user %d", p.User.UID), unix.SYS_SETUID, p.User.UID)

	var data [2]unix.CapUserData
	for i := range data {
		data[i] = unix.CapUserData{Effective: uint32(effective >> (32 * i)), Permitted: uint32(parentCaps >> (32 * i)), Inheritable: uint32(ambient >> (32 * i))}
	}
	s.Add("set the capabilities", unix.SYS_CAPSET, &unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &data)
	for n := range 64 {
		if ambient&(1<<n) != 0 {
			s.Add("give the capability "+syntax.CapabilityName(n), unix.SYS_PRCTL, unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_RAISE, n)
		}
	}

	if p.Rights.NoNewPrivs {
		s.Add("forbid new privileges", unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1)
	}
	return s, nil
}

// seccompFilters caches the compiled filter (*unix.SockFprog) for each capability bounding set, because every run of an exec
// health check needs one.
var seccompFilters sync.Map

func seccompFilterFor(bounding uint64) (*unix.SockFprog, error) {
	if filter, ok := seccompFilters.Load(bounding); ok {
		return filter.(*unix.SockFprog), nil
	}
	var caps []string
	for n := range 64 {
		if bounding&(1<<n) != 0 {
			caps = append(caps, "CAP_"+syntax.CapabilityName(n))
		}
	}
	code, err := seccomp.Filter(runtime.GOARCH, caps)
	if err != nil {
		return nil, err
	}
	filter := &unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	seccompFilters.Store(bounding, filter)
	return filter, nil
}

// deviceGroups returns the groups, other than root's, that own the device at path, or the devices in the directory at path.
func deviceGroups(path string) (groups []uint32, err error) {
	if path, err = filepath.EvalSymlinks(path); err != nil {
		return nil, err
	}
	found := false
	err = filepath.WalkDir(path, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.Type()&fs.ModeDevice == 0 {
			return err
		}
		found = true
		info, err := e.Info()
		if err == nil && info.Sys().(*syscall.Stat_t).Gid != 0 {
			groups = append(groups, info.Sys().(*syscall.Stat_t).Gid)
		}
		return err
	})
	if err == nil && !found {
		err = fmt.Errorf("%s is not a device, nor a directory with devices; correct run.devices", path)
	}
	return groups, err
}
