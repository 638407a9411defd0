package api

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// Images is the answer of GET /v1/images: the data that a client needs to resolve the name of an image.
type Images struct {
	Architectures []string `json:"architectures"` // CPU architectures of the hosts that can run images
	Hosts         int      `json:"hosts"`         // the number of hosts in the mesh
	Images        []Image  `json:"images"`        // pushed images sorted by name, then the images of apps sorted by app
	// For restricts image names to certain apps: it maps each restricted name to the apps that may use it. A name is
	// restricted if the operator who pushed the image has rights to only some apps.
	For map[string][]string `json:"for,omitempty"`
}

// Image is an image that was pushed under a name, or the image of an app.
type Image struct {
	Name          string   `json:"name"`
	Digest        string   `json:"digest"`
	Architectures []string `json:"architectures"`
	App           string   `json:"app,omitempty"` // the app that runs the image; empty for an image that was pushed under Name
}

// ImagesOf lists the images of a mesh.
func ImagesOf(st *state.State, obs state.Observations) Images {
	out := Images{Architectures: []string{}, Images: []Image{}, For: map[string][]string{}, Hosts: len(st.Hosts())}
	for _, h := range obs.Hosts {
		if h.ImageArch != "" && !slices.Contains(out.Architectures, h.ImageArch) {
			out.Architectures = append(out.Architectures, h.ImageArch)
		}
	}
	slices.Sort(out.Architectures)

	for _, n := range state.ImagesOf(st).Named {
		out.Images = append(out.Images, Image{Name: n.Name, Digest: n.Digest, Architectures: slices.Sorted(maps.Keys(n.Layers))})
		if owner := state.RightsIn(n.Owner, st); owner.Scoped() {
			out.For[n.Name] = slices.DeleteFunc(slices.Clone(owner.Apps), func(app string) bool { return !owner.Covers(app) })
		}
	}
	for _, a := range st.Apps() {
		if run := a.Spec.Run; run.Image != "" {
			out.Images = append(out.Images, Image{Name: run.Image, Digest: run.Digest, Architectures: slices.Sorted(maps.Keys(run.Layers)), App: a.Spec.Name})
		}
	}
	return out
}

// ImageName is the body of POST /v1/images. The mesh must have the image.
type ImageName struct {
	Name   string `json:"name"`
	Digest string `json:"digest"`
}

// ImageContent is the answer of GET /v1/images/{digest}.
type ImageContent struct {
	Image json.RawMessage `json:"image"` // the stored description of the image: its settings and its layers
}

// ImageCheck is the body of POST /v1/images/{digest}/check.
type ImageCheck struct {
	Apps []intent.App `json:"apps,omitempty"` // the apps that will run the image; without any, only its layers are checked
}

// ImageChecked is the answer of POST /v1/images/{digest}/check, unless the check has failed.
type ImageChecked struct {
	Waiting string `json:"waiting,omitempty"` // the host is still fetching layers; ask again
	Stuck   bool   `json:"stuck,omitempty"`   // the last attempt to fetch a layer failed
}
