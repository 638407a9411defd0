package artifact

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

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

// maxTexts is how many bytes Texts returns in all.
const maxTexts = 8 << 20

// Texts returns the content of the named files of a tar. It leaves out a file that is not UTF-8
// without NUL, and one that does not fit into maxTexts.
func Texts(ctx context.Context, f *os.File, names []string) (map[string]string, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	plain, done, err := Decompress(bufio.NewReader(io.NewSectionReader(f, 0, info.Size())))
	if err != nil {
		return nil, damaged(err)
	}
	defer done()
	texts, left := map[string]string{}, int64(maxTexts)
	for tr := tar.NewReader(contextReader{ctx, &capped{plain, 4 * maxListed}}); ; {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return texts, nil
		}
		var data []byte
		if err == nil && h.Size <= left && slices.Contains(names, h.Name) {
			if data, err = io.ReadAll(tr); utf8.Valid(data) && !slices.Contains(data, 0) {
				texts[h.Name], left = string(data), left-h.Size
			}
		}
		if err != nil {
			return nil, damaged(err)
		}
	}
}

// Texts is the function Texts for this package.
func (l *Local) Texts(ctx context.Context, names []string) (map[string]string, error) {
	return Texts(ctx, l.file, names)
}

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
