package units

import (
	"errors"
	"io/fs"
	"os"
	"os/user"
	"path"
	"slices"
	"strings"
)

// MaxFile is the size of the largest unit or environment file that is read.
const MaxFile = 1 << 20

// unitDirs are the directories of system units. The first has the highest priority.
var unitDirs = []string{"/etc/systemd/system", "/run/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"}

// Machine is the machine on which a conversion runs. It need not be the host of the units.
type Machine struct {
	Root     fs.FS  // its files
	Name     string // the name that an agent takes on it by default
	TimeZone string // empty if it is unknown
	// LookupUser returns the home directory and the primary group of a user.
	LookupUser func(name string) (home, group string, ok bool)
}

// ThisMachine describes the machine on which the program runs.
func ThisMachine() Machine {
	hostname, _ := os.Hostname()             // without one, no app is tied to this host
	zone, _ := os.Readlink("/etc/localtime") // without one, a note says that times are UTC
	name, _, _ := strings.Cut(strings.ToLower(hostname), ".")
	_, zone, _ = strings.Cut(zone, "zoneinfo/")
	return Machine{Root: os.DirFS("/"), Name: name, TimeZone: zone, LookupUser: lookupUser}
}

func lookupUser(name string) (home, group string, ok bool) {
	u, err := user.Lookup(name)
	if err != nil {
		return "", "", false
	}
	if g, err := user.LookupGroupId(u.Gid); err == nil {
		group = g.Name
	}
	return u.HomeDir, group, true
}

// readFile reads a regular file by its absolute path. It refuses pipes and devices, because opening them could block.
func (m Machine) readFile(name string) ([]byte, error) {
	name = strings.TrimPrefix(path.Clean(name), "/")
	info, err := fs.Stat(m.Root, name)
	switch {
	case err != nil:
	case !info.Mode().IsRegular():
		return nil, errors.New("it is not a regular file")
	case info.Size() > MaxFile:
		return nil, errors.New("it has more than 1 MiB")
	default:
		var text []byte
		if text, err = fs.ReadFile(m.Root, name); err == nil {
			return text, nil
		}
	}

	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, pathErr.Err
	}
	return nil, err
}

// glob returns the absolute paths that match a pattern.
func (m Machine) glob(pattern string) []string {
	paths, _ := fs.Glob(m.Root, strings.TrimPrefix(path.Clean(pattern), "/")) // an invalid pattern matches nothing
	for i, p := range paths {
		paths[i] = "/" + p
	}
	return paths
}

// hasUnit reports whether a unit, or its template, is installed on the machine.
func (m Machine) hasUnit(name string) bool {
	return slices.ContainsFunc(unitDirs, func(dir string) bool {
		_, err := fs.Stat(m.Root, path.Join(dir[1:], name))
		_, templateErr := fs.Stat(m.Root, path.Join(dir[1:], templateOf(name)))
		return err == nil || templateErr == nil
	})
}
