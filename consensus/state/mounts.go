package state

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/hostconfig"
	"github.com/ganglion-mesh/ganglion/internal/lib/radix"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// HostPaths is the agent setting host_paths: the host directories at and below which copies may mount. An entry that
// ends in ":ro" allows only read-only mounts.
type HostPaths []string

const readOnlySuffix = ":ro"

// SplitHostPath returns the parts of an entry of HostPaths.
func SplitHostPath(entry string) (dir string, readOnly bool) {
	dir, readOnly = strings.CutSuffix(entry, readOnlySuffix)
	return path.Clean(strings.TrimSuffix(dir, ":rw")), readOnly
}

// JoinHostPath returns an entry of HostPaths.
func JoinHostPath(dir string, readOnly bool) string {
	switch {
	case readOnly:
		return dir + readOnlySuffix
	case strings.HasSuffix(dir, readOnlySuffix) || strings.HasSuffix(dir, ":rw"):
		return dir + "/"
	}
	return dir
}

// Check returns why an agent cannot use h, or nil.
func (h HostPaths) Check() error {
	return hostconfig.WrapErrorWithKey("host_paths", hostconfig.CheckPaths(h))
}

// WithDefaults returns h with the paths that every host allows.
func (h HostPaths) WithDefaults() HostPaths {
	return append(HostPaths{"/etc/localtime:ro", "/etc/timezone:ro"}, h...)
}

// Allows reports whether an entry permits mounting the clean path p. It does not resolve symbolic links.
func (h HostPaths) Allows(p string, readOnly bool) bool {
	return slices.ContainsFunc(h, func(entry string) bool {
		dir, onlyRead := SplitHostPath(entry)
		return (readOnly || !onlyRead) && (dir == "/" || strings.HasPrefix(p+"/", dir+"/"))
	})
}

// IsDevice reports whether a clean path is below /dev. Hosts report whether such a path exists, even if host_paths does
// not allow it.
func IsDevice(p string) bool { return strings.HasPrefix(p, "/dev/") }

// HostPath is a host's report on one path that an app mounts or uses as a device.
type HostPath struct {
	Path    string `json:"path"`
	Real    string `json:"real,omitempty"` // the path with symbolic links resolved, if it has any
	Missing bool   `json:"missing,omitempty"`
	Fault   string `json:"fault,omitempty"` // the error that makes the path count as missing, although it may exist
	// Readable and Writable report whether host_paths allows the path after symbolic links are resolved.
	Readable bool `json:"readable,omitempty"`
	Writable bool `json:"writable,omitempty"`
	// Agents is set if the path holds the agent's own files. AboveAgents is set if the path is an ancestor of a directory
	// with such files.
	Agents      bool `json:"agents,omitempty"`
	AboveAgents bool `json:"above_agents,omitempty"`
	// Empty reports whether the path is a directory without files.
	Empty   bool    `json:"empty,omitempty"`
	Storage Storage `json:"storage,omitempty"`
}

// Storage says where the writes to a path of a host end up.
type Storage string

// The kinds of storage.
const (
	StorageLocal   Storage = ""        // files that only this host has
	StorageNetwork Storage = "network" // files on a network file system
	StorageNone    Storage = "none"    // no files: a socket, a pipe, a device or an interface of the kernel
)

// HostPathsObs is a host's report on the file system paths that apps want to mount: which are allowed, and which exist.
type HostPathsObs struct {
	Allowed HostPaths
	Found   []HostPath // sorted by Path

	Settings *SettingsReport // the host's report on where its settings come from
	// Supposed marks a simulated report, whose allow list comes from settings that the host has not applied yet. A path is
	// then assumed to exist unless the host has reported it missing.
	Supposed bool
}

// Find returns the report on a path. known is false if the host has yet to give one, or o is nil.
func (o *HostPathsObs) Find(path string) (p HostPath, known bool) {
	if o == nil {
		return p, false
	}
	i, known := slices.BinarySearchFunc(o.Found, path, func(p HostPath, want string) int { return strings.Compare(p.Path, want) })
	if known {
		p = o.Found[i]
	}
	return p, known
}

// MountRefusal explains why a host cannot provide the mounts of a copy. The zero value means that it can.
type MountRefusal struct {
	Text string // completes the sentence "the host is …"
	// Forbidden is true if the host does not permit the mount. Pending is true if the host has not yet reported whether the
	// path exists.
	Forbidden, Pending bool
}

// Sentence returns the refusal as a sentence that does not name the host: "the host is …".
func (r MountRefusal) Sentence() string { return "the host is " + r.Text }

// Refuses returns why the named host cannot provide the mounts. If o is nil, it accepts all mounts.
func (o *HostPathsObs) Refuses(host string, mounts map[string]intent.Mount) (why MountRefusal) {
	if o == nil || len(mounts) == 0 {
		return why
	}

	var neededEntries HostPaths
	var denied string // the first mount that host_paths forbids
	var missing []string
	allowed := o.Allowed.WithDefaults()
	deny := func(what, dir string, readOnly bool) {
		if denied = cmp.Or(denied, what); !neededEntries.Allows(dir, readOnly) {
			neededEntries = append(neededEntries, JoinHostPath(dir, readOnly))
		}
	}

	for _, mountPoint := range slices.Sorted(maps.Keys(mounts)) {
		m := mounts[mountPoint]
		switch p, known := o.Find(m.Host); {
		case p.Agents:
			return MountRefusal{Text: fmt.Sprintf("not allowed to mount %s (it has files of the agent of %s; mount another path)", m.Host, host), Forbidden: true}
		case p.AboveAgents && !m.ReadOnly:
			return MountRefusal{
				Text: fmt.Sprintf("not allowed to mount %s for writing (the agent of %s has files below it; add read_only = true, or mount a directory in it)",
					m.Host, host), Forbidden: true,
			}
		case !allowed.Allows(m.Host, true):
			deny(m.Host, m.Host, m.ReadOnly)
		case !allowed.Allows(m.Host, m.ReadOnly):
			deny(m.Host+" for writing", m.Host, false)
		case o.Supposed && !p.Missing:
		case !known:
			why = cmp.Or(why, MountRefusal{Text: "yet to report on " + m.Host, Pending: true})
		case !p.Readable || !p.Writable && !m.ReadOnly:
			real := cmp.Or(p.Real, m.Host)
			deny(m.Host+", which leads to "+real, real, m.ReadOnly)
		case p.Fault != "":
			why = cmp.Or(why, MountRefusal{Text: fmt.Sprintf("unable to read %s (on %s: %s)", m.Host, host, p.Fault)})
		case p.Missing && !m.Optional && !slices.Contains(missing, m.Host):
			missing = append(missing, m.Host)
		}
	}

	switch {
	case len(neededEntries) > 0:
		return MountRefusal{
			Forbidden: true, Text: fmt.Sprintf("not allowed to mount %s (%s)",
				denied, SourceOf(o.Settings).ExplainHowToSet(host, "host_paths", slices.Concat(o.Allowed, neededEntries).formatHCL())),
		}
	case why.Text != "", len(missing) == 0:
		return why
	case len(missing) == 1:
		return MountRefusal{Text: fmt.Sprintf("without %s (it does not exist on %s; create it)", missing[0], host)}
	}
	return MountRefusal{Text: fmt.Sprintf("without %s (they do not exist on %s; create them)", strings.Join(missing, ", "), host)}
}

// formatHCL returns h as a list in HCL.
func (h HostPaths) formatHCL() string {
	quoted := make([]string, len(h))
	for i, entry := range h {
		quoted[i] = strings.NewReplacer("${", "$${", "%{", "%%{").Replace(strconv.Quote(entry))
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

// PathsOf returns the sorted host paths that an app mounts or uses as devices.
func PathsOf(app intent.App) (paths []string) {
	for _, m := range app.Mounts {
		paths = append(paths, m.Host)
	}
	for _, device := range app.Run.Devices {
		path, _ := syntax.SplitDevice(device)
		paths = append(paths, path)
	}
	slices.Sort(paths)
	return paths
}

// MountedPaths returns the sorted host paths that apps mount or use as devices. It includes the old app versions that are
// stored for rollback.
func MountedPaths(s *State) (paths []string) {
	for app := range radix.Values(s.apps) {
		for version := range app.Versions { // order does not matter
			paths = append(paths, PathsOf(app.Versions[version])...)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}
