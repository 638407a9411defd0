package intent

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Limits of the settings of a container.
const (
	maxHostname = 64 // Linux's limit for the length of a hostname
	minTmpfs    = 4 * KiB
)

// Tmpfs is a directory of a copy that lies in memory, and is empty at each start.
type Tmpfs struct {
	Path string `json:"path" hcl:",label"`
	Size Bytes  `json:"size,omitempty"` // default: half of the host's memory
	Mode string `json:"mode,omitempty"` // octal; default "1777"
	Exec bool   `json:"exec,omitempty"` // programs in it may be executed
}

var (
	hostnameForm = lazyregexp.New(`^[A-Za-z0-9]([\w-]{0,61}[A-Za-z0-9])?(\.[A-Za-z0-9]([\w-]{0,61}[A-Za-z0-9])?)*$`)
	modeForm     = lazyregexp.New(`^0?[0-7]{3,4}$`)
	sysctlForm   = lazyregexp.New(`^[a-z]+(\.[\w-]+)+$`)
)

// ipcSysctls are the sysctls of an IPC namespace, besides fs.mqueue.*.
var ipcSysctls = []string{
	"kernel.msgmax", "kernel.msgmnb", "kernel.msgmni", "kernel.sem", "kernel.shm_rmid_forced", "kernel.shmall", "kernel.shmmax", "kernel.shmmni",
}

// normalized returns r with each container setting in its canonical form. Defaults are left out, so that writing one
// out does not change the app's version.
func (r Run) normalized() Run {
	if r.Image == "" && r.Build == nil {
		clearDefault(&r.Network, NetworkHost)
	}
	switch {
	case r.Image == "" || r.Privileged || r.OmitsNetwork():
	case r.HostNetwork():
		clearDefault(&r.Seccomp, SeccompUnconfined)
	default:
		clearDefault(&r.Seccomp, SeccompDefault)
	}

	r.Tmpfs = slices.Clone(r.Tmpfs)
	for i, t := range r.Tmpfs {
		if mode, err := strconv.ParseUint(t.Mode, 8, 12); err == nil && modeForm().MatchString(t.Mode) {
			r.Tmpfs[i].Mode = fmt.Sprintf("%04o", mode)
		}
		clearDefault(&r.Tmpfs[i].Mode, "1777")
	}
	slices.SortStableFunc(r.Tmpfs, func(a, b Tmpfs) int { return cmp.Compare(a.Path, b.Path) })
	return r
}

// checkContainer validates the namespaces, mounts and seccomp filter of an app with an image.
func (a App) checkContainer(f field) {
	r := a.Run
	if r.Image == "" {
		return // without an image, checkImage rejects all container settings
	}

	if r.Network == "bridge" {
		f.at("network").fail("Docker's bridge is network = %q here", NetworkOwn)
	} else if r.Network != "" && r.NetworkApp() == "" {
		f.at("network").checkOneOf(r.Network, NetworkHost, NetworkOwn, NetworkNone)
	}
	if r.Seccomp != "" {
		f.at("seccomp").checkOneOf(r.Seccomp, SeccompDefault, SeccompUnconfined)
	}

	switch longest := strings.ReplaceAll(r.Hostname, copyPlaceholder, strconv.Itoa(MaxCopies-1)); {
	case longest == "":
	case len(longest) > maxHostname:
		f.at("hostname").fail("%d characters, with four digits for ${copy.n}; at most %d are allowed", len(longest), maxHostname)
	case !hostnameForm().MatchString(longest):
		f.at("hostname").fail("%s is not a hostname; use letters, digits, '-', '.' and ${copy.n}, as in \"db-${copy.n}\"", syntax.Quote(r.Hostname))
	}

	f.at("shm_size").checkMemoryFSSize(r.ShmSize)
	a.checkTmpfs(f.at("tmpfs"))
	r.checkSysctls(f.at("sysctls"))
}

// checkMemoryFSSize validates the optional size of an in-memory file system.
func (f field) checkMemoryFSSize(size Bytes) {
	if size != 0 && size < minTmpfs {
		f.fail("%v is less than %v; write a unit, as in 64MiB", size, minTmpfs)
	}
}

func (a App) checkTmpfs(f field) {
	if len(a.Run.Tmpfs) > maxTmpfs {
		f.fail("%d directories; at most %d are allowed", len(a.Run.Tmpfs), maxTmpfs)
		return
	}

	for i, t := range a.Run.Tmpfs {
		at := f.key(t.Path)
		at.checkText(t.Path, syntax.MaxText)
		switch {
		case !path.IsAbs(t.Path) || path.Clean(t.Path) != t.Path || t.Path == "/":
			at.fail("%s is not a directory in the image; write an absolute path without a final slash, as in /run", syntax.Quote(t.Path))
		case t.Path == "/dev/shm":
			at.fail("/dev/shm lies in memory already; set its size with run.shm_size")
		case t.Path == "/dev" || pathtree.Within(t.Path, "/proc") || pathtree.Within(t.Path, "/sys"):
			at.fail("%s belongs to the kernel; name another directory", syntax.Quote(t.Path))
		case i > 0 && t.Path == a.Run.Tmpfs[i-1].Path:
			at.fail("%s is declared twice", syntax.Quote(t.Path))
		}

		for _, name := range sortedKeys(a.Volumes) {
			if v := a.Volumes[name].Path; v != "" && path.Clean(v) == t.Path {
				at.fail("%s is the path of volume %s too; keep one", syntax.Quote(t.Path), syntax.Quote(name))
			}
		}

		at.at("size").checkMemoryFSSize(t.Size)
		if t.Mode != "" && !modeForm().MatchString(t.Mode) {
			at.at("mode").fail("%s is not a mode; write three or four octal digits, as in \"0755\"", syntax.Quote(t.Mode))
		}
	}
}

// checkSysctls allows only sysctls whose effect stays within the copy's namespaces, as Docker does.
func (r Run) checkSysctls(f field) {
	if len(r.Sysctls) > maxSysctls {
		f.fail("%d sysctls; at most %d are allowed", len(r.Sysctls), maxSysctls)
		return
	}

	for _, name := range sortedKeys(r.Sysctls) {
		at, network := f.key(name), strings.HasPrefix(name, "net.")
		at.checkText(r.Sysctls[name], syntax.MaxText)
		switch {
		case len(name) > maxEnvName || !sysctlForm().MatchString(name):
			at.fail("%s is not the name of a sysctl, such as net.core.somaxconn", syntax.Quote(name))
		case network && r.HostNetwork():
			at.fail("%s would change the host's network; add network = %q, or set it on the hosts", name, NetworkOwn)
		case !network && !strings.HasPrefix(name, "fs.mqueue.") && !slices.Contains(ipcSysctls, name):
			at.fail("%s applies to the whole host, so set it on the hosts; a copy has its own net.*, fs.mqueue.*, %s", name, strings.Join(ipcSysctls, ", "))
		case strings.TrimSpace(r.Sysctls[name]) == "":
			at.fail("a value is required")
		}
	}
}
