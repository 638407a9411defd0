package artifact

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"
)

// maxListed is the size of the largest package that Files reads, because somebody waits for it.
const maxListed = 256 << 20

// Files maps the files and links of an archive to texts that are equal if hosts unpack them alike.
func Files(ctx context.Context, f *os.File) (map[string]string, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() > maxListed {
		return nil, refused("the files of a package above %s are not listed", Bytes(maxListed))
	}
	t := newTree(nil, Limits{}.withDefaults(), info.Size())
	t.sums = map[string]string{}
	if _, err := unpack(ctx, t, io.NewSectionReader(f, 0, info.Size()), ""); err != nil {
		return nil, err
	}
	for name, target := range t.links {
		t.sums[name] = "-> " + target
	}
	return t.sums, nil
}

// Files is the function Files for this package.
func (l *Local) Files(ctx context.Context) (map[string]string, error) { return Files(ctx, l.file) }

// CheckProgram returns why no host could execute a path in a package from Prepare, or nil.
func (l *Local) CheckProgram(name string) error {
	found, k := l.tree.find(name)
	switch {
	case k == kindNone:
		return l.lacks(name)
	case k == kindDir:
		return fmt.Errorf("%q is a directory of package %s; name the program in it", name, l.Name)
	case l.tree.unfit[found] != "":
		return fmt.Errorf("%q in package %s %s", name, l.Name, l.tree.unfit[found])
	}
	return nil
}

// CheckDir returns why a path in a package from Prepare is no working directory, or nil.
func (l *Local) CheckDir(name string) error {
	switch _, k := l.tree.find(name); k {
	case kindNone:
		return l.lacks(name)
	case kindFile:
		return fmt.Errorf("%q in package %s is not a directory", name, l.Name)
	}
	return nil
}

// lacks returns the error for a missing name, with the path that was probably meant.
func (l *Local) lacks(name string) error {
	names := slices.Sorted(maps.Keys(l.tree.names))
	if i := slices.IndexFunc(names, func(n string) bool { return strings.EqualFold(path.Base(n), path.Base(name)) }); i >= 0 {
		return fmt.Errorf("package %s has no %q, but it has %q; write %q", l.Name, name, names[i], "./"+names[i])
	}
	const most = 5
	top := slices.DeleteFunc(names, func(n string) bool { return strings.Contains(n, "/") })
	if len(top) > most {
		top = append(top[:most], "…")
	}
	return fmt.Errorf("package %s has no %q; at its top it has %q", l.Name, name, top)
}

// find looks a path up as a host does, in either normal form of Unicode. It stops at a symbolic
// link, whose target is left to the host.
func (t *tree) find(name string) (string, kind) {
	if name = path.Clean(name); name == "." || name == "/" {
		return name, kindDir
	}
	dir, k := t.find(path.Dir(name))
	if k == kindLink {
		return dir, k
	}
	base := path.Base(name)
	for _, spelled := range []string{base, norm.NFD.String(base), norm.NFC.String(base)} {
		if found := path.Join(dir, spelled); k == kindDir && t.names[found] != kindNone {
			return found, t.names[found]
		}
	}
	return "", kindNone
}
