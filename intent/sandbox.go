package intent

import (
	"net/netip"
	"path"
	"reflect"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Sandbox takes rights away from the copies of an app without an image, and from the commands that run in their name. Each
// field is the setting of systemd with the same name. The app runs only on hosts whose systemd can enforce all of them.
type Sandbox struct {
	ProtectSystem         string `json:"protect_system,omitempty"`          // makes read-only: /usr and /boot (true), also /etc ("full"), or all files ("strict")
	ProtectHome           string `json:"protect_home,omitempty"`            // the home directories are closed (true), "read-only", or empty ("tmpfs")
	ProtectProc           string `json:"protect_proc,omitempty"`            // hides the processes of others: "noaccess", "invisible" or "ptraceable"
	ProcSubset            string `json:"proc_subset,omitempty"`             // with "pid", /proc has only processes
	ProtectClock          bool   `json:"protect_clock,omitempty"`           // the copy cannot set the clocks
	ProtectControlGroups  bool   `json:"protect_control_groups,omitempty"`  // the control groups are read-only
	ProtectHostname       bool   `json:"protect_hostname,omitempty"`        // the copy cannot change the host's name
	ProtectKernelLogs     bool   `json:"protect_kernel_logs,omitempty"`     // the kernel's log is closed
	ProtectKernelModules  bool   `json:"protect_kernel_modules,omitempty"`  // the copy cannot load modules
	ProtectKernelTunables bool   `json:"protect_kernel_tunables,omitempty"` // /proc/sys and /sys are read-only

	PrivateDevices bool `json:"private_devices,omitempty"` // /dev has no physical devices
	PrivateIPC     bool `json:"private_ipc,omitempty"`     // the copy has its own IPC objects
	PrivateMounts  bool `json:"private_mounts,omitempty"`  // the copy's mounts do not reach the host
	PrivateNetwork bool `json:"private_network,omitempty"` // the copy has only a loopback interface of its own, and so no ports
	PrivateTmp     bool `json:"private_tmp,omitempty"`     // the copy has its own /tmp and /var/tmp
	PrivateUsers   bool `json:"private_users,omitempty"`   // the copy has a user namespace, and no capability on the host

	ReadOnlyPaths     []string `json:"read_only_paths,omitempty"`    // paths that the copy cannot write to; a "-" before a path means that it may be missing
	ReadWritePaths    []string `json:"read_write_paths,omitempty"`   // exceptions to the read-only settings of this block; they need run.user
	InaccessiblePaths []string `json:"inaccessible_paths,omitempty"` // paths that the copy cannot open
	NoExecPaths       []string `json:"no_exec_paths,omitempty"`      // paths whose files the copy cannot execute
	ExecPaths         []string `json:"exec_paths,omitempty"`         // exceptions to NoExecPaths

	CapabilityBoundingSet  []string `json:"capability_bounding_set,omitempty"`   // the capabilities that the copy may keep, or "none"
	NoNewPrivileges        bool     `json:"no_new_privileges,omitempty"`         // setuid programs gain no rights, also if the user is root
	LockPersonality        bool     `json:"lock_personality,omitempty"`          // the copy cannot change its execution domain
	MemoryDenyWriteExecute bool     `json:"memory_deny_write_execute,omitempty"` // no memory is both writable and executable
	RemoveIPC              bool     `json:"remove_ipc,omitempty"`                // the IPC objects of the user are removed when its last unit ends

	RestrictRealtime        bool     `json:"restrict_realtime,omitempty"`         // the copy gets no real-time scheduling
	RestrictSUIDSGID        bool     `json:"restrict_suid_sgid,omitempty"`        // the copy cannot make setuid or setgid files
	RestrictNamespaces      string   `json:"restrict_namespaces,omitempty"`       // the copy may make no namespace (true), or only some, as in "net ipc" or "~user"
	RestrictAddressFamilies []string `json:"restrict_address_families,omitempty"` // the families of the sockets that the copy may open, or "none"
	SystemCallFilter        []string `json:"system_call_filter,omitempty"`        // the allowed system calls, as in ["@system-service", "~@privileged @resources"]
	SystemCallErrorNumber   string   `json:"system_call_error_number,omitempty"`  // the error of a denied call, such as "EPERM"; by default the process is killed
	SystemCallArchitectures []string `json:"system_call_architectures,omitempty"` // the allowed interfaces of system calls, such as "native"

	DevicePolicy   string   `json:"device_policy,omitempty"`    // the copy opens only the devices in DeviceAllow ("strict"), or also pseudo devices ("closed")
	DeviceAllow    []string `json:"device_allow,omitempty"`     // the allowed devices, as in "/dev/null rw"
	IPAddressDeny  []string `json:"ip_address_deny,omitempty"`  // networks with which the copy exchanges no packets, or "any"
	IPAddressAllow []string `json:"ip_address_allow,omitempty"` // exceptions to IPAddressDeny, such as "localhost"

	TasksMax int `json:"tasks_max,omitempty" hcl:",nonzero"` // limit of processes and threads; the host's DefaultTasksMax holds if it is lower

	LimitMEMLOCK string `json:"limit_memlock,omitempty"` // with "0", the copy cannot lock memory
}

// maxSandboxValues limits each list of a Sandbox.
const maxSandboxValues = 256

// Equal reports whether two blocks have the same settings. Nil has none.
func (s *Sandbox) Equal(o *Sandbox) bool {
	return s == o || reflect.DeepEqual(hardening.Read(s), hardening.Read(o))
}

func (a App) checkSandbox(f field) {
	s := a.Sandbox
	if s == nil {
		return
	}
	if a.Run.Image != "" {
		f.fail("an app with an image cannot have it; use run.read_only, run.drop_capabilities, run.no_new_privileges and run.seccomp")
		return
	}

	for _, setting := range hardening.Read(s) {
		at := f.at(setting.Field)
		switch {
		case len(setting.Values) > maxSandboxValues:
			at.fail("%d values; at most %d are allowed", len(setting.Values), maxSandboxValues)
			return
		case setting.IsList():
			for i, value := range setting.Values {
				at.item(i).failIf(setting.Check(value))
			}
		default:
			at.failIf(setting.Check(setting.Values[0]))
		}
	}
	a.checkSandboxExceptions(f)
	a.checkSandboxHidesNothingNeeded(f)
	a.checkSandboxAgainstPorts(f)
}

// checkSandboxExceptions refuses the exceptions that would reach beyond the block's own settings.
func (a App) checkSandboxExceptions(f field) {
	s := a.Sandbox
	if len(s.ExecPaths) > 0 && len(s.NoExecPaths) == 0 {
		f.at("exec_paths").fail("it lists exceptions, but there is no no_exec_paths; add that, or leave it out")
	}
	if len(s.IPAddressAllow) > 0 && len(s.IPAddressDeny) == 0 {
		f.at("ip_address_allow").fail(`it lists exceptions, but nothing is denied; add ip_address_deny = ["any"], or leave it out`)
	}
	if len(s.ReadWritePaths) > 0 && a.Run.User == "" {
		f.at("read_write_paths").fail("a private user writes only to its volumes and mounts; declare one for each path")
	}

	for i, value := range s.ReadWritePaths {
		if dir := a.readOnlyMountWith(hardening.Path(value)); dir != "" {
			f.at("read_write_paths").item(i).fail("%s is mounted with read_only; remove one of the two", syntax.Quote(dir))
		}
	}
	a.checkPathsStayReadOnly(f.at("no_exec_paths"), s.NoExecPaths, "/", nil)
	a.checkPathsStayReadOnly(f.at("exec_paths"), s.ExecPaths, "/usr/lib", programDirs)
}

// programDirs hold the programs and libraries of a host.
var programDirs = []string{"/usr", "/opt", "/bin", "/sbin", "/lib", "/lib64"}

// checkPathsStayReadOnly validates exec_paths or no_exec_paths, whose paths systemd makes writable. The driver prevents that
// only for allowedPath and below allowedDirs.
func (a App) checkPathsStayReadOnly(f field, values []string, allowedPath string, allowedDirs []string) {
	own := append(a.mountPoints(false), "/tmp", "/var/tmp", "/dev", "/dev/shm")
	if a.Run.RuntimeDir != "" {
		own = append(own, "/run/"+a.Run.RuntimeDir)
	}
	for i, value := range values {
		p := hardening.Path(value)
		isAllowed := p == allowedPath || slices.ContainsFunc(allowedDirs, func(dir string) bool { return pathtree.Within(p, dir) })
		switch dir := a.readOnlyMountWith(p); {
		case slices.Contains(own, p):
		case dir != "":
			f.item(i).fail("systemd would make this part of a read-only mount writable; name %s as a whole", syntax.Quote(dir))
		case a.Run.User == "" && !isAllowed:
			f.item(i).fail("systemd would let the private user write to %s; name %s, /tmp or a whole volume or mount, or set run.user", syntax.Quote(p), allowedPath)
		}
	}
}

// readOnlyMountWith returns the path of a read-only volume or mount in which p lies, or "".
func (a App) readOnlyMountWith(p string) string {
	for _, dir := range a.mountPoints(true) {
		if pathtree.Within(p, dir) {
			return dir
		}
	}
	return ""
}

// agentDirs hold the directories, packages, files and secrets of copies on a host with the default data_dir.
var agentDirs = []string{"/var/lib/ganglion", "/var/lib/private", "/run/ganglion"}

// checkSandboxHidesNothingNeeded refuses to close a directory with the copy's own paths. systemd would drop their mounts silently.
func (a App) checkSandboxHidesNothingNeeded(f field) {
	needed := slices.Concat(a.mountPoints(false), agentDirs)
	if a.Run.RuntimeDir != "" {
		needed = append(needed, "/run/"+a.Run.RuntimeDir)
	}
	for _, p := range needed {
		for i, value := range a.Sandbox.InaccessiblePaths {
			if pathtree.Within(p, hardening.Path(value)) {
				f.at("inaccessible_paths").item(i).fail("it hides %s, which the copy needs; name the other paths in it", syntax.Quote(p))
			}
		}
		inHome := pathtree.Within(p, "/home") || pathtree.Within(p, "/root") || pathtree.Within(p, "/run/user")
		if inHome && a.Sandbox.ProtectHome == hardening.True {
			f.at("protect_home").fail(`it hides %s, which the copy needs; write "tmpfs"`, syntax.Quote(p))
		}
	}
}

// mountPoints returns the paths of the app's volumes, mounts and files, or only those of the read-only volumes and mounts.
func (a App) mountPoints(onlyReadOnly bool) (paths []string) {
	for _, name := range sortedKeys(a.Volumes) {
		if v := a.Volumes[name]; v.Path != "" && (v.ReadOnly || !onlyReadOnly) {
			paths = append(paths, v.Path)
		}
	}
	for _, p := range sortedKeys(a.Mounts) {
		if a.Mounts[p].ReadOnly || !onlyReadOnly {
			paths = append(paths, p)
		}
	}
	for _, p := range sortedKeys(a.Files) {
		if path.IsAbs(p) && !onlyReadOnly {
			paths = append(paths, p)
		}
	}
	return paths
}

// checkSandboxAgainstPorts refuses the settings with which the app's ports or checks could never work.
func (a App) checkSandboxAgainstPorts(f field) {
	s := a.Sandbox
	if s.PrivateNetwork && len(a.Ports) > 0 {
		f.at("private_network").fail("nothing can reach the ports of such a copy; remove the ports, or use ip_address_deny")
	}

	const firstUnprivilegedPort = 1024
	bindCapability, _ := syntax.CapabilityNumber("NET_BIND_SERVICE")
	for _, name := range sortedKeys(a.Ports) {
		switch port := a.Ports[name].Static; {
		case port == 0 || port >= firstUnprivilegedPort:
		case s.PrivateUsers:
			f.at("private_users").fail("such a copy cannot bind port %d; use a port from %d on, or leave it out", port, firstUnprivilegedPort)
		case hardening.AllowedCapabilities(s.CapabilityBoundingSet)&(1<<bindCapability) == 0:
			f.at("capability_bounding_set").fail("port %d needs CAP_NET_BIND_SERVICE; add it", port)
		}
	}

	connects := slices.ContainsFunc(a.Checks, func(c Check) bool { return c.Type == CheckHTTP || c.Type == CheckTCP })
	if connects && !hardening.Admits(s.IPAddressAllow, s.IPAddressDeny, netip.AddrFrom4([4]byte{127, 0, 0, 1})) {
		f.at("ip_address_deny").fail(`the checks connect from 127.0.0.1; add "localhost" to ip_address_allow`)
	}
}
