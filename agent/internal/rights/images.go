package rights

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// VisibleImages returns the images that the caller's apps run, and the image names that apply to those apps.
func (c Caller) VisibleImages(state *state.State, all api.Images) api.Images {
	rights := c.TokenRights(state)
	if !rights.Scoped() {
		return all
	}
	owners, asPusher := imageOwners(state), c.At(c.Operator.Highest()).TokenRights(state)
	all.Images = slices.DeleteFunc(all.Images, func(im api.Image) bool {
		if im.App != "" {
			return !c.Rights().Covers(im.App)
		}
		return owners[im.Name].Scoped() && !rights.Includes(owners[im.Name])
	})
	for name := range all.For {
		// all.For lists the existing apps that may use an image. Hide that list for other users' images. Also drop it for
		// the caller's own images, so that it does not exclude apps which the caller is about to create.
		if owner := owners[name]; !rights.Includes(owner) || owner.Includes(asPusher) {
			delete(all.For, name)
		}
	}
	return all
}

// imageOwners maps each image name to the rights of the token that pushed it. Those rights decide who may see or replace the
// image.
func imageOwners(st *state.State) map[string]topology.Rights {
	owners := map[string]topology.Rights{}
	for _, n := range state.ImagesOf(st).Named {
		owners[n.Name] = n.Owner
	}
	return owners
}

// CheckImageName lets a caller replace or remove an image name only with at least the rights of whoever pushed it. It
// returns the caller's rights, to be stored with the name for later checks.
func (c Caller) CheckImageName(state *state.State, verb, name string) (topology.Rights, error) {
	rights := c.TokenRights(state)
	if !rights.Scoped() {
		return topology.Rights{}, nil
	}
	if owner, taken := imageOwners(state)[name]; taken && !rights.Includes(owner) {
		return rights, api.Errorf(api.CodeDenied, "%s image %s: it was pushed with other rights than those of operator %s; choose another name or tag",
			verb, clip.Text(name), c.Operator.Name)
	}
	return rights, nil
}
