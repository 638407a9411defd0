package admit

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// ImagesOf lists the images of a mesh.
func ImagesOf(st *state.State, obs state.Observations) api.Images {
	out := api.Images{Architectures: []string{}, Images: []api.Image{}, For: map[string][]string{}, Hosts: len(st.Hosts())}
	for _, h := range obs.Hosts {
		if h.ImageArch != "" && !slices.Contains(out.Architectures, h.ImageArch) {
			out.Architectures = append(out.Architectures, h.ImageArch)
		}
	}
	slices.Sort(out.Architectures)

	for _, n := range state.ImagesOf(st).Named {
		out.Images = append(out.Images, api.Image{Name: n.Name, Digest: n.Digest, Architectures: slices.Sorted(maps.Keys(n.Layers))})
		if owner := state.RightsIn(n.Owner, st).At(topology.CanWrite); owner.Scoped() {
			out.For[n.Name] = slices.DeleteFunc(slices.Clone(owner.Apps), func(app string) bool { return !owner.Covers(app) })
		}
	}
	for _, a := range st.Apps() {
		if run := a.Spec.Run; run.Image != "" {
			out.Images = append(out.Images, api.Image{Name: run.Image, Digest: run.Digest, Architectures: slices.Sorted(maps.Keys(run.Layers)), App: a.Spec.Name})
		}
	}
	return out
}
