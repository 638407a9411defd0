package spec

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// RootField returns the name of the field that gives a container some or all privileges of root, or "". The user of an
// image is known only after the image is resolved.
func RootField(r intent.Run) string {
	switch {
	case r.Image == "":
	case r.Privileged:
		return "run.privileged"
	case len(r.Capabilities) > 0:
		return "run.capabilities"
	case len(r.Devices) > 0:
		return "run.devices"
	case syntax.RaisesPriority(r.Ulimits):
		return "run.ulimits"
	case syntax.IsRootUser(r.User):
		return "run.user"
	}
	return ""
}

// ImageLayers returns the layers of all architectures, sorted and each once.
func ImageLayers(layers map[string][]string) []string {
	all := slices.Concat(slices.Collect(maps.Values(layers))...)
	slices.Sort(all)
	return slices.Compact(all)
}
