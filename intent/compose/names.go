package compose

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
)

// SetName returns the set of a project: its name, shortened if it is too long for a set.
func SetName(project string) string {
	if len(project) > intent.MaxName {
		return marked(project, project)
	}
	return project
}

var notInNames = pattern(`[^a-z0-9]+`)

// plainName returns text in the letters of a name. The result may be empty or too long.
func plainName(text string) string {
	return strings.Trim(notInNames().ReplaceAllString(strings.ToLower(text), "-"), "-")
}

// marked returns a name that ends with a hash of identity.
func marked(name, identity string) string {
	sum := sha256.Sum256([]byte(identity))
	name = plainName(name)
	return strings.Trim(name[:min(len(name), intent.MaxName-7)]+"-"+hex.EncodeToString(sum[:3]), "-")
}

// freeName converts a name to a valid one that is not taken.
func freeName(name, fallback string, taken func(string) bool) string {
	base := notInNames().ReplaceAllString(strings.ToLower(name), "-")
	base = cmp.Or(strings.Trim(base[:min(len(base), intent.MaxName-5)], "-"), fallback)
	name = base
	for n := 2; taken(name); n++ {
		name = base + "-" + strconv.Itoa(n)
	}
	return name
}

// meshWide returns the name in the mesh of an app or a secret of the project: PROJECT-NAME. If
// something else has that name, a hash follows it.
func (p *project) meshWide(name string, taken func(string) bool) string {
	full := plainName(p.Set + "-" + name)
	if intent.CheckName(full) == nil && !taken(full) {
		return full
	}
	for identity := p.Set + "/" + name; ; identity += "/" {
		if other := marked(full, identity); !taken(other) {
			return other
		}
	}
}

// declare creates the services and names their apps. An app of the mesh keeps its name.
func (p *project) declare(list []*model.Node) {
	earlier, taken := earlierNames(list), map[string]bool{}
	mine := map[string]intent.App{} // by service; an app of an earlier release by "/NAME"
	for _, d := range p.Apps {
		if taken[d.Spec.Name] = true; d.Set == p.Set {
			mine[cmp.Or(d.Spec.Service, "/"+d.Spec.Name)] = d.Spec
		}
	}
	for _, n := range list {
		s := &service{project: p, source: n, ports: map[string]model.Pos{}}
		for _, key := range []string{n.Key, "/" + earlier[n.Key]} {
			if a, ok := mine[key]; ok && s.present.Name == "" {
				s.present = a
				delete(mine, key)
			}
		}
		p.services, p.named[n.Key] = append(p.services, s), s
		p.addHost(n.Key, s)
	}
	for _, n := range p.model.Inactive {
		delete(mine, n.Key)
	}
	for _, s := range p.services {
		s.app = intent.App{Name: earlier[s.source.Key], Run: intent.Run{Image: blankImage}}
		if p.Earlier {
			continue
		}
		former := s.followRename(mine)
		if s.app.Name = s.present.Name; s.app.Name == "" {
			s.app.Name = p.meshWide(s.source.Key, func(name string) bool { return taken[name] })
		}
		taken[s.app.Name] = true
		s.try(s.source.Pos, "name", func(a *intent.App) { a.Service = s.source.Key })
		if former != "" {
			s.note(s.source.Pos, "service %s has the volume of the former service %s, so it takes over that app with its data", quote(s.source.Key), former)
		}
	}
}

// followRename gives a new service the app that has one of its named volumes, if the files no longer
// have that app's service. In Compose, a volume outlives the name of its service. It returns that name.
func (s *service) followRename(orphans map[string]intent.App) (former string) {
	if s.present.Name != "" {
		return ""
	}
	var found []string
	for key, a := range orphans {
		if a.Service != "" && slices.ContainsFunc(s.source.Get("volumes").All(), func(m *model.Node) bool {
			v, ok := a.Volumes[plainName(m.Get("source").String())]
			return ok && m.Get("type").String() == kindVolume && v.From == "" && v.Path == cleanPath(m.Get("target").String())
		}) {
			found = append(found, key)
		}
	}
	if len(found) != 1 {
		return ""
	}
	s.present = orphans[found[0]]
	delete(orphans, found[0])
	return found[0]
}

// earlierNames returns the name that earlier releases gave the app of each service.
func earlierNames(list []*model.Node) map[string]string {
	names, taken := map[string]string{}, map[string]bool{}
	for _, n := range list {
		taken[n.Key] = true
	}
	for _, n := range list {
		name := n.Key
		if intent.CheckName(name) != nil {
			name = freeName(name, "app", func(name string) bool { return taken[name] })
		}
		names[n.Key], taken[name] = name, true
	}
	return names
}
