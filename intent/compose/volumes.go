package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/pathtree"
)

// baseName returns the name from which the mount's volume gets its own.
func (m *mount) baseName() string {
	if m.kind == kindBind {
		return path.Base(strings.ReplaceAll(m.source, `\`, "/"))
	}
	return cmp.Or(m.source, path.Base(m.target))
}

// volumeName returns a name for a new volume of an app.
func volumeName(s *service, base string) string {
	return freeName(base, "data", func(name string) bool { _, ok := s.app.Volumes[name]; return ok })
}

// presentVolume returns the volume that the mesh has for this mount, or "". That is the one with its
// name, and among several such the one at its path.
func (m *mount) presentVolume() string {
	base, volumes := freeName(m.baseName(), "data", func(string) bool { return false }), m.service.present.Volumes
	for name, v := range volumes {
		if rest, named := strings.CutPrefix(name, base); v.Path == m.target && (named && numbered().MatchString(rest) || v.File != "" && m.kind == kindBind) {
			return name
		}
	}
	rival := func(o *mount) bool { return o != m && (o.target == volumes[base].Path || o.baseName() == m.baseName()) }
	if volumes[base].Path == "" || slices.ContainsFunc(m.service.mounts, rival) {
		return ""
	}
	return base // at another path now
}

var numbered = pattern(`^(-[0-9]+)?$`)

// present returns the volume of presentVolume, or the zero volume.
func (m *mount) present() intent.Volume { return m.service.present.Volumes[m.presentVolume()] }

// presentSource returns the source of the files that the mount shows in the mesh, or "".
func (m *mount) presentSource() string {
	app, volume, borrows := m.present().Lender(m.presentVolume())
	if i := slices.IndexFunc(m.service.project.Apps, func(d Declared) bool { return d.Spec.Name == app }); borrows && i >= 0 {
		return m.service.project.Apps[i].Spec.Volumes[volume].Source
	}
	return m.present().Source
}

// keepsSource reports whether the volume keeps the source that it has, because this checkout lacks the files.
func (m *mount) keepsSource() bool {
	return m.kind == kindBind && m.local.Files == 0 && m.presentSource() != "" && (m.as == "" || m.single)
}

// hasData reports whether the app has files of its own for this mount in the mesh.
func (m *mount) hasData() bool {
	name := m.presentVolume()
	return name != "" && m.service.present.Volumes[name].From == ""
}

// dataName matches the names that people give to directories of data.
var dataName = pattern(`(?i)(data|(^|[-_.])(db|database|storage|uploads?|media|backups?|logs?|cache|letsencrypt))($|[-_.0-9])`)

// travels reports whether the source is a local directory with files of the project, such as a site
// or a configuration, and not with data.
func (m *mount) travels() bool {
	switch {
	case m.kind != kindBind:
		return false
	case m.single, m.as == asSource, m.keepsSource():
		return true
	case m.as == asData:
		return false
	}
	data := m.local.Data || m.local.Large || dataName().MatchString(path.Base(m.source)) ||
		dataName().MatchString(path.Base(m.target)) || strings.HasPrefix(m.target, "/var/lib/")
	return m.local.Dir && m.local.Files > 0 && !data
}

// declareVolumes declares one volume for each store. A mount of a subdirectory shares the volume of
// the outermost directory, unless only one of the two travels, or it has a volume in the mesh already.
func (p *project) declareVolumes(mounts []*mount) {
	names := nameVolumes(mounts)
	travels, apart := map[string]bool{}, map[string]bool{}
	for _, m := range mounts {
		was, seen := travels[m.store]
		travels[m.store], apart[m.store] = m.travels() && (was || !seen), apart[m.store] || m.hasData()
	}
	users := map[string][]*mount{}
	for _, m := range mounts {
		if m.single {
			p.declareStore(m.store, []*mount{m}, true, names)
			continue
		}
		root := m.store
		for _, outer := range mounts {
			if !apart[m.store] && !outer.single && pathtree.Within(root, outer.store) && travels[outer.store] == travels[m.store] {
				root = outer.store
			}
		}
		users[root] = append(users[root], m)
	}
	for _, root := range slices.Sorted(maps.Keys(users)) {
		p.declareStore(root, users[root], travels[root], names)
	}
}

// nameVolumes returns the name of each mount's volume. Those of the mesh keep their names, so that a
// new order of the mounts exchanges no data.
func nameVolumes(mounts []*mount) map[*mount]string {
	type volume struct {
		service *service
		name    string
	}
	names, taken := map[*mount]string{}, map[volume]bool{}
	for _, m := range mounts {
		names[m] = m.presentVolume()
		taken[volume{m.service, names[m]}] = true
	}
	for _, m := range mounts {
		if names[m] == "" {
			names[m] = freeName(m.baseName(), "data", func(name string) bool { return taken[volume{m.service, name}] })
			taken[volume{m.service, names[m]}] = true
		}
	}
	return names
}

// lenderOf chooses the mount whose app has the files of a store: the one that has them already, else
// the first that writes and keeps running.
func lenderOf(root string, users []*mount) *mount {
	rank := func(m *mount) (n int) {
		shared := m.service.present.Volumes[m.presentVolume()].Shared
		for _, better := range []bool{m.store == root, shared, m.hasData(), !m.service.app.Once, !m.readOnly, !m.service.idle(), m.service.app.Restart.On == ""} {
			if n *= 2; better {
				n++
			}
		}
		return n
	}
	return slices.MaxFunc(users, func(a, b *mount) int { return rank(a) - rank(b) })
}

// declareStore declares the volume of the lender, and those of the mounts that share it.
func (p *project) declareStore(root string, users []*mount, travels bool, names map[*mount]string) {
	lender := lenderOf(root, users)
	from, present := lender.service.app.Name+":"+names[lender], lender.service.present.Volumes[lender.presentVolume()]
	if app, volume, borrows := present.Lender(names[lender]); borrows && !slices.ContainsFunc(p.services, func(s *service) bool { return s.app.Name == app }) {
		lender.service.note(lender.at, "the files of %s stay with app %s, whose service the project no longer has", quote(lender.source), app)
		from, lender = app+":"+volume, nil
	}
	for _, m := range users {
		v := intent.Volume{Path: m.target, ReadOnly: m.readOnly}
		if m == lender {
			v.Shared = m.shared(len(users))
			p.fill(&v, m, names[m], travels)
			p.keepRights(&v, m, users)
		} else {
			v.From, v.Subdir = strings.TrimSuffix(from, ":"+names[m]), strings.TrimPrefix(m.store[len(root):], "/")
		}
		if (v.Shared || v.From != "") && m.service.app.HasPeers() && m.service.app.Copies() > 1 {
			m.service.differ(m.at, "peers", "%s has several mounts, so all peers would share its files and run on one host; mount it once", quote(m.source))
		}
		if err := m.service.change(func(a *intent.App) { put(&a.Volumes, names[m], v) }); err != nil {
			m.service.lack(m.at, "the volume at %s cannot be used: %s", quote(m.target), reason(err))
		}
	}
}

// shared reports whether the volume of a lender is shared. Replicas share it as under Docker, unless
// they are peers. It reports a change that parts replicas from their files.
func (m *mount) shared(users int) bool {
	s, was := m.service, m.present().Shared
	replicas := s.app.Copies() > 1
	shared := users > 1 || !s.app.HasPeers() && (was || m.source != "" && replicas && !m.single)
	if replicas && shared != was && m.hasData() && s.present.Copies() > 1 && (s.app.HasPeers() || s.present.HasPeers()) {
		s.differ(m.at, "peers", "only replica 0 keeps its files at %s: peers have a volume each, and other replicas share one", quote(m.target))
	}
	return shared
}

// fill says where the files of a lender's volume come from. With CopyData they are copied also if the
// volume has a source: they then keep their owners, and the source never removes them.
func (p *project) fill(v *intent.Volume, m *mount, name string, travels bool) {
	source := p.localPath(m.source)
	if travels {
		v.Source, v.KeepFirst = source, m.as != asSource && !m.single && !p.BelowLineage
	}
	if travels && m.keepsSource() {
		v.Source = m.presentSource()
		m.service.note(m.at, "%s is missing or empty here; the volume keeps its files", quote(m.source))
	}
	switch {
	case m.single:
		v.File = cmp.Or(m.present().File, singleName(m.target))
	case m.local.Files == 0, travels && (m.as == asSource || m.service.idle()):
	case p.CopyData:
		p.data = append(p.data, Data{m.service.app.Name, name, source})
	case m.hasData():
	case !travels:
		m.service.differ(m.at, m.source, "%s becomes a volume, which would start without its files; stop the program that writes them, and bring them along with apply --copy-data", quote(m.source))
	case m.local.Mixed:
		m.service.note(m.at, "the files in %s get the owner of that directory, and only the owner may write them; a first apply with --copy-data keeps all owners and modes", quote(m.source))
	}
}

// keepRights gives a new volume the owner and the mode of its local path. A volume of the mesh keeps
// what it has declared, so that another checkout changes nothing.
func (p *project) keepRights(v *intent.Volume, m *mount, users []*mount) {
	noCopy := func(o *mount) bool { return o.noCopy }
	switch {
	case m.hasData():
		v.Owner, v.Mode = m.present().Owner, m.present().Mode
	case slices.ContainsFunc(users, noCopy) && (p.BelowLineage || slices.ContainsFunc(users, func(o *mount) bool { return !o.noCopy })):
		m.service.note(m.at, "nocopy has no effect on %s, because another mount lacks it or a voter is of an earlier release: the volume begins with the files of an image", quote(m.target))
	case p.BelowLineage:
	case m.noCopy:
		v.Mode = "0755"
	case !slices.ContainsFunc(users, (*mount).writes):
	case v.Source != "":
		v.Owner, v.Mode = m.local.Owner, m.widerMode()
	case m.local.Dir:
		v.Owner, v.Mode = m.local.Owner, fmt.Sprintf("%04o", m.local.Mode|0o700)
	}
}

// widerMode returns the mode of the local path if a package would lose some of it, or "".
func (m *mount) widerMode() string {
	if m.local.Mode&0o022 == 0 {
		return ""
	}
	return fmt.Sprintf("%04o", m.local.Mode)
}
