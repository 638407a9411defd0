// Package hostconfig validates host settings. A user can write them in two places: locally in agent.hcl, or in a `host`
// block that is applied to the mesh.
package hostconfig

import (
	"fmt"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// Limits on the values of host settings.
const (
	MaxPaths      = 64
	MinStreamAge  = time.Minute
	MinStreamSize = 1 << 20

	maxPath    = 1 << 10
	maxRepairs = 64
)

var (
	unitRE   = lazyregexp.New(`^[A-Za-z0-9:_.@\\-]{1,240}\.(service|socket|timer|mount|path)$`)
	deviceRE = lazyregexp.New(`^[^\s/:]{1,15}$`)
)

// WrapErrorWithKey prefixes err with the name of a configuration key. It returns nil if err is nil.
func WrapErrorWithKey(key string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", key, err)
}

// CheckUnits validates reflex_units.
func CheckUnits(units []string) error {
	for _, u := range units {
		switch {
		case !unitRE().MatchString(u):
			return fmt.Errorf("%q: want the whole name of a unit, such as nginx.service", clip.Text(u))
		case strings.HasPrefix(u, "ganglion-"), strings.HasPrefix(u, "ganglion."):
			return fmt.Errorf("%s is ganglion's own; reflexes restart copies by restart(\"APP\")", clip.Text(u))
		}
	}
	return nil
}

// CheckRepairAllowlist validates local_repairs. An entry is a command line, which begins with a slash, or a unit.
func CheckRepairAllowlist(allowlist []string) error {
	if len(allowlist) > maxRepairs {
		return fmt.Errorf("%d entries; at most %d are allowed", len(allowlist), maxRepairs)
	}
	for _, entry := range allowlist {
		switch {
		case len(entry) > maxPath || !utf8.ValidString(entry) || strings.ContainsFunc(entry, unicode.IsControl):
			return fmt.Errorf("%.80q: want one line of at most %d bytes", entry, maxPath)
		case IsCommandLine(entry):
		case !unitRE().MatchString(entry):
			return fmt.Errorf("%.80q: want a command with its absolute path, as in \"/usr/sbin/ip link set eth0 up\", or a unit such as nginx.service", entry)
		default:
			if err := CheckUnits([]string{entry}); err != nil {
				return err
			}
		}
	}
	return nil
}

// IsCommandLine reports whether an entry of local_repairs is a command line, and not a unit.
func IsCommandLine(commandOrUnit string) bool { return path.IsAbs(strings.TrimSpace(commandOrUnit)) }

// IsCommandAllowed reports whether the setting local_repairs lists exactly the command line argv. It compares the arguments
// too, because matching only the program would allow any arguments.
func IsCommandAllowed(allowlist, argv []string) bool {
	return slices.ContainsFunc(allowlist, func(entry string) bool { return slices.Equal(strings.Fields(entry), argv) })
}

// CheckAddresses validates reflex_addresses.
func CheckAddresses(list map[string]string) error {
	for _, network := range slices.Sorted(maps.Keys(list)) {
		switch p, err := netip.ParsePrefix(network); {
		case err != nil:
			return fmt.Errorf("%q: want a network, such as 10.0.0.0/24", clip.Text(network))
		case p != p.Masked():
			return fmt.Errorf("%s is an address; its network is %s", p, p.Masked())
		case !deviceRE().MatchString(list[network]):
			return fmt.Errorf("%s = %q: want the name of an interface, such as eth0", p, clip.Text(list[network]))
		}
	}
	return nil
}

// CheckPaths validates host_paths.
func CheckPaths(paths []string) error {
	if len(paths) > MaxPaths {
		return fmt.Errorf("%d entries; at most %d are allowed; name a directory above several of them", len(paths), MaxPaths)
	}
	for _, entry := range paths {
		if !path.IsAbs(entry) || len(entry) > maxPath || !utf8.ValidString(entry) || strings.ContainsFunc(entry, unicode.IsControl) {
			return fmt.Errorf("%.80q: want an absolute path, as in /srv/music or /mnt/media:ro", entry)
		}
	}
	return nil
}

// HTTPPort validates the listen address of the setting "http", and returns its port.
func HTTPPort(addr string) (int, error) {
	full := addr
	if strings.HasPrefix(addr, ":") {
		full = "0.0.0.0" + addr
	}
	addrPort, err := netip.ParseAddrPort(full)
	if err != nil || addrPort.Addr().Zone() != "" {
		return 0, fmt.Errorf("%q: want an IP address and a port, such as 127.0.0.1:7980 or [::]:7980", clip.Text(addr))
	}
	return int(addrPort.Port()), nil
}

// ConfigSources describes where a host takes its settings from. It always reads its local agent.hcl. It may also accept `host`
// blocks that are applied to the mesh; with the zero value it does not.
type ConfigSources struct {
	Blocks bool     // whether allow_host_blocks is set, so that the host can be configured remotely
	Own    []string // the keys that agent.hcl sets
}

// ExplainHowToSet returns instructions for a user on how to set a configuration key on this host. The value is HCL text. If the
// instructions suggest a `host` block, it is labelled with hostLabel: a host's name, or "*".
func (s ConfigSources) ExplainHowToSet(hostLabel, key, value string) string {
	line := key + " = " + value
	edit := "write " + line + " into the host's /etc/ganglion/agent.hcl, and restart its agent"
	apply := fmt.Sprintf("apply host %q { %s }", hostLabel, line)
	switch {
	case slices.Contains(s.Own, key):
		return edit
	case s.Blocks:
		return apply + ", or add that line to the block if it exists"
	}
	return edit + "; or write allow_host_blocks = true there once, and " + apply
}
