package api

import (
	"encoding/json"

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
	// Layer says that the digest names one layer on this host. Its check is then done while the next layers are uploaded.
	Layer bool `json:"layer,omitempty"`
}

// ImageChecked is the answer of POST /v1/images/{digest}/check, unless the check has failed.
type ImageChecked struct {
	Waiting string `json:"waiting,omitempty"` // the host is still fetching layers; ask again
	Stuck   bool   `json:"stuck,omitempty"`   // the last attempt to fetch a layer failed
}
