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

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
)

// maxListed is the size above which a package's contents are not listed. Listing reads the whole archive while a user waits.
const maxListed = 256 << 20

// FileHashesByPath returns a fingerprint for each file and link of an archive, by name. Two fingerprints are equal if hosts unpack
// the entries alike.
func FileHashesByPath(ctx context.Context, f *os.File) (map[string]string, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() > maxListed {
		return nil, refused("the files of a package above %s are not listed", bytesize.Binary(maxListed))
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

// FileHashesByPath returns a fingerprint for each file and link of the package, by path.
func (l *LocalPackage) FileHashesByPath(ctx context.Context) (map[string]string, error) {
	return FileHashesByPath(ctx, l.file)
}

// maxTexts limits the total size, in bytes, of the text files that are read from one package.
const maxTexts = 8 << 20

// ReadTextFiles returns the content of the named files of a tar. It leaves out files that are not UTF-8 or contain a NUL byte,
// and files that would exceed maxTexts.
func ReadTextFiles(ctx context.Context, f *os.File, names []string) (map[string]string, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	plain, done, err := Decompress(bufio.NewReader(io.NewSectionReader(f, 0, info.Size())))
	if err != nil {
		return nil, asDamagedArchive(err)
	}
	defer done()

	texts, left := map[string]string{}, int64(maxTexts)
	for tr := tar.NewReader(contextReader{ctx, &cappedReader{plain, 4 * maxListed}}); ; {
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
			return nil, asDamagedArchive(err)
		}
	}
}

// ReadTextFiles returns the content of the named files of the package. It leaves out binary files, and files that would exceed
// maxTexts.
func (l *LocalPackage) ReadTextFiles(ctx context.Context, names []string) (map[string]string, error) {
	return ReadTextFiles(ctx, l.file, names)
}

// CheckProgram returns an error if hosts could not execute the named file of this package. The package must have been made
// by PackPath.
func (l *LocalPackage) CheckProgram(name string) error {
	found, k := l.tree.find(name)
	switch {
	case k == kindNone:
		return l.notFoundError(name)
	case k == kindDir:
		return fmt.Errorf("%q is a directory of package %s; name the program in it", name, l.Name)
	case l.tree.notExecutable[found] != "":
		return fmt.Errorf("%q in package %s %s", name, l.Name, l.tree.notExecutable[found])
	}
	return nil
}

// CheckDir returns an error if name is not a directory of this package, which must come from PackPath.
func (l *LocalPackage) CheckDir(name string) error {
	switch _, k := l.tree.find(name); k {
	case kindNone:
		return l.notFoundError(name)
	case kindFile:
		return fmt.Errorf("%q in package %s is not a directory", name, l.Name)
	}
	return nil
}

// notFoundError returns the error for a name that is not in the package, with the path that was probably meant.
func (l *LocalPackage) notFoundError(name string) error {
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

// find looks up a path in the package. Each name matches in both composed (NFC) and decomposed (NFD) Unicode, as it will on
// the host that runs the package. If the path leads through a symbolic link, find returns the link without following it.
func (t *tree) find(name string) (string, entryKind) {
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
