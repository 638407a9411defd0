//go:build linux

package transfer

import (
	"bytes"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// maxXattrs bounds the bytes of the names of a file's attributes, and of each value.
const maxXattrs = 64 << 10

// isPortableXattr reports whether an attribute belongs to the app's data. Others, such as the labels of
// SELinux, mean something on one host alone.
func isPortableXattr(name string) bool {
	return strings.HasPrefix(name, "user.") || strings.HasPrefix(name, "system.posix_acl_") || name == "security.capability"
}

// readXattrs returns the portable extended attributes of an open file. It skips attributes that it cannot read.
func readXattrs(fd int) (out []xattr) {
	if n, err := unix.Flistxattr(fd, nil); n <= 0 || err != nil {
		return nil
	}

	buf := make([]byte, maxXattrs)
	n, err := unix.Flistxattr(fd, buf)
	if err != nil {
		return nil
	}

	value, size := make([]byte, maxXattrs), 0
	for name := range bytes.SplitSeq(buf[:n], []byte{0}) {
		if !isPortableXattr(string(name)) {
			continue
		}
		n, err := unix.Fgetxattr(fd, string(name), value)
		if size += len(name) + max(n, 0); err == nil && size < maxFrame/2 {
			out = append(out, xattr{string(name), slices.Clone(value[:n])})
		}
	}

	// An ACL may forbid further writes, so user attributes come first.
	slices.SortFunc(out, func(a, b xattr) int { return strings.Compare(b.Name, a.Name) })
	return out
}

// writeXattrs gives an open file these attributes and no others. A file system without
// attributes keeps none.
func writeXattrs(fd int, want []xattr) {
	existing := readXattrs(fd)
	for _, x := range existing {
		if !slices.ContainsFunc(want, func(w xattr) bool { return w.Name == x.Name }) {
			_ = unix.Fremovexattr(fd, x.Name)
		}
	}
	for _, x := range want {
		same := func(h xattr) bool { return h.Name == x.Name && bytes.Equal(h.Value, x.Value) }
		if isPortableXattr(x.Name) && !slices.ContainsFunc(existing, same) {
			_ = unix.Fsetxattr(fd, x.Name, x.Value, 0)
		}
	}
}
