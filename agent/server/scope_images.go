package server

import (
	"net/http"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// visibleImages returns the images that the caller's apps run, and the image names that apply to those apps.
func visibleImages(r *http.Request, state *topology.State, all api.Images) api.Images {
	has := tokenRights(r, state)
	if !has.Scoped() {
		return all
	}
	owners := imageOwners(state)
	all.Images = slices.DeleteFunc(all.Images, func(im api.Image) bool {
		if im.App != "" {
			return !rightsOf(r).Covers(im.App)
		}
		return owners[im.Name].Scoped() && !has.Includes(owners[im.Name])
	})
	for name := range all.For {
		// The operator of a set also declares apps that the set does not have yet.
		if owner := owners[name]; !has.Includes(owner) || owner.Includes(has) {
			delete(all.For, name)
		}
	}
	return all
}

// imageOwners returns the owner of each image name, as the rights with which it was pushed.
func imageOwners(state *topology.State) map[string]topology.Rights {
	owners := map[string]topology.Rights{}
	for _, n := range topology.ImagesOf(state).Named {
		owners[n.Name] = n.Owner
	}
	return owners
}

// checkImageNameAccess refuses to change an image name that also applies to apps outside the caller's rights. It returns the
// rights that become the name's owner.
func checkImageNameAccess(r *http.Request, state *topology.State, verb, name string) (topology.Rights, error) {
	has := tokenRights(r, state)
	if !has.Scoped() {
		return topology.Rights{}, nil
	}
	if owner, taken := imageOwners(state)[name]; taken && !has.Includes(owner) {
		op, _ := operatorOf(r)
		return has, api.Errorf(api.CodeDenied, "%s image %s: it was pushed with other rights than those of operator %s; choose another name or tag", verb, clip.Text(name), op.Name)
	}
	return has, nil
}
