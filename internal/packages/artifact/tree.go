package artifact

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// The modes of unpacked files: read-only to whoever may enter the package (see modeClosed), executable or not. The
// agent's user owns the files, so that copies, which run as other users, cannot change the files they share.
const (
	modeDir  fs.FileMode = 0o555
	modeFile fs.FileMode = 0o444
	modeExec fs.FileMode = 0o555

	modeUnfinished fs.FileMode = 0o700 // mode of a directory while the package is still being unpacked
)

// entryKind is the type of an entry of an unpacked package.
type entryKind int

const (
	kindNone entryKind = iota
	kindDir
	kindFile
	kindLink
)

// tree is a package being unpacked. It writes only into directories that it has created itself, so that a malicious archive
// cannot redirect a write. The os.Root is a second safeguard. If root is nil, the archive is only validated and nothing is
// written.
type tree struct {
	root               *os.Root             // nil if the archive is only checked
	out                *spaceCheckingWriter // writes file content and checks the free space; nil if root is nil
	lim                Limits
	packed             int64 // size of the packed package, in bytes
	storedAsSingleFile bool  // the package was written out as a single file, as for a bare binary or a jar

	names map[string]entryKind
	dirs  []string
	links map[string]string // symbolic links, which are made after all other entries
	bytes int64

	notExecutable map[string]string // why the kernel could not execute a file, by path; filled only if root is nil
	sums          map[string]string // fingerprint of each file, by path; nil if the caller needs no fingerprints
	heads         map[string]string // the first bytes of each file, by path; nil if the caller needs none
}

func newTree(root *os.Root, lim Limits, packed int64) *tree {
	return &tree{root: root, lim: lim, packed: packed, names: map[string]entryKind{}, links: map[string]string{}, notExecutable: map[string]string{}}
}

// cleanPath validates the path of an archive entry and returns it in canonical form. The result is empty for the
// archive's top directory.
func (t *tree) cleanPath(name string) (string, error) {
	switch {
	case len(name) > t.lim.Name:
		return "", refused("%q: the path is longer than %d bytes", clip.Text(name), t.lim.Name)
	case strings.ContainsRune(name, 0):
		return "", refused("%q: a zero byte in a name", clip.Text(name))
	case strings.HasPrefix(name, "/"):
		return "", refused("%q: an absolute path", clip.Text(name))
	}
	var parts []string
	for part := range strings.SplitSeq(name, "/") {
		switch {
		case part == "" || part == ".":
		case part == "..":
			return "", refused("%q: the path leads upwards", clip.Text(name))
		case len(part) > 255:
			return "", refused("%q: a name of more than 255 bytes", clip.Text(name))
		default:
			parts = append(parts, part)
		}
	}
	if len(parts) > t.lim.Depth+1 {
		return "", refused("%q: more than %d directories deep", clip.Text(name), t.lim.Depth)
	}
	return strings.Join(parts, "/"), nil
}

// add makes the parent directories of name, and registers name. It refuses a name that is already registered.
func (t *tree) add(name string, k entryKind) error {
	if dir := path.Dir(name); dir != "." {
		if err := t.addDir(dir); err != nil {
			return err
		}
	}
	if t.names[name] != kindNone {
		return refused("%q is in the archive twice", clip.Text(name))
	}
	if len(t.names) >= t.lim.Files {
		return refused("more than %d files", t.lim.Files)
	}
	t.names[name] = k
	return nil
}

// addDir makes a directory and its parents, unless they exist. name must come from cleanPath.
func (t *tree) addDir(name string) error {
	switch t.names[name] {
	case kindDir:
		return nil
	case kindNone:
	default:
		return refused("%q is a directory and something else", clip.Text(name))
	}
	if name == "" {
		return nil
	}
	if err := t.add(name, kindDir); err != nil {
		return err
	}
	t.dirs = append(t.dirs, name)
	if t.root == nil {
		return nil
	}
	return t.root.Mkdir(name, modeUnfinished)
}

// addFile makes a regular file with the content of r. name must come from cleanPath.
func (t *tree) addFile(name string, exec bool, r io.Reader) error {
	if name == "" {
		return refused("a file without a name")
	}
	if err := t.add(name, kindFile); err != nil {
		return err
	}
	limit := t.maxBytes()
	r = io.LimitReader(r, limit-t.bytes+1)
	n, err := t.writeFile(name, exec, r)
	t.bytes += n
	switch {
	case err == nil && t.bytes > t.lim.Bytes:
		return refused("the unpacked package is larger than %s", bytesize.Binary(t.lim.Bytes))
	case err == nil && t.bytes > limit:
		return refused("the package unpacks to more than %d times its size", t.lim.Ratio)
	case err != nil:
		return fmt.Errorf("%s: %w", clip.Text(name), err)
	}
	return nil
}

// maxBytes returns the limit on the total size of the unpacked files.
func (t *tree) maxBytes() int64 { return min(t.lim.Bytes, t.packed*t.lim.Ratio+ratioExemptBytes) }

// isMachO reports whether a file begins like a macOS executable. Universal binaries share their magic number with Java class
// files. The next field tells them apart: a count of architectures is below 16, and a Java version number is not.
func isMachO(head []byte) bool {
	return len(head) >= 8 && (string(head[:4]) == "\xcf\xfa\xed\xfe" || string(head[:7]) == "\xca\xfe\xba\xbe\x00\x00\x00" && head[7] < 16)
}

func (t *tree) writeFile(name string, exec bool, r io.Reader) (n int64, err error) {
	if t.root == nil {
		head, body := peek(r)
		switch t.notExecutable[name] = textfile.DescribeBadShebang(head); {
		case isMachO(head):
			t.notExecutable[name] = "is a program for macOS; build it for Linux, as with GOOS=linux"
		case t.notExecutable[name] == "" && !exec:
			t.notExecutable[name] = "is not executable; chmod +x it before you pack it"
		}
		if t.heads != nil {
			t.heads[name] = string(head[:min(len(head), programHeadSize)])
		}
		if t.sums == nil {
			return io.Copy(io.Discard, body)
		}
		sum := sha256.New()
		n, err = io.Copy(sum, body)
		t.sums[name] = fmt.Sprintf("%x %t", sum.Sum(nil)[:12], exec)
		return n, err
	}

	f, err := t.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0, err
	}
	t.out.w = f
	n, err = io.Copy(t.out, r)
	mode := modeFile
	if exec {
		mode = modeExec
	}
	return n, errors.Join(err, f.Chmod(mode), f.Close())
}

// symlink validates and records a symbolic link, which is created after all other entries. The target must be relative and
// stay inside the package. It may have ".." only at its beginning, because a ".." that follows another symlink could lead
// outside.
func (t *tree) symlink(name, target string) error {
	if name == "" {
		return refused("a link without a name")
	}
	switch {
	case target == "" || len(target) > t.lim.Name || strings.ContainsRune(target, 0):
		return refused("link %q: its target cannot be used", clip.Text(name))
	case strings.HasPrefix(target, "/"):
		return refused("link %q leads to %q: only relative links inside the package are allowed", clip.Text(name), clip.Text(target))
	}

	up, down := 0, false
	for part := range strings.SplitSeq(target, "/") {
		switch {
		case part == "" || part == ".":
		case part != "..":
			down = true
		case down:
			return refused("link %q leads to %q: .. may only stand at the beginning", clip.Text(name), clip.Text(target))
		default:
			up++
		}
	}
	if up > strings.Count(name, "/") {
		return refused("link %q leads to %q, out of the package", clip.Text(name), clip.Text(target))
	}

	if err := t.add(name, kindLink); err != nil {
		return err
	}
	t.links[name] = target
	return nil
}

// hardlink makes a second name of a file that is in the tree already.
func (t *tree) hardlink(name, target string) error {
	if name == "" || t.names[target] != kindFile {
		return refused("hard link %q leads to %q, which is not an earlier file of the package", clip.Text(name), clip.Text(target))
	}
	if err := t.add(name, kindFile); err != nil {
		return err
	}
	if t.root == nil {
		if t.notExecutable[name] = t.notExecutable[target]; t.sums != nil {
			t.sums[name] = t.sums[target]
		}
		if t.heads != nil {
			t.heads[name] = t.heads[target]
		}
		return nil
	}
	return t.root.Link(target, name)
}

// finish makes the links and makes the directories read-only.
func (t *tree) finish() error {
	if t.root == nil {
		return nil
	}
	for name, target := range t.links {
		if err := t.root.Symlink(target, name); err != nil {
			return err
		}
	}

	for name := range t.links {
		// A dangling link is harmless; os.Root detects a link that leads out.
		if _, err := t.root.Stat(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return refused("link %q: %v", clip.Text(name), err)
		}
	}

	slices.Reverse(t.dirs) // the deepest first
	for _, dir := range t.dirs {
		if err := t.root.Chmod(dir, modeDir); err != nil {
			return err
		}
	}
	return nil
}
