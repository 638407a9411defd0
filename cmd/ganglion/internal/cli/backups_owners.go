package cli

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// The mirrors, backups and proofs of a volume belong to the app that stores it. This file lets users name them by any app
// that mounts the volume. A target with a copy number always means the copy's own data.

// volumeUser is an app, together with the other apps whose volumes it mounts.
type volumeUser struct {
	target
	spec    intent.App
	lenders []intent.App
}

// findVolumeUser looks up the apps whose volumes a target mounts. It leaves out those that it cannot read, so that the
// command itself reports an unknown app or a missing right.
func (c *cli) findVolumeUser(ctx context.Context, t target) volumeUser {
	declared := func(name string) (intent.App, bool) {
		in, err := c.mesh().Stale().Declared(ctx, client.Selection{Name: name})
		if err != nil || len(in.Apps) != 1 {
			return intent.App{}, false
		}
		return in.Apps[0], true
	}

	u := volumeUser{target: t}
	if t.copy == "" && syntax.CheckName(t.app) == nil {
		u.spec, _ = declared(t.app)
	}
	for _, name := range u.spec.Partners() {
		if len(u.volumesMountedFrom(name)) == 0 {
			continue
		}
		if lender, ok := declared(name); ok {
			u.lenders = append(u.lenders, lender)
		}
	}
	return u
}

// volumesMountedFrom returns the volumes of another app that the app mounts, by the names that they have there.
func (u volumeUser) volumesMountedFrom(app string) (volumes []string) {
	for name, v := range u.spec.Volumes {
		if lender, volume, _ := v.Lender(name); lender == app {
			volumes = append(volumes, volume)
		}
	}
	return volumes
}

// backedUp returns the apps that declare a backup of the app's volumes, with the app itself first. If there is none, it
// returns the target.
func (u volumeUser) backedUp() (targets []target) {
	for _, app := range append([]intent.App{u.spec}, u.lenders...) {
		if _, ok := app.Backup(); ok {
			targets = append(targets, target{app: app.Name})
		}
	}
	if len(targets) == 0 {
		return []target{u.target}
	}
	return targets
}

// restoreTarget returns the app whose backup a restore of the app takes. A restore replaces all volumes of that app, so another
// app is chosen only if it has nothing but volumes that this one mounts.
func (u volumeUser) restoreTarget(c *cli) (target, error) {
	if len(u.lenders) == 0 {
		return u.target, nil
	}
	var names []string
	for _, lender := range u.lenders {
		names = append(names, lender.Name)
	}

	mounted := u.volumesMountedFrom(names[0])
	others := slices.DeleteFunc(u.lenders[0].OwnVolumes(), func(name string) bool { return slices.Contains(mounted, name) })
	switch {
	case u.spec.KeepsData():
		printNotes(c, []string{
			fmt.Sprintf("%s also mounts volumes of %s, which this restore leaves alone (ganglion backup restore %s)", u.app, phrase.List(names), names[0]),
		})
		return u.target, nil
	case len(names) > 1:
		return target{}, fmt.Errorf("backup restore: the volumes of %s are in the backups of %s; name one of those apps, or the project", u.app, phrase.List(names))
	case len(others) > 0:
		return target{}, fmt.Errorf("backup restore: the volumes of %s are in the backups of %s, together with %s; "+
			"to restore them all: ganglion backup restore %[2]s", u.app, names[0], phrase.List(others))
	}
	return target{app: names[0]}, nil
}

// locateFile returns the app whose backups have a file of the app, and the path of the file there. The file is named as
// VOLUME/PATH, or by an absolute path as the app sees it. The empty path stands for all files.
func (u volumeUser) locateFile(file string) (owner target, ownersPath string) {
	if file == "" {
		return u.backedUp()[0], ""
	}

	name, below, _ := strings.Cut(path.Clean(file), "/")
	if path.IsAbs(file) {
		for _, candidate := range slices.Sorted(maps.Keys(u.spec.Volumes)) { // choose the innermost volume that has the path
			mount := u.spec.Volumes[candidate].Path
			if rest, inside := strings.CutPrefix(path.Clean(file)+"/", mount+"/"); inside && len(mount) > len(u.spec.Volumes[name].Path) {
				name, below = candidate, path.Join(u.spec.Volumes[candidate].File, rest)
			}
		}
	}

	v := u.spec.Volumes[name]
	lender, volume, borrowed := v.Lender(name)
	if !borrowed {
		return u.target, file
	}
	if ownersPath = path.Join(volume, v.Subdir, below); strings.HasSuffix(file, "/.") { // cp takes this ending for the directory's contents
		ownersPath += "/."
	}
	return target{app: lender}, ownersPath
}
