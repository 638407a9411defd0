package model

import (
	"path"
	"slices"
	"strings"
)

var (
	windowsPath = pattern(`^(\pL:|\\\\)`)
	remotePath  = pattern(`://|^(service:|github\.com/|git@)`)
	// shortVolume matches [SOURCE:]TARGET[:OPTIONS]. Compose takes each single letter before a colon
	// for a Windows drive. Here that needs a target after it, so that v:/data is a volume.
	shortVolume = pattern(`^(?:(\pL:[^:]*):(/[^:]*)|([^:]+):([^:]+))(?::([^:]+))?$|^([^:]+)$`)
)

// within returns the path p of a file in dir as a path of the project.
func within(dir, p string) string {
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

func (d *document) localPath(n *Node) { n.rewrite(within(d.dir, n.Text)) }

func (d *document) context(n *Node) {
	if !remotePath().MatchString(n.Text) {
		d.localPath(n)
	}
}

func (d *document) shortVolume(n *Node) {
	if !n.Scalar {
		return
	}
	m := shortVolume().FindStringSubmatchIndex(n.Text)
	if m == nil {
		d.invalid(n, "has %s; write SOURCE:TARGET or SOURCE:TARGET:ro, and set each variable in it", n.quoted())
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
		n.assume("type", "bind")
		n.ensure("bind")
	} else {
		n.assume("type", "volume")
	}
	if source.Text != "" {
		n.add("source", source)
	}
	n.add("target", target)
	for option := range strings.SplitSeq(group(5).Text, ",") {
		switch {
		case option == "ro":
			n.assume("read_only", "true")
		case option == "rw":
			n.remove("read_only")
		case option == "nocopy":
			n.ensure("volume").assume("nocopy", "true")
		case option == "z" || option == "Z":
			n.ensure("bind").assume("selinux", option)
		case slices.Contains([]string{"private", "shared", "slave"}, strings.TrimPrefix(option, "r")):
			n.ensure("bind").assume("propagation", option)
		}
	}
}

func (d *document) volume(n *Node) {
	source, target := n.Get("source"), n.Get("target")
	switch kind := n.Get("type").String(); {
	case !slices.Contains([]string{"bind", "volume", "tmpfs", "image", "cluster", "npipe"}, kind):
		d.invalid(n, "has an item without a valid type; write type: volume, bind or tmpfs")
	case target.String() == "":
		d.invalid(n, "has an item without a target; add the path in the container")
	case kind == "bind" && source.String() == "":
		d.invalid(n, "has a bind without a source; add the path, and set each variable in it")
	default:
		if target.rewrite(path.Clean(target.Text)); kind == "bind" {
			d.localPath(source)
		}
		if bind := n.Get("bind"); bind != nil {
			bind.assume("create_host_path", "true")
		}
	}
}

// boundVolume resolves the directory of a volume that the local driver binds.
func (d *document) boundVolume(n *Node) {
	if device := n.Get("driver_opts", "device"); device != nil && n.Get("driver").String() == "local" && n.Get("driver_opts", "o").String() == "bind" {
		d.localPath(device)
	}
}
