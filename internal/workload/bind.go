package workload

import (
	"path"
	"slices"
	"strings"
)

// Bind is a bind mount: a file or a directory of the host that a copy sees at a path of its own. A driver receives the
// files of an app, volumes of other apps and directories of the host in this form. Source exists when the copy starts.
//
// Bind mounts, volumes and tmpfs mounts may be nested. A missing mount point is created, even if it lies in the source
// directory of an outer bind mount.
type Bind struct {
	// Source is the trusted part of the path on the host: no copy can change it, so it may contain symlinks.
	Source string `json:"source"`
	// Below is an optional subpath of Source: the mounted path is Source/Below. This part is untrusted, because a copy could
	// replace it with a symlink to anywhere on the host. So the start fails if it contains a symlink.
	Below    string `json:"below,omitempty"`
	Path     string `json:"path"`
	ReadOnly bool   `json:"read_only,omitempty"`
	// Fill populates an empty source directory with the files and the owner that the image has at Path. It requires the
	// field Below to be set.
	Fill bool `json:"fill,omitempty"`
	// Host marks a source path that ganglion does not manage. Such a mount is recursive: it includes the file systems
	// mounted below the source. If ReadOnly is also set, ganglion creates no mount points inside it.
	Host bool `json:"host,omitempty"`
	// Hide lists directories inside the bind mount that appear empty to the copy. The paths are relative, and contain no
	// symlinks.
	Hide []string `json:"hide,omitempty"`
}

// Equal reports whether two binds are the same.
func (b Bind) Equal(o Bind) bool {
	return b.Source == o.Source && b.Below == o.Below && b.Path == o.Path && b.ReadOnly == o.ReadOnly &&
		b.Fill == o.Fill && b.Host == o.Host && slices.Equal(b.Hide, o.Hide)
}

// HostPath returns the path of the bind's files on the host.
func (b Bind) HostPath() string { return path.Join(b.Source, b.Below) }

// Covers reports whether p, a clean path in the copy, is at or below the bind's Path.
func (b Bind) Covers(p string) bool { return strings.HasPrefix(p+"/", b.Path+"/") }

// ToHostPath translates p, a clean path inside a copy that runs no image, through the copy's bind mounts to the path on the
// host.
func (s Spec) ToHostPath(p string) string {
	for _, b := range slices.Backward(s.Binds) {
		if b.Covers(p) {
			return b.HostPath() + p[len(b.Path):]
		}
	}
	return p
}
