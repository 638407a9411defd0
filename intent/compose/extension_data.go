package compose

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
)

// protection is the mirror or the backup of volumes.
type protection[T any] struct {
	key    string
	field  func(*intent.Volume) **T
	finish func(*project, *T) // may be nil
}

// declareProtection gives the apps their mirrors and backups.
func (p *project) declareProtection() {
	protection[intent.Mirror]{key: "mirror", field: func(v *intent.Volume) **intent.Mirror { return &v.Mirror }}.declare(p)
	protection[intent.Backup]{key: "backup", field: func(v *intent.Volume) **intent.Backup { return &v.Backup }, finish: nameTarget}.declare(p)
	p.each(noteHostData)
}

// nameTarget turns a target of the project into its name in the mesh. Any other name is the mesh's.
func nameTarget(p *project, b *intent.Backup) {
	if p.model.Root.Get(model.Extension, "backup_target", b.To) != nil {
		b.To = p.declaredName(b.To)
	}
}

// declare takes for each app the nearest block: of its volumes, of its service, or of the project.
// Without any, the app keeps the one that it has.
func (k protection[T]) declare(p *project) {
	ofVolumes := k.ofVolumes(p)
	p.each(func(s *service) {
		own, blocks := s.source.Get(model.Extension, k.key), ofVolumes[s]
		switch n := cmp.Or(own, p.model.Root.Get(model.Extension, k.key)); {
		case len(blocks) > 0:
			k.declareOnVolumes(s, blocks)
		case n == nil:
			k.keep(s)
		case n.Off():
		case len(s.dataVolumes()) > 0:
			k.set(s, n, k.carriers(s)...)
		case own != nil:
			s.lack(n.Pos, "%s: the service has no volume of its own; put %s on the volume that has the data", model.Extension, k.key)
		}
	})
}

// ofVolumes returns the blocks of mounts and of named volumes, by the service and the volume that have the files.
func (k protection[T]) ofVolumes(p *project) map[*service]map[string]*model.Node {
	found := map[*service]map[string]*model.Node{}
	p.each(func(s *service) {
		for _, m := range s.source.Get("volumes").All() {
			n := m.Get(model.Extension, k.key)
			if n == nil && m.Get("type").String() == kindVolume {
				n = p.model.Root.Get("volumes", m.Get("source").String(), model.Extension, k.key)
			}
			if n == nil {
				continue
			}
			switch owner, name := s.ownerOf(cleanPath(m.Get("target").String())); {
			case owner == nil && !n.Off():
				s.lack(n.Pos, "%s: the mount at %s is no volume of the project, so it can have no %s", model.Extension, quote(m.Get("target").String()), k.key)
			case owner == nil:
			case found[owner][name] != nil && found[owner][name].Pos != n.Pos:
				s.lack(n.Pos, "%s: line %d gives the same files a %s; declare it once", model.Extension, found[owner][name].Line, k.key)
			default:
				blocks := found[owner]
				put(&blocks, name, n)
				found[owner] = blocks
			}
		}
	})
	return found
}

// ownerOf returns the service and the volume that have the files which s mounts at a path; or nil.
func (s *service) ownerOf(target string) (*service, string) {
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

func (k protection[T]) declareOnVolumes(s *service, blocks map[string]*model.Node) {
	spared := func(name string) bool { return blocks[name].Off() }
	for _, name := range slices.Sorted(maps.Keys(blocks)) {
		if n := blocks[name]; !n.Off() {
			k.set(s, n, name)
		} else if others := slices.DeleteFunc(s.dataVolumes(), spared); len(others) > 0 {
			s.lack(n.Pos, "%s: one %s covers all volumes of a service, also %s; remove this line, or write it on the service", model.Extension, k.key, others[0])
		}
	}
}

// dataVolumes returns the volumes of an app's own that it mounts.
func (s *service) dataVolumes() []string {
	return slices.DeleteFunc(s.app.OwnVolumes(), func(name string) bool { return s.app.Volumes[name].Path == "" })
}

// carriers returns the volumes on which a block for the whole app stands: those that have one in the
// mesh, or else the first. One that the mesh has comes first, because a rollback removes a new one.
func (k protection[T]) carriers(s *service) (names []string) {
	own := s.app.OwnVolumes()
	for _, name := range own {
		if v := s.present.Volumes[name]; *k.field(&v) != nil {
			names = append(names, name)
		}
	}
	if len(names) > 0 || len(own) == 0 {
		return names
	}
	known := slices.IndexFunc(own, func(name string) bool { _, ok := s.present.Volumes[name]; return ok })
	return own[max(known, 0):][:1]
}

// set declares a block on volumes.
func (k protection[T]) set(s *service, n *model.Node, volumes ...string) {
	var value T
	if !decode(s.project, n, &value) {
		return
	}
	if k.finish != nil {
		k.finish(s.project, &value)
	}
	s.extend(n, k.assign(&value, volumes))
}

func (k protection[T]) assign(value *T, volumes []string) func(*intent.App) {
	return func(a *intent.App) {
		for _, name := range volumes {
			v := a.Volumes[name]
			*k.field(&v) = value
			a.Volumes[name] = v
		}
	}
}

// keep gives an app the block that it has in the mesh, and the holders of its mirror.
func (k protection[T]) keep(s *service) {
	var value *T
	for _, v := range s.present.Volumes { // all that have one agree
		value = cmp.Or(value, *k.field(&v))
	}
	volumes := k.carriers(s)
	if value == nil || len(volumes) == 0 {
		return
	}
	err := s.change(func(a *intent.App) {
		k.assign(value, volumes)(a)
		if _, mirrored := a.Mirror(); mirrored && s.inherited("place").Get("holders") == nil {
			a.Place.Holders = s.present.Place.Holders
		}
	})
	if err != nil {
		s.lack(s.source.Pos, "the app cannot keep its %s: %s; declare another below %s, or end it with %[1]s: false", k.key, reason(err), model.Extension)
		return
	}
	s.note(s.source.Pos, "the app keeps its %s, which the file does not declare; to end it, write %s: {%[1]s: false}", k.key, model.Extension)
}

// noteHostData reports the directories of the host that a backup of the service or the project leaves out.
func noteHostData(s *service) {
	n := cmp.Or(s.source.Get(model.Extension, "backup"), s.project.model.Root.Get(model.Extension, "backup"))
	if _, saved := s.app.Backup(); !saved && (n == nil || n.Off()) {
		return
	}
	for _, target := range slices.Sorted(maps.Keys(s.app.Mounts)) {
		if m := s.app.Mounts[target]; !m.ReadOnly && !systemPath().MatchString(m.Host) {
			s.note(s.source.Pos, "no backup has %s, which is a directory of the host", quote(m.Host))
		}
	}
}
