package workload

import (
	"path"
	"slices"
	"strings"
)

// Bind is a bind mount: a file or a directory of the host that a copy sees at a path of its own. A driver receives the
// files of an app, volumes of other apps and directories of the host in this form. Source exists when the copy starts.
//
// Binds, volumes and tmpfs may lie in one another. A missing mount point is made, also in the
// source of an outer bind.
type Bind struct {
	// Source is a path that no copy can change. It may pass through links.
	Source string `json:"source"`
	// Below is a relative path that is appended to Source, and that copies may write to. A symlink in it fails the start.
	Below    string `json:"below,omitempty"`
	Path     string `json:"path"`
	ReadOnly bool   `json:"read_only,omitempty"`
	// Fill gives an empty directory the files and the owner that the image has at Path. It needs Below.
	Fill bool `json:"fill,omitempty"`
	// Host marks a path of the host that ganglion does not manage. The bind then includes the file systems that are
	// mounted below it, and no mount point is created inside a read-only one.
	Host bool `json:"host,omitempty"`
	// Hide lists directories in the bind that the copy sees empty, relative and without links.
	Hide []string `json:"hide,omitempty"`
}

// Equal reports whether two binds are the same.
func (b Bind) Equal(o Bind) bool {
	return b.Source == o.Source && b.Below == o.Below && b.Path == o.Path && b.ReadOnly == o.ReadOnly &&
		b.Fill == o.Fill && b.Host == o.Host && slices.Equal(b.Hide, o.Hide)
}

// OnHost returns the path of the bind's files on the host.
func (b Bind) OnHost() string { return path.Join(b.Source, b.Below) }

// Covers reports whether p, a clean path in the copy, is at or below the bind's Path.
func (b Bind) Covers(p string) bool { return strings.HasPrefix(p+"/", b.Path+"/") }

// OnHost translates p, a clean path as a copy without an image sees it, to the path on the host.
func (s Spec) OnHost(p string) string {
	for _, b := range slices.Backward(s.Binds) {
		if b.Covers(p) {
			return b.OnHost() + p[len(b.Path):]
		}
	}
	return p
}
