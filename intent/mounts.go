package intent

import (
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Mount is a bind mount of a directory or a file of the host. Its key in App.Mounts is the path at which the copy sees
// it. A copy runs only on a host that has the path, and whose agent.hcl allows the mount.
type Mount struct {
	Host     string `json:"host"`                // an absolute path on the host
	ReadOnly bool   `json:"read_only,omitempty"` // the copy cannot write there
	Optional bool   `json:"optional,omitempty"`  // if a host lacks the path, the copy runs there without the mount
	// SameOnAllHosts declares that each host has the same files at this path, or that the files do not matter. A copy that
	// writes there may then move to another host.
	SameOnAllHosts bool `json:"same_on_all_hosts,omitempty"`
}

// mountsForVersionHash returns the mounts without the fields that only placement reads.
func mountsForVersionHash(mounts map[string]Mount) map[string]Mount {
	out := maps.Clone(mounts)
	for mountPath, m := range out {
		m.SameOnAllHosts = false
		out[mountPath] = m
	}
	return out
}

func normalizeMounts(mounts map[string]Mount) map[string]Mount {
	if len(mounts) == 0 {
		return mounts
	}

	out := make(map[string]Mount, len(mounts))
	for _, mountPath := range sortedKeys(mounts) {
		m := mounts[mountPath]
		if path.IsAbs(m.Host) {
			m.Host = path.Clean(m.Host)
		}
		_, twice := mounts[path.Clean(mountPath)] // two spellings of one path stay apart, so that checkMounts refuses them
		if _, taken := out[path.Clean(mountPath)]; path.IsAbs(mountPath) && !twice && !taken {
			mountPath = path.Clean(mountPath)
		}
		out[mountPath] = m
	}
	return out
}

// checkMounts validates the app's bind mounts. The app's defaults must already be filled in.
func (a App) checkMounts(f field) {
	if len(a.Mounts) > maxMounts {
		f.fail("%d mounts; at most %d are allowed; mount a directory above several of them", len(a.Mounts), maxMounts)
		return
	}

	for _, mountPath := range sortedKeys(a.Mounts) {
		m, f := a.Mounts[mountPath], f.key(mountPath)
		if m.Host == "" {
			f.at("host").fail("name the path on the host, as in host = \"/srv/music\"")
		} else {
			checkMountPath(f.at("host"), m.Host)
		}
		if !checkMountPath(f, mountPath) {
			continue
		}

		_, isFile := a.Files[mountPath]
		switch {
		case mountPath != path.Clean(mountPath):
			f.fail("another mount has the path %s; remove one of them", syntax.Quote(path.Clean(mountPath)))
		case mountPath == "/":
			f.fail("a mount cannot take the place of /; name a directory, as in /host")
		case pathtree.Within(mountPath, "/proc"):
			f.fail("each copy has a /proc of its own; name another path, as in /host/proc")
		case a.Run.Image == "" && (pathtree.Within(mountPath, "/sys") || pathtree.Within(mountPath, "/dev")):
			f.fail("a program without an image sees /dev and /sys of its host; remove the mount")
		case isFile, slices.ContainsFunc(a.Run.Tmpfs, func(t Tmpfs) bool { return t.Path == mountPath }),
			slices.ContainsFunc(slices.Collect(maps.Values(a.Volumes)), func(v Volume) bool { return v.Path == mountPath }):
			f.fail("a volume, a file or a tmpfs has the same path; remove one of them")
		}
	}
}

// checkMountPath reports whether a path of a mount is well-formed.
func checkMountPath(f field, p string) bool {
	before := len(f.collector.problems)
	switch f.checkText(p, syntax.MaxText); {
	case len(f.collector.problems) > before:
	case strings.ContainsFunc(p, unicode.IsControl):
		f.fail("%s has a control character; remove it", syntax.Quote(p))
	case strings.Contains(p, "${"):
		f.fail("%s: the path of a mount has no placeholders; write it out", syntax.Quote(p))
	case !path.IsAbs(p):
		f.fail("%s is not an absolute path, as in /srv/music; a file beside the declaration needs a file block", syntax.Quote(p))
	}
	return len(f.collector.problems) == before
}
