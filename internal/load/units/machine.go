package units

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// MaxFile is the size of the largest unit or environment file that is read.
const MaxFile = 1 << 20

// maxLinks is the length of the longest chain of symbolic links that is followed.
const maxLinks = 32

// Machine is the machine on which a conversion runs. It need not be the host of the units. It serves one goroutine.
type Machine struct {
	Root     fs.FS  // its files
	Name     string // its name in the mesh; ThisMachine gives the one that an agent takes by default
	Hostname string // with its domain, if it has one
	TimeZone string // empty if it is unknown

	LookupUser  func(name string) (accounts.User, error)
	LookupGroup func(name string) (gid uint32, ok bool)
	// FileCapabilities returns those of a program, which is given by its path or its name. It may be nil.
	FileCapabilities func(name string) program.FileCapabilities
}

// ThisMachine describes the machine on which the program runs.
func ThisMachine() Machine {
	hostname, _ := os.Hostname()             // without one, no app is tied to this host
	zone, _ := os.Readlink("/etc/localtime") // without one, a note says that times are UTC
	name, _, _ := strings.Cut(strings.ToLower(hostname), ".")
	_, zone, _ = strings.Cut(zone, "zoneinfo/")
	m := Machine{Root: os.DirFS("/"), Name: name, Hostname: hostname, TimeZone: zone}
	m.LookupUser, m.FileCapabilities = lookupEachUserOnce(), readFileCapabilities
	m.LookupGroup = func(name string) (uint32, bool) { return accounts.LookupGroup(context.Background(), name) }
	return m
}

// lookupEachUserOnce returns a lookup that waits for a silent directory server only once for each user.
func lookupEachUserOnce() func(string) (accounts.User, error) {
	lookups := map[string]func() (accounts.User, error){}
	return func(name string) (accounts.User, error) {
		if lookups[name] == nil {
			lookups[name] = sync.OnceValues(func() (accounts.User, error) { return accounts.Lookup(context.Background(), name) })
		}
		return lookups[name]()
	}
}

func readFileCapabilities(name string) program.FileCapabilities {
	found, err := program.FindExecutable(workload.Spec{}, name, "/")
	if err != nil {
		return program.FileCapabilities{}
	}
	return program.ReadFileCapabilities(found)
}

// readFile reads a regular file by its absolute path. It refuses pipes and devices, because opening them could block.
func (m Machine) readFile(name string) ([]byte, error) {
	name = inRoot(name)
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
	return nil, withoutPath(err)
}

// inRoot returns the name in Machine.Root for an absolute path.
func inRoot(name string) string { return cmp.Or(strings.TrimPrefix(path.Clean(name), "/"), ".") }

func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}

// linkTarget returns the absolute path that a symbolic link points to, or "" for another file.
func (m Machine) linkTarget(name string) string {
	target, err := fs.ReadLink(m.Root, inRoot(name))
	switch {
	case err != nil:
		return ""
	case path.IsAbs(target):
		return path.Clean(target)
	}
	return path.Join(path.Dir(name), target)
}

// readUnitText reads a unit or a drop-in. A link to /dev/null masks the file, and has no text.
func (m Machine) readUnitText(name string) ([]byte, error) {
	last := name
	for range maxLinks {
		switch target := m.linkTarget(last); target {
		case "/dev/null":
			return nil, nil
		case "":
			if text, err := m.readFile(name); err == nil {
				return text, nil
			}
			return m.readFile(last) // Root need not follow an absolute link
		default:
			last = target
		}
	}
	return nil, errors.New("its symbolic links form a loop")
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
