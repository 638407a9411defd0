package admit

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// UnknownLabels returns a warning for each label that the given apps refer to, but that no host has. Such a label counts as
// empty, so a misspelt label in zone != 'c' allows every host.
func UnknownLabels(in intent.Intents, obs state.Observations) (out []string) {
	hostLabels := map[string]bool{}
	for _, h := range obs.Hosts {
		for name := range h.Labels {
			hostLabels[name] = true
		}
	}
	known := slices.Sorted(maps.Keys(hostLabels))

	warned := map[string]bool{}
	warn := func(path, label, otherwise string) {
		if hostLabels[label] || warned[label] {
			return
		}
		warned[label] = true
		if near := syntax.Nearest(label, known); near != "" {
			otherwise = fmt.Sprintf("did you mean %q?", near)
		}
		out = append(out, fmt.Sprintf("%s: no host has the label %q, so it counts as empty; %s", path, label, otherwise))
	}

	const set = "set it in labels of a host block or of agent.hcl"
	seen := map[string]bool{}
	for _, e := range in.Expressions() {
		if !e.Placement || seen[e.Source] {
			continue
		}
		seen[e.Source] = true
		if p, err := expr.CompilePlacement(e.Source); err == nil {
			for _, label := range p.Labels() {
				warn(e.Path, label, set+", or write a value in quotes")
			}
		}
	}

	for _, a := range in.Apps {
		if a.Place.Spread != "" {
			warn("app."+a.Name+".place.spread", a.Place.Spread, set)
		}
	}
	return out
}
