package model

import (
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

var (
	windowsPath = lazyregexp.New(`^(\pL:|\\\\)`)
	remotePath  = lazyregexp.New(`://|^(service:|github\.com/|git@)`)
	// shortVolumeForm matches [SOURCE:]TARGET[:OPTIONS]. Compose takes each single letter before a colon for a Windows
	// drive. Here a drive must be followed by a path and a target, so that v:/data is the volume v.
	shortVolumeForm = lazyregexp.New(`^(?:(\pL:[^:]*):(/[^:]*)|([^:]+):([^:]+))(?::([^:]+))?$|^([^:]+)$`)
)

// resolvePath converts a path p that is relative to dir to the form that Project uses for local paths.
func resolvePath(dir, p string) string {
	switch {
	case p == "" || p[0] == '/' || p[0] == '~' || windowsPath().MatchString(p):
		return p
	case dir[0] == '~':
		return "~/" + path.Join(".", dir[1:], p)
	}
	if p = path.Join(dir, p); p == "." || p == ".." || p[0] == '/' || strings.HasPrefix(p, "../") {
		return p
	}
	return "./" + p
}

func (d *document) resolveLocalPath(n *Node) { n.setText(resolvePath(d.dir, n.Text)) }

func (d *document) resolveBuildContext(n *Node) {
	if !remotePath().MatchString(n.Text) {
		d.resolveLocalPath(n)
	}
}

func (d *document) expandShortVolume(n *Node) {
	if !n.Scalar {
		return
	}
	m := shortVolumeForm().FindStringSubmatchIndex(n.Text)
	if m == nil {
		d.failAtCurrentPath(n, "has %s; write SOURCE:TARGET or SOURCE:TARGET:ro, and set each variable in it", n.quoted())
		return
	}

	text := n.detach()
	group := func(i int) *Node { return text.slice(m[2*i], m[2*i+1]) }
	source, target := group(3), group(4)
	if m[2] >= 0 {
		source, target = group(1), group(2)
	} else if m[12] >= 0 {
		target = group(6)
	}

	if source.Text != "" && strings.ContainsAny(source.Text[:1], "./~") || windowsPath().MatchString(source.Text) {
		n.setDefault("type", "bind")
		n.ensureEntry("bind")
	} else {
		n.setDefault("type", "volume")
	}
	if source.Text != "" {
		n.add("source", source)
	}
	n.add("target", target)

	for option := range strings.SplitSeq(group(5).Text, ",") {
		switch {
		case option == "ro":
			n.setDefault("read_only", "true")
		case option == "rw":
			n.remove("read_only")
		case option == "nocopy":
			n.ensureEntry("volume").setDefault("nocopy", "true")
		case option == "z" || option == "Z":
			n.ensureEntry("bind").setDefault("selinux", option)
		case slices.Contains([]string{"private", "shared", "slave"}, strings.TrimPrefix(option, "r")):
			n.ensureEntry("bind").setDefault("propagation", option)
		}
	}
}

func (d *document) checkVolumeAndAddDefaults(n *Node) {
	source, target := n.Get("source"), n.Get("target")
	switch kind := n.Get("type").String(); {
	case !slices.Contains([]string{"bind", "volume", "tmpfs", "image", "cluster", "npipe"}, kind):
		d.failAtCurrentPath(n, "has an item without a valid type; write type: volume, bind or tmpfs")
	case target.String() == "":
		d.failAtCurrentPath(n, "has an item without a target; add the path in the container")
	case kind == "bind" && source.String() == "":
		d.failAtCurrentPath(n, "has a bind without a source; add the path, and set each variable in it")
	default:
		if target.setText(path.Clean(target.Text)); kind == "bind" {
			d.resolveLocalPath(source)
		}
		if bind := n.Get("bind"); bind != nil {
			bind.setDefault("create_host_path", "true")
		}
	}
}

// resolveBoundVolume resolves the directory of a volume that the local driver bind-mounts.
func (d *document) resolveBoundVolume(n *Node) {
	if device := n.Get("driver_opts", "device"); device != nil && n.Get("driver").String() == "local" && n.Get("driver_opts", "o").String() == "bind" {
		d.resolveLocalPath(device)
	}
}
