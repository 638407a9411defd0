package pid1

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/unit"
	"github.com/godbus/dbus/v5"
)

// maxUnitName is the length of the longest name of a unit.
const maxUnitName = 255

// ListedUnit is an entry of PID 1's list of units.
type ListedUnit struct {
	Name, Description, Load, Active, Sub, Following string
	Path                                            dbus.ObjectPath
	JobID                                           uint32
	JobType                                         string
	JobPath                                         dbus.ObjectPath
}

// UnitsOf returns the units that a list of units and absolute paths stands for. A path stands for the mount and automount
// units at and above it, whether they exist or not.
func UnitsOf(entries []string) (names []string) {
	for _, entry := range entries {
		if !path.IsAbs(entry) {
			names = append(names, entry)
			continue
		}
		for _, dir := range dirsDownTo(entry) {
			names = append(names, unit.UnitNamePathEscape(dir)+".mount", unit.UnitNamePathEscape(dir)+".automount")
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return len(name) > maxUnitName })
}

// dirsDownTo returns an absolute path and the directories above it except the root, the outermost first.
func dirsDownTo(p string) (dirs []string) {
	for p = path.Clean(p); p != "/"; p = path.Dir(p) {
		dirs = append(dirs, p)
	}
	slices.Reverse(dirs)
	return dirs
}

// DescribeWait says for which of the units and absolute paths a start must wait, or returns "". It asks only PID 1, and
// touches none of the paths. A host without systemd has nothing to wait for.
func DescribeWait(ctx context.Context, entries []string) string {
	if _, err := os.Stat(Socket); errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	units, err := listUnitsByName(ctx, UnitsOf(entries))
	switch {
	case errors.Is(err, fs.ErrPermission):
		return "wait_for needs an agent that runs as root; remove it, or run the agent as root"
	case err != nil:
		return "waits for systemd to report on " + strings.Join(entries, " and ") + ": " + err.Error()
	}

	for _, entry := range entries {
		if why := describeWaitFor(entry, units); why != "" {
			return why
		}
	}
	return ""
}

func describeWaitFor(entry string, units map[string]ListedUnit) string {
	if !path.IsAbs(entry) {
		if units[entry].JobID != 0 {
			return "waits for " + entry + " to " + units[entry].JobType
		}
		return ""
	}

	for _, dir := range dirsDownTo(entry) {
		name := unit.UnitNamePathEscape(dir)
		switch mount := units[name+".mount"]; {
		case mount.JobID != 0 && mount.JobType != "reload":
			return "waits for " + dir + " to be mounted"
		case mount.Load != "loaded", mount.Active == "active", mount.Active == "reloading":
		case units[name+".automount"].Active != "active": // an automount blocks each access until it has mounted
			return "waits for " + dir + " to be mounted; " + mount.Name + " is " + mount.Active + ", so mount it on the host"
		}
	}
	return ""
}

// listUnitsByName returns the units by the names under which they were asked for, which may be aliases.
func listUnitsByName(ctx context.Context, names []string) (map[string]ListedUnit, error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	c, err := Dial(ctx, Socket)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	var list []ListedUnit
	if err := c.Object(Name, Manager).CallWithContext(ctx, OfManager+"ListUnitsByNames", 0, names).Store(&list); err != nil {
		return nil, fmt.Errorf("list units: %w", err)
	}
	if len(list) != len(names) {
		return nil, fmt.Errorf("list units: %d of %d names are valid", len(list), len(names))
	}
	units := make(map[string]ListedUnit, len(list))
	for i, u := range list {
		units[names[i]] = u
	}
	return units, nil
}
