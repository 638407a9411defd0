package compose

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
)

// A Compose named volume belongs to the project, but ganglion stores its data with one app. The user may later move the
// mount from that service to another one. The first app then goes on storing the data and shares it with the second. No file
// is copied, and the mirror and the backups stay as they are.

// isVolumeOfPreviousApp reports whether a deployed volume was taken over from another app. That app still stores the data, but has
// stopped using it.
func (p *project) isVolumeOfPreviousApp(name string, v intent.Volume) bool {
	app, lent, borrows := v.Lender(name)
	return borrows && slices.ContainsFunc(p.Apps, func(d DeployedApp) bool { return d.Spec.Name == app && lending.IsUnusedByOwner(d.Spec.Volumes[lent]) })
}

// deployedVolumeRef identifies the deployed app and volume in which some data is stored.
type deployedVolumeRef struct {
	app  intent.App
	name string
}

// mountsKeptForOtherApps prevents data loss when a named volume moves from one service to another. The data is still stored
// with the old service's app. The result is an extra mount for each such volume, which makes that app retain the data and
// share it.
func (p *project) mountsKeptForOtherApps(mounts []*mount) (extra []*mount) {
	mountsByVolume := map[string][]*mount{} // the mounts of each named volume, by the volume's name
	for _, m := range mounts {
		if name, _, _ := strings.Cut(m.source, "/"); m.kind == kindVolume && name != "" {
			mountsByVolume[name] = append(mountsByVolume[name], m)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(mountsByVolume)) {
		if slices.ContainsFunc(mountsByVolume[name], (*mount).ownsExistingVolume) {
			continue
		}
		owned, found := p.findDeployedVolumeData(name, mountsByVolume[name], mounts)
		if !found {
			continue
		}
		if s := p.serviceHoldingVolume(owned, mountsByVolume[name][0]); s != nil {
			m := &mount{service: s, pos: mountsByVolume[name][0].pos, kind: kindVolume, source: name, store: "volume:" + name, readOnly: true}
			m.retainedVolume, m.target = owned.name, path.Join(lending.Dir, owned.name)
			extra = append(extra, m)
		}
	}
	return extra
}

// findDeployedVolumeData finds where the data of a Compose named volume is stored now. If one of its mounts is already deployed
// with Volume.From, that reference gives the answer. Otherwise the project must have exactly one deployed volume of the same
// name that its app has stopped mounting.
func (p *project) findDeployedVolumeData(volume string, mountsOfVolume, allMounts []*mount) (_ deployedVolumeRef, found bool) {
	var candidates []deployedVolumeRef
	for _, d := range p.Apps {
		for _, name := range d.Spec.OwnVolumes() {
			borrows := func(m *mount) bool {
				app, lent, ok := m.deployedVolume().Lender(m.deployedVolumeName())
				return ok && app == d.Spec.Name && lent == name
			}
			mounted := func(m *mount) bool { return m.service.deployed.Name == d.Spec.Name && m.deployedVolumeName() == name }
			switch v := d.Spec.Volumes[name]; {
			case d.Set != p.Set || slices.ContainsFunc(allMounts, mounted):
			case slices.ContainsFunc(mountsOfVolume, borrows):
				return deployedVolumeRef{d.Spec, name}, true
			case name == naming.Sanitize(volume) && v.Path != "" && v.Source == "" && v.File == "" && !p.isInactive(d.Spec):
				candidates = append(candidates, deployedVolumeRef{d.Spec, name})
			}
		}
	}

	if len(candidates) != 1 {
		return deployedVolumeRef{}, false
	}
	return candidates[0], true
}

func (p *project) isInactive(a intent.App) bool {
	return slices.ContainsFunc(p.model.Inactive, func(n *model.Node) bool { return n.Key == a.Service })
}

// serviceHoldingVolume returns the service that stores the data which a mount needs. If that service was removed from the
// Compose files, a placeholder service with zero copies is added to retain the data. The result is nil if the removed
// service's app should keep running unchanged.
func (p *project) serviceHoldingVolume(ref deployedVolumeRef, neededBy *mount) *service {
	app, volume := ref.app, ref.app.Volumes[ref.name]
	if i := slices.IndexFunc(p.services, func(s *service) bool { return s.deployed.Name == app.Name }); i >= 0 {
		if !lending.IsUnusedByOwner(volume) {
			neededBy.service.note(neededBy.pos, "%s keeps its files, mirror and backups, which stay with app %s", quote(neededBy.source), app.Name)
		}
		return p.services[i]
	}

	switch retired := app.Copies() == 0 && lending.IsUnusedByOwner(volume); {
	case retired:
	case p.Prune && !p.isInactive(app):
		neededBy.service.note(neededBy.pos, "app %s stays without copies, because it has the files of %s", app.Name, quote(neededBy.source))
	case neededBy.deployedVolume().From == "":
		neededBy.service.reportFatal(neededBy.pos, "%s has its files in app %s, whose service the project no longer has; "+
			"apply --prune stops that service, and hands the files over", quote(neededBy.source), app.Name)
		return nil
	default:
		return nil
	}

	// The app stays with zero copies, only to retain the volume. Refer to its image by digest. When a tag cannot be pulled,
	// apply falls back to a deployed image with that tag, and it must not pick this outdated one.
	run := intent.Run{
		Image: cmp.Or(app.Run.Digest, app.Run.Image), Digest: app.Run.Digest, Layers: app.Run.Layers,
		Command: app.Run.Command[:min(len(app.Run.Command), 1)], User: app.Run.User, Network: intent.NetworkNone,
	}
	s := &service{
		project: p, source: &model.Node{Pos: neededBy.pos, Key: app.Service}, deployed: app, onlyHoldsVolume: true,
		app: intent.App{Name: app.Name, Service: app.Service, Count: new(0), Run: run},
	}
	p.services = append(p.services, s)
	return s
}
