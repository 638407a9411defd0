package syntax

import (
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// The limits of an image.
const (
	MaxLayers    = 256 // layers of an image for one platform
	MaxPlatforms = 8
)

// Capabilities lists the Linux capabilities in the order of their numbers.
var Capabilities = strings.Fields(`CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE
	NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT SYS_PTRACE SYS_PACCT
	SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE
	MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE`)

// CapabilityNumber returns the number of a Linux capability. The name may have any case, and the
// prefix CAP_.
func CapabilityNumber(name string) (n int, ok bool) {
	n = slices.Index(Capabilities, strings.TrimPrefix(strings.ToUpper(name), "CAP_"))
	return n, n >= 0
}

// CapabilityName returns the name of a Linux capability, without the prefix CAP_.
func CapabilityName(n int) string {
	if n < 0 || n >= len(Capabilities) {
		return ""
	}
	return Capabilities[n]
}

// imageNameForm is [HOST[:PORT]/]REPOSITORY[:TAG][@DIGEST].
var imageNameForm = lazyregexp.New(`^([A-Za-z0-9.\[\]:-]+/)?[a-z0-9]+([._/-]+[a-z0-9]+)*(:\w[\w.-]{0,127})?(@sha256:[0-9a-f]{64})?$`)

// IsImageName reports whether s has the form of an image's name, such as postgres:17.
func IsImageName(s string) bool {
	return len(s) <= MaxText && imageNameForm().MatchString(s) && !strings.HasPrefix(s, "sha256:") && !IsImagePath(s)
}

// IsImagePath reports whether Run.Image names a local file or directory.
func IsImagePath(s string) bool {
	return slices.ContainsFunc([]string{"/", "./", "../"}, func(p string) bool { return strings.HasPrefix(s, p) }) ||
		!strings.Contains(s, ":") && slices.ContainsFunc([]string{".tar", ".tar.gz", ".tgz", ".tar.zst"}, func(p string) bool { return strings.HasSuffix(s, p) })
}

// IsRemoteContext reports whether the context of a build is a URL or a git repository, and not a local directory.
func IsRemoteContext(s string) bool {
	return slices.ContainsFunc([]string{"https://", "http://", "git://", "ssh://", "git@"}, func(p string) bool { return strings.HasPrefix(s, p) })
}

// IsRootUser reports whether user, a container's USER or USER:GROUP as in Run.User, is root. An empty user is root.
func IsRootUser(user string) bool {
	name, _, _ := strings.Cut(user, ":")
	return name == "root" || strings.Trim(name, "0") == ""
}

// ValidLayers reports whether layers has the form of Run.Layers, within its limits.
func ValidLayers(layers map[string][]string) bool {
	for arch, list := range layers {
		if !nameForm().MatchString(arch) || len(list) > MaxLayers || slices.ContainsFunc(list, func(d string) bool { return !DigestForm().MatchString(d) }) {
			return false
		}
	}
	return len(layers) <= MaxPlatforms
}

// SplitDevice returns the paths of an entry of Run.Devices on the host and in the copy.
func SplitDevice(device string) (host, inside string) {
	if i := strings.Index(device, ":/"); i >= 0 { // a plain ":" is no separator, because names in /dev/disk/by-path have colons
		return device[:i], device[i+1:]
	}
	return device, device
}
