package compose

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/spec/naming"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// AppSetNameForProject returns the name under which a project's apps are applied together: the project's name, shortened if it is too
// long.
func AppSetNameForProject(project string) string {
	if len(project) > syntax.MaxName {
		return naming.WithHashSuffix(project, project)
	}
	return project
}

var notInNames = lazyregexp.New(`[^a-z0-9]+`)

// uniqueValidName converts name to a valid name that is not taken, by appending a number if needed. fallback replaces a name
// without valid characters.
func uniqueValidName(name, fallback string, taken func(string) bool) string {
	base := notInNames().ReplaceAllString(strings.ToLower(name), "-")
	base = cmp.Or(strings.Trim(base[:min(len(base), syntax.MaxName-5)], "-"), fallback)
	name = base
	for n := 2; taken(name); n++ {
		name = base + "-" + strconv.Itoa(n)
	}
	return name
}

// createServices creates the conversion state of each Compose service, and names its app. An app that is already deployed
// keeps its name.
func (p *project) createServices(list []*model.Node) {
	plainNames, taken := PlainAppNames(list), map[string]bool{}
	unmatched := map[string]intent.App{} // the project's deployed apps, by service name; an app without a service has the key "/APP"
	for _, d := range p.Apps {
		if taken[d.Spec.Name] = true; d.Set == p.Set {
			unmatched[cmp.Or(d.Spec.Service, "/"+d.Spec.Name)] = d.Spec
		}
	}

	// Match each service with its deployed app.
	for _, n := range list {
		s := &service{project: p, source: n, portLines: map[string]model.Pos{}}
		for _, key := range []string{n.Key, "/" + plainNames[n.Key]} {
			if a, ok := unmatched[key]; ok && s.deployed.Name == "" {
				s.deployed = a
				delete(unmatched, key)
			}
		}
		p.services, p.serviceByName[n.Key] = append(p.services, s), s
		p.addHostname(n.Key, s)
	}

	// Set aside the apps of services in inactive profiles. Any deployed app still without a service then belongs to one that
	// was removed or renamed.
	for _, n := range p.model.Inactive {
		delete(unmatched, n.Key)
	}

	for _, s := range p.services {
		former := s.adoptAppOfRenamedService(unmatched)
		s.app = intent.App{Name: s.deployed.Name, Run: intent.Run{Image: blankImage}}
		if s.app.Name == "" {
			s.app.Name = naming.FreeMeshName(p.Set, s.source.Key, func(name string) bool { return taken[name] })
		}
		taken[s.app.Name] = true
		s.updateAppOrReportKey(s.source.Pos, "name", func(a *intent.App) { a.Service = s.source.Key })
		if former != "" {
			s.note(s.source.Pos, "service %s has the volume of the former service %s, so it takes over that app with its data", quote(s.source.Key), former)
		}
	}
}

// adoptAppOfRenamedService detects that a service was renamed, and returns its former name, or "". If a new service mounts a named
// volume of a removed service, it takes over that service's app, because in Compose a volume outlives a rename.
func (s *service) adoptAppOfRenamedService(orphans map[string]intent.App) (former string) {
	if s.deployed.Name != "" {
		return ""
	}

	var found []string
	for key, a := range orphans {
		if a.Service != "" && slices.ContainsFunc(s.source.Get("volumes").All(), func(m *model.Node) bool {
			name := naming.Sanitize(m.Get("source").String())
			v, ok := a.Volumes[name]
			hasData := v.From == "" || s.project.isVolumeOfPreviousApp(name, v)
			return ok && m.Get("type").String() == kindVolume && hasData && v.Path == cleanPath(m.Get("target").String())
		}) {
			found = append(found, key)
		}
	}

	if len(found) != 1 {
		return ""
	}
	s.deployed = orphans[found[0]]
	delete(orphans, found[0])
	return found[0]
}

// PlainAppNames returns the name that release 0.2 gave the app of each service, by the name of the service.
func PlainAppNames(list []*model.Node) map[string]string {
	names, taken := map[string]string{}, map[string]bool{}
	for _, n := range list {
		taken[n.Key] = true
	}
	for _, n := range list {
		name := n.Key
		if syntax.CheckName(name) != nil {
			name = uniqueValidName(name, "app", func(name string) bool { return taken[name] })
		}
		names[n.Key], taken[name] = name, true
	}
	return names
}
