//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/spec/hardening"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// addSandbox returns the properties of a copy or of a command, with the settings of its sandbox. path and argv are the
// arguments of execStartFor.
func (d *Driver) addSandbox(ctx context.Context, p *preparedStart, path string, argv []string) ([]property, error) {
	spec, props := p.spec, p.props
	if spec.Sandbox == nil {
		return props, nil
	}
	host, err := d.readSandboxHost(ctx)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}
	if why := host.Refusal(hardening.Read(spec.Sandbox)); why != "" {
		return nil, &workload.StartError{ID: spec.ID, Err: errors.New("this host is " + why)}
	}
	noExecMounts, err := readNoExecMounts(spec)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}

	block := *spec.Sandbox
	admitOwnPrograms(&block, spec, d.ownPrograms(p, path, argv))
	if p.hasKeeper {
		admitKeeper(&block, spec)
	}
	keepExistingLimits(&block, spec, host.tasksMax, noExecMounts)
	props = append(props, readOnlyBindProps(&block, spec)...)
	for _, s := range hardening.Read(&block) {
		if s.Kind == hardening.Capabilities {
			props = limitCapabilities(props, s.Allowed(s.Values))
			p.fileCaps &= program.Capabilities(s.Allowed(s.Values)) // a keeper makes the bounding set of its copy from these
		} else {
			props = append(props, settingProps(s)...)
		}
	}
	return props, nil
}

// limitCapabilities takes capabilities out of the sets in props. It cannot append a second bounding set, because PID 1 unites
// the two at a daemon-reload.
func limitCapabilities(props []property, allowed uint64) []property {
	bounded := false
	for i, p := range props {
		if set, ok := p.Value.Value().(uint64); ok && (p.Name == "CapabilityBoundingSet" || p.Name == "AmbientCapabilities") {
			props[i], bounded = prop(p.Name, set&allowed), bounded || p.Name == "CapabilityBoundingSet"
		}
	}
	if bounded {
		return props
	}
	return append(props, prop("CapabilityBoundingSet", allowed))
}

// The forms that D-Bus calls take.
type (
	nameList struct {
		Allows bool
		Names  []string
	}
	deviceAccess struct{ Device, Access string }
	ipNetwork    struct {
		Family int32
		Addr   []byte
		Bits   uint32
	}
)

// namespaceFlags is in the order of hardening.NamespaceNames.
var namespaceFlags = []uint64{
	unix.CLONE_NEWCGROUP, unix.CLONE_NEWIPC, unix.CLONE_NEWNET, unix.CLONE_NEWNS, unix.CLONE_NEWPID, unix.CLONE_NEWUSER, unix.CLONE_NEWUTS,
}

// settingProps returns the properties for a valid setting. PID 1 refuses a property that it does not know.
func settingProps(s hardening.Setting) (props []property) {
	switch first := s.Values[0]; s.Kind {
	case hardening.Flag:
		return []property{prop(s.Name, true)}
	case hardening.Choice:
		return []property{prop(s.Name, strings.Replace(first, hardening.True, "yes", 1))}
	case hardening.Count:
		n, _ := strconv.ParseUint(first, 10, 64)
		return []property{prop(s.Name, n)}
	case hardening.NoResource:
		return []property{prop(s.Name, uint64(0)), prop(s.Name+"Soft", uint64(0))}
	case hardening.Errno:
		return []property{prop(s.Name, errnoNumber(first))}
	case hardening.Namespaces:
		allowed, flags := s.Allowed(s.Values), uint64(0)
		for bit, flag := range namespaceFlags {
			if allowed&(1<<bit) != 0 {
				flags |= flag
			}
		}
		return []property{prop(s.Name, flags)}
	case hardening.Families, hardening.SystemCalls:
		for _, line := range s.Values {
			names, allows := hardening.Line(line)
			props = append(props, prop(s.Name, nameList{allows, names}))
		}
	case hardening.Devices:
		for _, value := range s.Values {
			device, access, _ := strings.Cut(value, " ")
			props = append(props, prop(s.Name, []deviceAccess{{device, access}}))
		}
	case hardening.Addresses:
		for _, network := range hardening.Networks(s.Values...) {
			family := int32(unix.AF_INET6)
			if network.Addr().Is4() {
				family = unix.AF_INET
			}
			props = append(props, prop(s.Name, []ipNetwork{{family, network.Addr().AsSlice(), uint32(network.Bits())}}))
		}
	default:
		return []property{prop(s.Name, s.Values)}
	}
	return props
}

func errnoNumber(name string) int32 {
	const lastErrno = 255
	for n := range int32(lastErrno) {
		if unix.ErrnoName(syscall.Errno(n)) == name {
			return n
		}
	}
	return int32(unix.EPERM)
}

// terminalProps lets a command open its terminal, which a strict device policy would deny.
func terminalProps(spec workload.Spec, terminal string) []property {
	if terminal == "" || spec.Sandbox == nil || spec.Sandbox.DevicePolicy != "strict" {
		return nil
	}
	return []property{prop("DeviceAllow", []deviceAccess{{terminal, "rw"}})}
}

// keepNamespacesRestricted writes a drop-in for a new unit that may make no namespace. PID 1 saves that setting as an empty
// RestrictNamespaces=, and would read it as no restriction at the next daemon-reload.
func keepNamespacesRestricted(unit string, spec workload.Spec) error {
	if spec.Sandbox == nil || spec.Sandbox.RestrictNamespaces == "" {
		return nil
	}
	allowed := hardening.Key{Kind: hardening.Namespaces}.Allowed([]string{spec.Sandbox.RestrictNamespaces})
	if allowed&(1<<len(namespaceFlags)-1) != 0 {
		return nil
	}

	dir := filepath.Join(transientUnits, unit+".d")
	err := os.MkdirAll(dir, 0o755)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "sandbox.conf"), []byte("[Service]\nRestrictNamespaces=yes\n"), 0o644)
	}
	if err != nil {
		return fmt.Errorf("save the sandbox of %s: %w", spec.ID, err)
	}
	return nil
}

// ownPrograms returns the programs that run in a unit besides the app's own: the keeper, a shell, or env.
func (d *Driver) ownPrograms(p *preparedStart, path string, argv []string) (programs []string) {
	if p.hasKeeper && len(d.cfg.Keeper) > 0 {
		programs = append(programs, d.cfg.Keeper[0])
	} else if shell := execStartFor(path, argv, p.spec).Path; shell != path {
		programs = append(programs, shell)
	}
	if p.spec.Settings.Stop.FirstSignal != 0 {
		programs = append(programs, "/bin/sh")
	}
	if path != p.path {
		programs = append(programs, path)
	}
	if p.path == "/bin/sh" && slices.Index(argv, workload.BeforeName) > 0 {
		programs = append(programs, p.path)
	}
	return programs
}
