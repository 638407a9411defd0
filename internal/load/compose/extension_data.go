package compose

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

// mirrorOrBackupConverter converts one kind of data protection for volumes: T is intent.Mirror or intent.Backup.
type mirrorOrBackupConverter[T any] struct {
	key    string
	field  func(*intent.Volume) **T
	finish func(*project, *T) // adjusts the decoded block before it is set on volumes; may be nil
}

// declareMirrorsAndBackups gives the apps their mirrors and backups.
func (p *project) declareMirrorsAndBackups() {
	mirrors := mirrorOrBackupConverter[intent.Mirror]{key: "mirror", field: func(v *intent.Volume) **intent.Mirror { return &v.Mirror }}
	mirrors.applyToAllServices(p, mirrors.blocksByVolume(p))

	backups := mirrorOrBackupConverter[intent.Backup]{
		key: "backup", field: func(v *intent.Volume) **intent.Backup { return &v.Backup }, finish: resolveBackupTarget,
	}
	ofVolumes := backups.blocksByVolume(p)
	backups.applyToAllServices(p, ofVolumes)
	for _, s := range p.services { // also those that only hold a volume
		declareNoBackup(s, ofVolumes[s])
	}
	p.runSteps(noteHostDirsWithoutBackup)
}

// resolveBackupTarget adds the project's prefix to Backup.To if the project itself declares that target. Any other name
// refers to an existing target in the mesh, and is left alone.
func resolveBackupTarget(p *project, b *intent.Backup) {
	if p.model.Root.Get(model.Extension, "backup_target", b.To) != nil {
		b.To = p.withProjectPrefix(b.To)
	}
}

// applyToAllServices gives each app its mirror or backup from the most specific block: that of its volumes, of its service, or of
// the project. Without any block, the app keeps the setting that it has in the mesh.
func (c mirrorOrBackupConverter[T]) applyToAllServices(p *project, ofVolumes map[*service]map[string]*model.Node) {
	for _, s := range p.services {
		serviceBlock, blocks := s.source.Get(model.Extension, c.key), ofVolumes[s]
		switch n := cmp.Or(serviceBlock, p.model.Root.Get(model.Extension, c.key)); {
		case len(blocks) > 0:
			c.declareOnVolumes(s, blocks)
		case n == nil:
			c.keepDeployedSetting(s)
		case n.IsDisabledBlock():
		case len(s.dataVolumes()) > 0:
			c.setOnVolumes(s, n, c.volumesForAppWideSetting(s)...)
		case serviceBlock != nil:
			s.reportFatal(n.Pos, "%s: the service has no volume of its own; put %s on the volume that has the data", model.Extension, c.key)
		}
	}
}

// blocksByVolume collects the mirror or backup settings that are written on individual mounts and named volumes. The result
// is keyed by service and then by volume name. Settings for a shared volume are filed under the service that stores its
// data.
func (c mirrorOrBackupConverter[T]) blocksByVolume(p *project) map[*service]map[string]*model.Node {
	found := map[*service]map[string]*model.Node{}
	p.runSteps(func(s *service) {
		for _, m := range s.source.Get("volumes").All() {
			n := p.blockOfMount(m, c.key)
			if n == nil {
				continue
			}

			switch owner, name := s.volumeOwnerAt(cleanPath(m.Get("target").String())); {
			case owner == nil && !n.IsDisabledBlock():
				s.reportFatal(n.Pos, "%s: the mount at %s is no volume of the project, so it can have no %s", model.Extension, quote(m.Get("target").String()), c.key)
			case owner == nil:
			case found[owner][name] != nil && found[owner][name].Pos != n.Pos:
				s.reportFatal(n.Pos, "%s: line %d gives the same files a %s; declare it once", model.Extension, found[owner][name].Line, c.key)
			default:
				blocks := found[owner]
				put(&blocks, name, n)
				found[owner] = blocks
			}
		}
	})
	return found
}

// blockOfMount returns the mirror or backup block of a mount, or else that of its named volume. It returns nil if there is none.
func (p *project) blockOfMount(m *model.Node, key string) *model.Node {
	n := m.Get(model.Extension, key)
	if n == nil && m.Get("type").String() == kindVolume {
		return p.model.Root.Get("volumes", m.Get("source").String(), model.Extension, key)
	}
	return n
}

// volumeOwnerAt returns the service and the volume that own the files which s mounts at target. The service is nil if there
// is none.
func (s *service) volumeOwnerAt(target string) (*service, string) {
	for name, v := range s.app.Volumes {
		app, volume, borrows := v.Lender(name)
		switch {
		case v.Path != target:
		case !borrows:
			return s, name
		default:
			if i := slices.IndexFunc(s.project.services, func(o *service) bool { return o.app.Name == app }); i >= 0 {
				return s.project.services[i], volume
			}
		}
	}
	return nil, ""
}

func (c mirrorOrBackupConverter[T]) declareOnVolumes(s *service, blocks map[string]*model.Node) {
	spared := func(name string) bool { return blocks[name].IsDisabledBlock() }
	for _, name := range slices.Sorted(maps.Keys(blocks)) {
		if n := blocks[name]; !n.IsDisabledBlock() {
			c.setOnVolumes(s, n, name)
		} else if others := slices.DeleteFunc(s.dataVolumes(), spared); len(others) > 0 {
			s.reportFatal(n.Pos, "%s: one %s covers all volumes of a service, also %s; remove this line, or write it on the service", model.Extension, c.key, others[0])
		}
	}
}

// dataVolumes returns the names of the app's own volumes that have a mount path.
func (s *service) dataVolumes() []string {
	return slices.DeleteFunc(s.app.OwnVolumes(), func(name string) bool { return s.app.Volumes[name].Path == "" })
}

// volumesForAppWideSetting chooses where to declare an app's mirror or backup. The setting is a field of a volume, although
// it covers the whole app. It stays on the volumes that have it now. If none does, one volume is picked, preferably an
// already deployed one, because a rollback would remove a new one.
func (c mirrorOrBackupConverter[T]) volumesForAppWideSetting(s *service) (names []string) {
	ownVolumes := s.app.OwnVolumes()
	for _, name := range ownVolumes {
		if v := s.deployed.Volumes[name]; *c.field(&v) != nil {
			names = append(names, name)
		}
	}
	if len(names) > 0 || len(ownVolumes) == 0 {
		return names
	}
	known := slices.IndexFunc(ownVolumes, func(name string) bool { _, ok := s.deployed.Volumes[name]; return ok })
	return ownVolumes[max(known, 0):][:1]
}

// setOnVolumes decodes the mirror or backup block n, and sets it on the named volumes.
func (c mirrorOrBackupConverter[T]) setOnVolumes(s *service, n *model.Node, volumes ...string) {
	var value T
	if !decodeBlock(s.project, n, &value) {
		return
	}
	if c.finish != nil {
		c.finish(s.project, &value)
	}
	s.updateAppOrRecordError(n, c.volumeSetter(&value, volumes))
}

func (c mirrorOrBackupConverter[T]) volumeSetter(value *T, volumes []string) func(*intent.App) {
	return func(a *intent.App) {
		for _, name := range volumes {
			v := a.Volumes[name]
			*c.field(&v) = value
			a.Volumes[name] = v
		}
	}
}

// keepDeployedSetting gives an app the mirror or backup that it already has in the mesh. It also keeps place.holders, the hosts
// allowed to store the mirror.
func (c mirrorOrBackupConverter[T]) keepDeployedSetting(s *service) {
	var value *T
	for _, v := range s.deployed.Volumes { // any volume will do: the setting is identical on all that have it
		value = cmp.Or(value, *c.field(&v))
	}
	volumes := c.volumesForAppWideSetting(s)
	if value == nil || len(volumes) == 0 {
		return
	}

	err := s.updateAppIfValid(func(a *intent.App) {
		c.volumeSetter(value, volumes)(a)
		if _, mirrored := a.Mirror(); mirrored && s.mergedExtensionBlock("place").Get("holders") == nil {
			a.Place.Holders = s.deployed.Place.Holders
		}
	})

	if err != nil {
		s.reportFatal(s.source.Pos, "the app cannot keep its %s: %s; declare another below %s, or end it with %[1]s: false", c.key, firstReason(err), model.Extension)
		return
	}
	s.note(s.source.Pos, "the app keeps its %s, which the file does not declare; to end it, write %s: {%[1]s: false}", c.key, model.Extension)
}

// declareNoBackup lists in App.NoBackup the volumes and directories of hosts for which the most specific block is backup: false.
// ofVolumes has the blocks of the volumes that the app stores, whichever service mounts them.
func declareNoBackup(s *service, ofVolumes map[string]*model.Node) {
	if s.project.BelowWriter {
		return
	}
	ofService := cmp.Or(s.source.Get(model.Extension, "backup"), s.project.model.Root.Get(model.Extension, "backup"))

	var names []string
	if _, saved := s.app.Backup(); !saved {
		for _, name := range s.dataVolumes() {
			// The block of a pruned service has left the file, so its app keeps the setting.
			kept := s.onlyHoldsVolume && slices.Contains(s.deployed.NoBackup, name)
			if n := cmp.Or(ofVolumes[name], ofService); n == nil && kept || n != nil && n.IsDisabledBlock() {
				names = append(names, name)
			}
		}
	}
	for target, m := range s.app.Mounts { // the names are sorted below
		n := ofService
		for _, entry := range s.source.Get("volumes").All() {
			if cleanPath(entry.Get("target").String()) == target {
				n = cmp.Or(s.project.blockOfMount(entry, "backup"), ofService)
			}
		}
		if !m.ReadOnly && n != nil && n.IsDisabledBlock() {
			names = append(names, m.Host)
		}
	}
	if slices.Sort(names); len(names) > 0 {
		s.app.NoBackup = slices.Compact(names)
	}
}

// noteHostDirsWithoutBackup warns that backups do not include writable directories mounted from the host. It does nothing
// unless backups are configured for the service.
func noteHostDirsWithoutBackup(s *service) {
	n := cmp.Or(s.source.Get(model.Extension, "backup"), s.project.model.Root.Get(model.Extension, "backup"))
	if _, saved := s.app.Backup(); !saved && (n == nil || n.IsDisabledBlock()) {
		return
	}
	for _, target := range slices.Sorted(maps.Keys(s.app.Mounts)) {
		if m := s.app.Mounts[target]; !m.ReadOnly && !systemPath().MatchString(m.Host) && !slices.Contains(s.app.NoBackup, m.Host) {
			s.note(s.source.Pos, "no backup has %s, which is a directory of the host", quote(m.Host))
		}
	}
}
