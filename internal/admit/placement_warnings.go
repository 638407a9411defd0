package admit

import (
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// UnknownPlaces returns a warning for each unknown host or app that a place block names. A name is unknown if it exists
// neither in the mesh nor in the given declarations.
func UnknownPlaces(in intent.Intents, s *state.State) (out []string) {
	const maxWarnings = 20 // limit on warnings, because each one searches all hosts for a similar name
	hosts := func(path string, names []string) {
		for _, name := range names {
			if _, ok := s.Host(name); ok || len(out) == maxWarnings {
				continue
			}
			var known []string
			for h := range s.EachHost() {
				known = append(known, h.Name)
			}
			hint := "ganglion hosts lists them"
			if near := syntax.Nearest(name, known); near != "" {
				hint = fmt.Sprintf("did you mean %q?", near)
			}
			out = append(out, fmt.Sprintf("%s: the mesh has no host %q; %s", path, name, hint))
		}
	}

	if in.Ingress != nil {
		hosts("ingress.hosts", in.Ingress.Hosts)
	}
	for _, a := range in.Apps {
		key := "hosts"
		if a.Place.Host != "" {
			key = "host"
		}
		hosts("app."+a.Name+".place."+key, spec.NamedHosts(a.Place))
		hosts("app."+a.Name+".place.holders", a.Place.Holders)
		for _, name := range a.Place.Avoid {
			if _, ok := s.AppEntry(name); !ok && len(out) < maxWarnings && !slices.ContainsFunc(in.Apps, func(b intent.App) bool { return b.Name == name }) {
				out = append(out, fmt.Sprintf("app.%s.place.avoid: app %q is not declared, so the rule has no effect until it is", a.Name, name))
			}
		}
	}
	return out
}
