package units

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// unitDirs are the directories of system units. The first has the highest priority.
var unitDirs = []string{
	"/etc/systemd/system.control", "/run/systemd/system.control", "/run/systemd/transient", "/run/systemd/generator.early",
	"/etc/systemd/system", "/etc/systemd/system.attached", "/run/systemd/system", "/run/systemd/system.attached", "/run/systemd/generator",
	"/usr/local/lib/systemd/system", "/lib/systemd/system", "/usr/lib/systemd/system", "/run/systemd/generator.late",
}

// unitIndex finds units in a list of directories, as systemd does.
type unitIndex struct {
	machine Machine
	dirs    []string
	files   map[string]string // by the name of a unit, its file in the first directory that has one
	aliases map[string]string // by the name of a link, the name of the unit that it points to
}

func newUnitIndex(m Machine, dirs []string) *unitIndex {
	x := &unitIndex{machine: m, dirs: dirs, files: map[string]string{}, aliases: map[string]string{}}
	for _, dir := range dirs {
		entries, _ := fs.ReadDir(m.Root, inRoot(dir)) // most of them are missing
		for _, e := range entries {
			name := e.Name()
			if !isUnitName(name) || x.files[name] != "" {
				continue
			}

			x.files[name] = path.Join(dir, name)
			if e.Type() != fs.ModeSymlink {
				continue
			}
			// A link to a file outside of the directories is the unit itself.
			if target := m.linkTarget(x.files[name]); slices.Contains(dirs, path.Dir(target)) && path.Ext(target) == path.Ext(name) {
				x.aliases[name] = path.Base(target)
			}
		}
	}
	return x
}

// findUnit returns the main name of a unit, and its file or that of its template. file is empty if the unit has none.
func (x *unitIndex) findUnit(name string) (mainName, file string) {
	for range maxLinks {
		entry := name
		if x.files[entry] == "" {
			entry = templateOf(name)
		}
		next := withInstance(x.aliases[entry], instanceOf(name))
		if next == "" || next == name {
			return name, x.files[entry]
		}
		name = next
	}
	return name, ""
}

// namesOf returns the main name of a unit, and then its aliases.
func (x *unitIndex) namesOf(name string) []string {
	names := []string{name}
	for _, link := range slices.Sorted(maps.Keys(x.aliases)) {
		alias := withInstance(link, instanceOf(name))
		if mainName, _ := x.findUnit(alias); mainName == name && alias != name {
			names = append(names, alias)
		}
	}
	return names
}

// dropInsOf returns the drop-ins of a unit, in the order in which systemd reads them. Of files with one name, only the first
// counts: that of the main name before that of an alias or of all units, then by directory, then the most specific.
func (x *unitIndex) dropInsOf(name string) ([]string, error) {
	found := map[string]string{}
	for _, owner := range append(x.namesOf(name), path.Ext(name)[1:]) {
		for _, dir := range x.dirs {
			for _, stem := range dropInStems(owner) {
				dropInDir := path.Join(dir, stem+".d")
				entries, err := fs.ReadDir(x.machine.Root, inRoot(dropInDir))
				if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) && !errors.Is(err, syscall.ENAMETOOLONG) {
					return nil, fmt.Errorf("read the drop-ins in %s: %w; convert as root", quote(dropInDir), withoutPath(err))
				}
				for _, e := range entries {
					if path.Ext(e.Name()) == ".conf" && !textfile.Hidden(e.Name()) {
						found[e.Name()] = cmp.Or(found[e.Name()], path.Join(dropInDir, e.Name()))
					}
				}
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b string) int { return cmp.Compare(path.Base(a), path.Base(b)) }), nil
}

// dropInStems returns the names whose drop-ins apply to a unit, the most specific first. For a-b@c.service they are that
// name, a-b@.service, a-.service, a-@c.service and a-@.service.
func dropInStems(name string) []string {
	ext, instance := path.Ext(name), instanceOf(name)
	prefix, _, _ := strings.Cut(strings.TrimSuffix(name, ext), "@")
	var plain, ofInstance []string
	for i := len(prefix) - 2; i > 0; i-- {
		if shorter := prefix[:i+1]; prefix[i] == '-' {
			plain = append(plain, shorter+ext)
			ofInstance = append(ofInstance, shorter+"@"+instance+ext, shorter+"@"+ext)
		}
	}

	if instance == "" {
		return append([]string{name}, plain...)
	}
	return slices.Concat([]string{name, templateOf(name)}, plain, ofInstance)
}

// readUnit returns a unit with its drop-ins, or nil if it has no file.
func (x *unitIndex) readUnit(name string) (*unitFile, error) {
	name, file := x.findUnit(name)
	if file == "" {
		return nil, nil
	}
	text, err := x.machine.readUnitText(file)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", quote(file), err)
	case len(text) == 0:
		return nil, fmt.Errorf("%s is masked; leave it out", quote(name))
	}
	return x.readWithText(name, file, text)
}

// readWithText returns the unit that consists of the text of a file, and of the drop-ins for its name.
func (x *unitIndex) readWithText(name, file string, text []byte) (*unitFile, error) {
	u := &unitFile{name: name, path: file, index: x}
	dropIns, err := x.dropInsOf(name)
	if err := cmp.Or(err, u.addFile(path.Base(file), decodeLines(text))); err != nil {
		return nil, err
	}

	for _, dropIn := range dropIns {
		text, err := x.machine.readUnitText(dropIn)
		if err != nil {
			return nil, fmt.Errorf("read the drop-in %s: %w", quote(dropIn), err)
		}
		if err := u.addFile(path.Base(dropIn), decodeLines(text)); err != nil {
			return nil, err
		}
	}
	return u, nil
}

// enabledUnits returns the names of the services and timers that another unit pulls in by a link.
func (x *unitIndex) enabledUnits() (names []string) {
	for _, dir := range x.dirs {
		entries, _ := fs.ReadDir(x.machine.Root, inRoot(dir)) // as in newUnitIndex
		for _, e := range entries {
			if !slices.Contains([]string{".wants", ".requires", ".upholds"}, path.Ext(e.Name())) {
				continue
			}
			links, _ := fs.ReadDir(x.machine.Root, inRoot(path.Join(dir, e.Name())))
			for _, link := range links {
				if isUnitName(link.Name()) {
					names = append(names, link.Name())
				}
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// templateOf returns the template of an instance, such as web@.service for web@a.service. Another name stays.
func templateOf(name string) string {
	if prefix, _, ok := strings.Cut(name, "@"); ok {
		return prefix + "@" + path.Ext(name)
	}
	return name
}

func instanceOf(name string) string {
	_, instance, _ := strings.Cut(strings.TrimSuffix(name, path.Ext(name)), "@")
	return instance
}

func isTemplate(name string) bool { return strings.Contains(name, "@") && instanceOf(name) == "" }

// withInstance returns the name of an instance of a template. Another name stays.
func withInstance(name, instance string) string {
	if !isTemplate(name) {
		return name
	}
	return strings.TrimSuffix(name, path.Ext(name)) + instance + path.Ext(name)
}
