package spec

import (
	"cmp"

	"github.com/ganglion-mesh/ganglion/intent"
)

// VolumeDirs returns the data directories of the app's own volumes, relative to the copy's directory and ordered by volume
// name.
func VolumeDirs(a intent.App) (dirs []string) {
	for _, name := range a.OwnVolumes() {
		dirs = append(dirs, a.VolumeDir(name))
	}
	return dirs
}

// WithVolumesOf returns the app with its volumes replaced by those of the given version. Volumes without a path are not
// versioned, so they stay. The settings Mirror, Backup, KeepFirst, Owner and Mode also keep their current values.
func WithVolumesOf(a intent.App, made intent.App) intent.App {
	volumes := make(map[string]intent.Volume)
	for name, v := range a.Volumes {
		if v.Path == "" {
			if other := made.Volumes[name]; other.Path == "" {
				v.Source = other.Source
			}
			volumes[name] = v
		}
	}

	_, mirrored := a.Mirror()
	_, backedUp := a.Backup()
	for name, v := range made.Volumes {
		if v.Path == "" {
			continue
		}
		if current, stillDeclared := a.Volumes[name]; (stillDeclared || mirrored || backedUp) && v.From == "" {
			if v.Mirror, v.Backup = current.Mirror, current.Backup; v.OnLoss == intent.OnLossMirror || current.OnLoss == intent.OnLossMirror {
				v.OnLoss = cmp.Or(current.OnLoss, intent.OnLossWait)
			}
			if current.Source != "" {
				v.KeepFirst = current.KeepFirst
			}
			if stillDeclared && made.Run.Image != "" {
				v.Owner, v.Mode = current.Owner, current.Mode
			}
		}
		volumes[name] = v
	}

	a.Volumes = nil
	if len(volumes) > 0 {
		a.Volumes = volumes
	}
	return a
}
