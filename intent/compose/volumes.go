package compose

import (
	"cmp"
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
		if rest, named := strings.CutPrefix(name, base); named && v.Path == m.target && numbered().MatchString(rest) {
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
		root := m.store
		for _, outer := range mounts {
			if !apart[m.store] && pathtree.Within(root, outer.store) && travels[outer.store] == travels[m.store] {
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
			v.Shared = present.Shared || len(users) > 1 || m.source != "" && m.service.app.Copies() > 1
			if source := p.localPath(m.source); travels {
				v.Source = source
			} else if m.local.Files > 0 {
				p.bringData(m, Data{m.service.app.Name, names[m], source})
			}
		} else {
			v.From, v.Subdir = strings.TrimSuffix(from, ":"+names[m]), strings.TrimPrefix(m.store[len(root):], "/")
		}
		if err := m.service.change(func(a *intent.App) { put(&a.Volumes, names[m], v) }); err != nil {
			m.service.lack(m.at, "the volume at %s cannot be used: %s", quote(m.target), reason(err))
		}
	}
}

// bringData handles the files of a local data directory that becomes a volume.
func (p *project) bringData(m *mount, d Data) {
	switch {
	case p.CopyData:
		p.data = append(p.data, d)
	case !m.hasData():
		m.service.differ(m.at, m.source, "%s becomes a volume, which would start without its files; stop the program that writes them, and bring them along with apply --copy-data", quote(m.source))
	}
}
