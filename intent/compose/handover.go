package compose

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/lending"
)

// A named volume belongs to the project, but its files lie in the directory of one app. If that app's service no longer
// mounts the volume while another service does, the app keeps the files and shares ("lends") them. So no file is
// copied, and the mirror and the backups stay as they are.

// wasHandedOver reports whether a deployed volume shows files that their own app only lends.
func (p *project) wasHandedOver(name string, v intent.Volume) bool {
	app, lent, borrows := v.Lender(name)
	return borrows && slices.ContainsFunc(p.Apps, func(d Declared) bool { return d.Spec.Name == app && lending.IsOnlyLent(d.Spec.Volumes[lent]) })
}

// writesHandedOverVolume reports whether a service writes to a volume that its owner only lends.
func (s *service) writesHandedOverVolume() bool {
	for _, v := range s.app.Volumes { // order does not matter
		if owner, name := s.ownerOf(v.Path); owner != nil && !v.ReadOnly && lending.IsOnlyLent(owner.app.Volumes[name]) {
			return true
		}
	}
	return false
}

// ownedVolume names a deployed volume that has files of its own, and its app.
type ownedVolume struct {
	app  intent.App
	name string
}

// lendingMounts returns an extra mount for each deployed app that holds the files of a named volume which now only
// other services mount.
func (p *project) lendingMounts(mounts []*mount) (extra []*mount) {
	users := map[string][]*mount{} // by the name of the volume
	for _, m := range mounts {
		if name, _, _ := strings.Cut(m.source, "/"); m.kind == kindVolume && name != "" {
			users[name] = append(users[name], m)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(users)) {
		if slices.ContainsFunc(users[name], (*mount).hasDeployedData) {
			continue
		}
		owned, found := p.findOwnedVolume(name, users[name], mounts)
		if !found {
			continue
		}
		if s := p.lenderFor(owned, users[name][0]); s != nil {
			m := &mount{service: s, at: users[name][0].at, kind: kindVolume, source: name, store: "volume:" + name, readOnly: true}
			m.lentVolume, m.target = owned.name, path.Join(lending.Dir, owned.name)
			extra = append(extra, m)
		}
	}
	return extra
}

// findOwnedVolume finds the deployed volume that holds the files of a named volume. That is the volume that one of
// users already mounts with "from", or else the project's only volume of that name that no mount uses.
func (p *project) findOwnedVolume(volume string, users, mounts []*mount) (_ ownedVolume, found bool) {
	var candidates []ownedVolume
	for _, d := range p.Apps {
		for _, name := range d.Spec.OwnVolumes() {
			borrows := func(m *mount) bool {
				app, lent, ok := m.deployedVolume().Lender(m.deployedVolumeName())
				return ok && app == d.Spec.Name && lent == name
			}
			mounted := func(m *mount) bool { return m.service.deployed.Name == d.Spec.Name && m.deployedVolumeName() == name }
			switch v := d.Spec.Volumes[name]; {
			case d.Set != p.Set || slices.ContainsFunc(mounts, mounted):
			case slices.ContainsFunc(users, borrows):
				return ownedVolume{d.Spec, name}, true
			case name == plainName(volume) && v.Path != "" && v.Source == "" && v.File == "" && !p.isInactive(d.Spec):
				candidates = append(candidates, ownedVolume{d.Spec, name})
			}
		}
	}

	if len(candidates) != 1 {
		return ownedVolume{}, false
	}
	return candidates[0], true
}

func (p *project) isInactive(a intent.App) bool {
	return slices.ContainsFunc(p.model.Inactive, func(n *model.Node) bool { return n.Key == a.Service })
}

// lenderFor returns the service for the app that holds the volume which user mounts. If the files no longer have that
// service, lenderFor adds one without copies. It returns nil if the app is to keep running unchanged.
func (p *project) lenderFor(owned ownedVolume, user *mount) *service {
	app, volume := owned.app, owned.app.Volumes[owned.name]
	if i := slices.IndexFunc(p.services, func(s *service) bool { return s.deployed.Name == app.Name }); i >= 0 {
		if !lending.IsOnlyLent(volume) {
			user.service.note(user.at, "%s keeps its files, mirror and backups, which stay with app %s", quote(user.source), app.Name)
		}
		return p.services[i]
	}

	switch retired := app.Copies() == 0 && lending.IsOnlyLent(volume); {
	case retired:
	case p.Prune && !p.isInactive(app):
		user.service.note(user.at, "app %s stays without copies, because it has the files of %s", app.Name, quote(user.source))
	case user.deployedVolume().From == "":
		user.service.reportFatal(user.at, "%s has its files in app %s, whose service the project no longer has; apply --prune stops that service, and hands the files over", quote(user.source), app.Name)
		return nil
	default:
		return nil
	}

	// The app stays, without copies, only to keep the files of the volume. It names its image by the digest, so that
	// no service falls back to this image as the one that its tag had last.
	run := intent.Run{Image: cmp.Or(app.Run.Digest, app.Run.Image), Digest: app.Run.Digest, Layers: app.Run.Layers, Command: app.Run.Command[:min(len(app.Run.Command), 1)], User: app.Run.User, Network: intent.NetworkNone}
	s := &service{
		project: p, source: &model.Node{Pos: user.at, Key: app.Service}, deployed: app, onlyHoldsVolume: true,
		app: intent.App{Name: app.Name, Service: app.Service, Count: new(0), Run: run},
	}
	p.services = append(p.services, s)
	return s
}
