package intent

import (
	"path"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Volume is data that a copy of an app writes and needs again. The data stays on the host
// where the copy first ran, and so does the copy.
type Volume struct {
	// Path is the directory under which the copy sees the volume. Default: the copy's
	// STATE_DIR. At most one volume of an app has no path.
	Path   string `json:"path,omitempty"`
	OnLoss string `json:"on_loss,omitempty"` // policy for the loss of the host with the data: OnLossWait (the default), OnLossEmpty or OnLossMirror

	Mirror *Mirror `json:"mirror,omitempty"`
	Backup *Backup `json:"backup,omitempty"`

	// Shared gives all copies of the app the files of copy 0, and lets other apps mount them.
	Shared bool `json:"shared,omitempty"`
	// From makes this volume mount a shared volume instead of holding its own data: "APP" for that app's volume of the same
	// name, or "APP:VOLUME". The apps then form a group on one host.
	From     string `json:"from,omitempty"`
	Subdir   string `json:"subdir,omitempty"`    // mounts only this subdirectory of the volume that From names
	ReadOnly bool   `json:"read_only,omitempty"` // the copy cannot write there
	// Source is a local directory with the volume's initial files. A later apply copies changed files into the volume,
	// except those that the app has changed itself. apply replaces the path by a digest, sha256:….
	Source string `json:"source,omitempty"`
	// KeepFirst protects the volume's initial files from deletion, since they may hold app data. They stay in the volume
	// even if they are later removed from Source.
	KeepFirst bool `json:"keep_first,omitempty"`
	// File is the name of the volume's only file. Source is then a file, and the copy sees it at Path.
	File string `json:"file,omitempty"`
	// Owner is the UID or UID:GID that owns a new volume: its directory, or its single file if File is set. It applies if
	// the copy starts as root. Setting Owner or Mode also stops the image's files from being copied into a new volume.
	Owner string `json:"owner,omitempty"`
	Mode  string `json:"mode,omitempty"` // octal permissions of a new volume's directory, or of its single file if File is set
}

// BeginsEmpty reports whether a copy may start without its data on another host when the host that has the data is
// lost. All of the app's own volumes must have OnLossEmpty.
func (a App) BeginsEmpty() bool {
	for _, v := range a.Volumes {
		if v.From == "" && v.OnLoss != OnLossEmpty {
			return false
		}
	}
	return a.KeepsData()
}

// VolumeDir returns where the data of a volume is, relative to the directory of a copy.
func (a App) VolumeDir(name string) string {
	if a.Volumes[name].Path == "" {
		return "state"
	}
	return "volumes/" + name
}

// volumePaths returns the path of each volume that has one, by name. A volume without a path is left out, because it
// does not affect the copy's process.
func volumePaths(volumes map[string]Volume) map[string]string {
	var out map[string]string
	for name, v := range volumes {
		if v.Path != "" {
			if out == nil {
				out = make(map[string]string)
			}
			out[name] = v.Path
		}
	}
	return out
}

// volumesForVersionHash returns each volume reduced to the fields that decide which files a copy sees. Volumes that set none of
// these fields are left out.
func volumesForVersionHash(volumes map[string]Volume) map[string]Volume {
	out := map[string]Volume{}
	for name, v := range volumes {
		if view := (Volume{Shared: v.Shared, From: v.From, Subdir: v.Subdir, ReadOnly: v.ReadOnly, Source: v.Source, File: v.File}); view != (Volume{}) {
			out[name] = view
		}
	}
	return out
}

func normalizeVolumes(volumes map[string]Volume) map[string]Volume {
	if len(volumes) == 0 {
		return volumes
	}
	out := make(map[string]Volume, len(volumes))
	for name, v := range volumes {
		setDefault(&v.OnLoss, OnLossWait)
		v.Mirror, v.Backup = mapPointer(v.Mirror, Mirror.withDefaults), mapPointer(v.Backup, Backup.withDefaults)
		if path.IsAbs(v.Path) {
			v.Path = path.Clean(v.Path)
		}
		if v.Subdir = path.Clean(v.Subdir); v.Subdir == "." {
			v.Subdir = ""
		}
		v.Mode = normalizeMode(v.Mode)
		out[name] = v
	}
	return out
}

// systemPaths are the kernel's directories. No volume or file may be at or below one of them.
var systemPaths = []string{"/proc", "/sys", "/dev"}

func (a App) checkVolumes(f field) {
	if len(a.Volumes) > MaxVolumes {
		f.fail("%d volumes; at most %d are allowed", len(a.Volumes), MaxVolumes)
		return
	}

	seen := make(map[string]string) // names of the volumes checked so far, by mount path
	for _, name := range sortedKeys(a.Volumes) {
		v, at := a.Volumes[name], f.key(name)
		if err := syntax.CheckName(name); err != nil {
			at.fail("%v", err)
			continue
		}
		at.at("on_loss").checkOneOf(v.OnLoss, OnLossWait, OnLossEmpty, OnLossMirror)
		v.checkContent(at, a)
		if !v.checkPath(at.at("path")) {
			continue
		}

		for _, other := range sortedKeys(seen) {
			switch {
			case v.Path == "" && other == "":
				at.fail("volume %s has no path either; only one volume can be STATE_DIR", syntax.Quote(seen[other]))
			case a.Run.Image != "" && v.Path != other: // an app with an image may mount one volume inside another
			case v.Path != "" && other != "" && (pathtree.Within(v.Path, other) || pathtree.Within(other, v.Path)):
				at.at("path").fail("%s and the path %s of volume %s lie in one another; give them separate directories", syntax.Quote(v.Path), syntax.Quote(other), syntax.Quote(seen[other]))
			}
		}
		seen[v.Path] = name
	}
	a.checkMirrors(f)
}

// checkContent validates the fields that describe the initial content of a volume.
func (v Volume) checkContent(f field, a App) {
	File{Owner: v.Owner, Mode: v.Mode}.checkModeAndOwner(f)
	for _, setting := range [][2]string{{"file", v.File}, {"owner", v.Owner}, {"mode", v.Mode}} {
		if setting[1] != "" && (a.Run.Image == "" || v.Path == "" || v.From != "") {
			f.at(setting[0]).fail("%s is for a volume of an image, with a path and without from; remove it", setting[0])
		}
	}
	switch file := f.at("file"); {
	case v.File == "":
	case !plainFileName().MatchString(v.File):
		file.fail("%s is not the name of a file; write one like settings.json", syntax.Quote(v.File))
	case v.Source == "":
		file.fail("the file needs its first content; name a local file as source")
	case v.Shared:
		file.fail("a single file cannot be shared; share its directory")
	}
}

var plainFileName = lazyregexp.New(`^\w[\w.-]{0,99}$`)

// checkPath validates the path of a volume, and reports whether it is valid.
func (v Volume) checkPath(f field) bool {
	before := len(f.collector.problems)
	f.checkText(v.Path, syntax.MaxText)
	switch {
	case v.Path == "" || len(f.collector.problems) > before:
	case strings.Contains(v.Path, "$"):
		f.fail("%s: a path has no variables; leave path out to use STATE_DIR", syntax.Quote(v.Path))
	case !path.IsAbs(v.Path):
		f.fail("%s is not an absolute path, as in /var/lib/redis; leave path out to use STATE_DIR", syntax.Quote(v.Path))
	case v.Path == "/":
		f.fail("a volume cannot take the place of /; name a directory, as in /var/lib/redis")
	default:
		for _, p := range systemPaths {
			if pathtree.Within(v.Path, p) {
				f.fail("%s belongs to the kernel; name a directory for data, as in /var/lib/redis", syntax.Quote(v.Path))
			}
		}
	}
	return len(f.collector.problems) == before
}
