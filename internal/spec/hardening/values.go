package hardening

import (
	"errors"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// The values with a meaning of their own.
const (
	True = "true"
	None = "none" // allows no capability, or no address family
)

const maxTasks = 1 << 22 // the kernel's limit of process ids

// No form admits a character that a unit file interprets: a line break, a quote, a backslash or a percent sign.
var (
	pathForm   = lazyregexp.New(`^-?/[\w./@+=,~-]*$`)
	deviceForm = lazyregexp.New(`^(/dev/[\w./:+-]+|(char|block)-[\w/*?-]+)( (r|w|m|rw|rm|wm|rwm))?$`)
	callForm   = lazyregexp.New(`^[a-z_][a-z0-9_]*$`)
)

// These lists have their names between spaces.
const (
	errorNames = "EPERM EACCES ENOSYS EINVAL ENOENT EIO EROFS EUCLEAN EAFNOSUPPORT"
	callGroups = `@aio @basic-io @chown @clock @cpu-emulation @debug @default @file-system @io-event @ipc @keyring @known @memlock @module @mount
		@network-io @obsolete @pkey @privileged @process @raw-io @reboot @resources @sandbox @setuid @signal @swap @sync @system-service @timer`
	familyNames = `AF_UNIX AF_LOCAL AF_INET AF_INET6 AF_NETLINK AF_PACKET AF_ALG AF_APPLETALK AF_AX25 AF_BLUETOOTH AF_BRIDGE AF_CAN AF_IB AF_IPX
		AF_KEY AF_LLC AF_NFC AF_PPPOX AF_QIPCRTR AF_RDS AF_SMC AF_TIPC AF_VSOCK AF_X25 AF_XDP`
)

// NamespaceNames lists the kinds of namespaces. The index of a name is its bit in the result of Key.Allowed.
var NamespaceNames = []string{"cgroup", "ipc", "net", "mnt", "pid", "user", "uts"}

var namedNetworks = map[string]string{
	"any": "0.0.0.0/0 ::/0", "localhost": "127.0.0.0/8 ::1/128", "link-local": "169.254.0.0/16 fe80::/64", "multicast": "224.0.0.0/4 ff00::/8",
}

// Line splits a value that stands for one line of a unit. The line allows its names, or denies them if it begins with "~".
func Line(value string) (names []string, allows bool) {
	value, denies := strings.CutPrefix(value, "~")
	if value == None {
		return nil, !denies
	}
	return strings.FieldsFunc(value, func(r rune) bool { return r == ' ' }), !denies
}

// Check returns why the key cannot have a value, or nil.
func (k Key) Check(value string) error {
	if len(value) > syntax.MaxText {
		return fmt.Errorf("the value has more than %d bytes", syntax.MaxText)
	}

	var valid bool
	var want string
	switch k.Kind {
	case Flag:
		valid, want = value == True, True
	case Choice, NoResource, Architectures:
		valid, want = slices.Contains(k.Words, value), "one of "+strings.Join(k.Words, ", ")
	case Count:
		n, err := strconv.Atoi(value)
		valid, want = err == nil && n >= 1 && n <= maxTasks, fmt.Sprint("a number from 1 to ", maxTasks)
	case Errno:
		valid, want = hasWord(errorNames, value), "one of "+strings.ReplaceAll(errorNames, " ", ", ")
	case Paths:
		valid = pathForm().MatchString(value) && path.Clean(Path(value)) == Path(value)
		want = `an absolute path of letters, digits and _-.@+=,~, without "..", "//" or a final "/"`
	case Addresses:
		valid, want = len(Networks(value)) > 0, "an address, a network such as 10.0.0.0/8, any, localhost, link-local or multicast"
	case Devices:
		device, _, _ := strings.Cut(value, " ")
		valid, want = deviceForm().MatchString(value) && path.Clean(device) == device, `a device and its access, as in "/dev/null rw" or "char-rtc r"`
	default:
		return k.checkLine(value)
	}
	if !valid {
		return fmt.Errorf("%s is not %s", syntax.Quote(value), want)
	}
	return nil
}

func (k Key) checkLine(value string) error {
	if value == True && k.Kind == Namespaces || value == None && (k.Kind == Capabilities || k.Kind == Families) {
		return nil
	}
	names, allows := Line(value)
	if len(names) == 0 {
		return errors.New("the value names nothing; write names between spaces, with ~ before the first to deny them")
	}

	for _, name := range names {
		var valid bool
		var want string
		switch k.Kind {
		case Capabilities:
			valid, want = k.bitOf(name) >= 0, "a capability, such as CAP_CHOWN"
		case Namespaces:
			valid, want = k.bitOf(name) >= 0, "true, or one of "+strings.Join(NamespaceNames, ", ")
		case Families:
			valid, want = hasWord(familyNames, name), "an address family, such as AF_INET"
		default:
			call, errno, hasErrno := strings.Cut(name, ":")
			valid = (callForm().MatchString(call) || hasWord(callGroups, call)) && (!hasErrno || !allows && hasWord(errorNames, errno))
			want = "a system call, or a group such as @system-service"
		}
		if !valid {
			return fmt.Errorf("%s is not %s", syntax.Quote(name), want)
		}
	}
	return nil
}

func hasWord(list, word string) bool { return slices.Contains(strings.Fields(list), word) }

func (k Key) bitOf(name string) int {
	if k.Kind == Namespaces {
		return slices.Index(NamespaceNames, name)
	}
	n, _ := syntax.CapabilityNumber(name)
	return n
}

// Allowed returns the capabilities or the namespaces that valid lines leave, as bits. As in systemd, the first line replaces
// the full set, and each later one adds to it or takes from it.
func (k Key) Allowed(lines []string) uint64 {
	const all = ^uint64(0)
	set := all
	for _, line := range lines {
		if line == None || line == True {
			set = 0
			continue
		}

		names, allows := Line(line)
		var named uint64
		for _, name := range names {
			named |= 1 << max(k.bitOf(name), 0)
		}
		switch {
		case !allows:
			set &^= named
		case set == all:
			set = named
		default:
			set |= named
		}
	}
	return set
}

// AllowedCapabilities returns the bounding set that the lines of CapabilityBoundingSet leave.
func AllowedCapabilities(lines []string) uint64 { return Key{Kind: Capabilities}.Allowed(lines) }

// Path returns the path in a value of the kind Paths.
func Path(value string) string { return strings.TrimPrefix(value, "-") }

// Networks returns the networks that values of the kind Addresses name. It skips invalid values.
func Networks(values ...string) (networks []netip.Prefix) {
	for _, value := range values {
		for text := range strings.FieldsSeq(namedNetworks[value]) {
			networks = append(networks, netip.MustParsePrefix(text))
		}
		if network, err := netip.ParsePrefix(value); err == nil {
			networks = append(networks, network.Masked())
		} else if addr, err := netip.ParseAddr(value); err == nil && addr.Zone() == "" {
			networks = append(networks, netip.PrefixFrom(addr, addr.BitLen()))
		}
	}
	return networks
}

// Admits reports whether the values of IPAddressAllow and IPAddressDeny let a copy talk to an address.
func Admits(allow, deny []string, addr netip.Addr) bool {
	contains := func(network netip.Prefix) bool { return network.Contains(addr) }
	return slices.ContainsFunc(Networks(allow...), contains) || !slices.ContainsFunc(Networks(deny...), contains)
}
