package intent

import (
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/fields"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// The values of Run.PID.
const (
	PIDOwn  = "own"  // the copy is process 1 of a PID namespace, and sees no other processes
	PIDHost = "host" // the copy shares the host's PID namespace
)

// Limits of an app that runs an image.
const (
	MaxLayers    = 256 // layers of an image for one platform
	MaxPlatforms = 8
	MaxDevices   = 32
)

// capabilities lists the Linux capabilities in the order of their numbers.
var capabilities = strings.Fields(`CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE
	NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT SYS_PTRACE SYS_PACCT
	SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE
	MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE`)

// CapabilityNumber returns the number of a Linux capability. The name may have any case, and the
// prefix CAP_.
func CapabilityNumber(name string) (n int, ok bool) {
	n = slices.Index(capabilities, strings.TrimPrefix(strings.ToUpper(name), "CAP_"))
	return n, n >= 0
}

// CapabilityName returns the name of a Linux capability, without the prefix CAP_.
func CapabilityName(n int) string {
	if n < 0 || n >= len(capabilities) {
		return ""
	}
	return capabilities[n]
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

// UnresolvedImage reports whether "ganglion apply" still has to build the image, or to look up its digest and layers. The
// mesh never receives such an app.
func (r Run) UnresolvedImage() bool {
	return r.Build != nil || r.Image != "" && (r.Digest == "" || len(r.Layers) == 0)
}

// IsRootUser reports whether user, a container's USER or USER:GROUP as in Run.User, is root. An empty user is root.
func IsRootUser(user string) bool {
	name, _, _ := strings.Cut(user, ":")
	return name == "root" || strings.Trim(name, "0") == ""
}

// RootField returns the name of the field that gives a container some or all privileges of root, or "". The user of an
// image is known only after the image is resolved.
func (r Run) RootField() string {
	switch {
	case r.Image == "":
	case r.Privileged:
		return "run.privileged"
	case len(r.Capabilities) > 0:
		return "run.capabilities"
	case len(r.Devices) > 0:
		return "run.devices"
	case RaisesPriority(r.Ulimits):
		return "run.ulimits"
	case IsRootUser(r.User):
		return "run.user"
	}
	return ""
}

// checkImage validates the fields that only an app with an image has.
func (r Run) checkImage(f field, ports map[string]Port) {
	if r.Image == "" {
		v, set := reflect.ValueOf(&r).Elem(), []string{}
		for _, field := range fields.Of(v.Type()) {
			if field.Image && field.IsSet(v) {
				set = append(set, field.Key)
			}
		}
		for _, name := range slices.Sorted(slices.Values(set)) {
			f.at(name).fail("run.%s is for an app with run.image", name)
		}
		return
	}

	r.checkImageSource(f)
	if r.Pull != "" {
		f.at("pull").checkOneOf(r.Pull, PullAlways, PullMissing, PullNever)
	}

	if len(r.Args) > MaxArgv {
		f.at("args").fail("%d words; at most %d are allowed", len(r.Args), MaxArgv)
		return
	}
	for i, word := range r.Args {
		f.at("args").item(i).checkTemplate(word, ports)
	}

	if name, group, both := strings.Cut(r.User, ":"); r.User != "" && (!userForm().MatchString(name) || both && !userForm().MatchString(group)) {
		f.at("user").fail("%s is not USER or USER:GROUP, by name or number", quote(r.User))
	}
	if f.at("dir").checkText(r.Dir, MaxText); r.Dir != "" && !path.IsAbs(r.Dir) {
		f.at("dir").fail("%s is not an absolute path in the image", quote(r.Dir))
	}

	if r.RuntimeDir != "" {
		f.at("runtime_dir").fail("a copy of an image has a /run of its own; remove runtime_dir, and let other apps use a port")
	}
	if r.PID != "" {
		f.at("pid").checkOneOf(r.PID, PIDOwn, PIDHost)
	}
	r.checkPrivileges(f)
}

func (r Run) checkImageSource(f field) {
	image := f.at("image")
	image.checkText(r.Image, MaxText)
	switch {
	case r.Artifact != "":
		image.fail("an app runs an image or a package; keep one of image and artifact")
	case strings.HasPrefix(r.Image, "sha256:"):
		if !digestForm().MatchString(r.Image) {
			image.fail("%s is not sha256: and 64 hex digits", quote(r.Image))
		}
	case !IsImagePath(r.Image) && !IsImageName(r.Image):
		image.fail("%s is not an image; write a name in lower case such as postgres:17, a path such as ./app.tar, or sha256:…", quote(r.Image))
	}

	if r.Digest != "" && !digestForm().MatchString(r.Digest) {
		f.at("digest").fail("%s is not sha256: and 64 hex digits", quote(r.Digest))
	}
	if !ValidLayers(r.Layers) {
		f.at("layers").fail("it is not a list of digests for each architecture; leave it out, apply sets it")
	}
}

// ValidLayers reports whether layers has the form of Run.Layers, within its limits.
func ValidLayers(layers map[string][]string) bool {
	for arch, list := range layers {
		if !nameForm().MatchString(arch) || len(list) > MaxLayers || slices.ContainsFunc(list, func(d string) bool { return !digestForm().MatchString(d) }) {
			return false
		}
	}
	return len(layers) <= MaxPlatforms
}

func (r Run) checkPrivileges(f field) {
	f.at("capabilities").checkCapabilities(r.Capabilities)
	r.checkRestrictions(f)
	if len(r.Devices) > MaxDevices {
		f.at("devices").fail("%d devices; at most %d are allowed", len(r.Devices), MaxDevices)
		return
	}
	for i, device := range r.Devices {
		at := f.at("devices").item(i)
		at.checkText(device, MaxText)
		if from, to := SplitDevice(device); !isDevicePath(from) || !isDevicePath(to) {
			at.fail("%s is not a device; write /dev/net/tun, or HOST:COPY as in /dev/ttyUSB1:/dev/ttyUSB0", quote(device))
		}
	}
}

// SplitDevice returns the paths of an entry of Run.Devices on the host and in the copy.
func SplitDevice(device string) (host, inside string) {
	if i := strings.Index(device, ":/"); i >= 0 { // a plain ":" is no separator, because names in /dev/disk/by-path have colons
		return device[:i], device[i+1:]
	}
	return device, device
}

func isDevicePath(p string) bool { return strings.HasPrefix(p, "/dev/") && path.Clean(p) == p }

// ImageLayers returns the layers of all architectures, sorted and each once.
func ImageLayers(layers map[string][]string) []string {
	all := slices.Concat(slices.Collect(maps.Values(layers))...)
	slices.Sort(all)
	return slices.Compact(all)
}
