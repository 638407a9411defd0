package server

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/packages"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// imagesAPI names, describes and checks container images. packagesAPI transfers their content.
type imagesAPI struct {
	raft     *mesh.LocalRaftServer
	leader   Leader
	store    *artifact.Images
	packages *packages.Manager
	checks   chan struct{} // cap 1: allows one check at a time, since the file tree of an image can take much memory
}

func (a *imagesAPI) getImages(r *http.Request, _ []byte) (any, error) {
	state, obs, err := awaitReportsAndReadState(r.Context(), a.raft, a.leader)
	if err != nil {
		return nil, err
	}
	return visibleImages(r, state, admit.ImagesOf(state, obs)), nil
}

// reportWait is how long a new leader waits for the first reports of its hosts.
const reportWait = 2500 * time.Millisecond

// awaitReportsAndReadState returns the state and the observations, once all live hosts have reported or reportWait has passed.
func awaitReportsAndReadState(ctx context.Context, raft *mesh.LocalRaftServer, leader Leader) (*state.State, state.Observations, error) {
	for begun := time.Now(); ; sleep.For(ctx, 100*time.Millisecond) {
		st, err := raft.LinearizableState(ctx)
		if err != nil {
			return nil, state.Observations{}, err
		}
		obs := leader.Observations(st)
		silent := slices.ContainsFunc(slices.Collect(maps.Values(obs.Hosts)), func(h state.HostObs) bool { return h.Alive && !h.Reported })
		if !silent && len(obs.Hosts) > 0 || time.Since(begun) >= reportWait || ctx.Err() != nil {
			return st, obs, nil
		}
	}
}

// postImage gives a name to an image that the mesh has.
func (a *imagesAPI) postImage(r *http.Request, body []byte) (any, error) {
	var req api.ImageName
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	d, err := artifact.ParseDigest(req.Digest)
	if err != nil || !syntax.IsImageName(req.Name) {
		return nil, api.Errorf(api.CodeInvalid, "name image: want a name such as shop:1.2, and sha256: with 64 hex digits")
	}
	im, err := a.fetchImage(r.Context(), d)
	if err != nil {
		return nil, err
	}
	return req, a.commitImageName(r, "push", state.NamedImage{Name: req.Name, Digest: req.Digest, Layers: im.Layers()})
}

func (a *imagesAPI) deleteImage(r *http.Request, _ []byte) (any, error) {
	req := api.ImageName{Name: r.PathValue("name")}
	return req, a.commitImageName(r, "remove", state.NamedImage{Name: req.Name})
}

// commitImageName commits a change of an image's name, with the caller as the name's owner.
func (a *imagesAPI) commitImageName(r *http.Request, verb string, n state.NamedImage) error {
	st, err := a.raft.LinearizableState(r.Context())
	if err != nil {
		return err
	}
	if n.Owner, err = checkImageNameAccess(r, st, verb, n.Name); err != nil {
		return err
	}
	_, err = commit(r, a.raft, state.Command{NameImage: &n})
	return err
}

// getImage returns the description of an image, and fetches it from another host if necessary.
func (a *imagesAPI) getImage(r *http.Request, _ []byte) (any, error) {
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	im, err := a.fetchImage(r.Context(), d)
	if err != nil {
		return nil, err
	}
	b, err := im.Encode()
	return api.ImageContent{Image: b}, err
}

func (a *imagesAPI) fetchImage(ctx context.Context, d artifact.Digest) (image.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, lastHostTimeout)
	defer cancel()
	if st := awaitPackage(ctx, a.packages, d, "", true); !st.Ready {
		return image.Image{}, api.Errorf(api.CodeNotFound, "get image %s: %s; push it again", d.Short(), st.Why)
	}
	im, err := a.store.Read(d)
	return im, artifactError(err)
}

// postCheck refuses an image that no host could unpack, and apps that could not start from it.
func (a *imagesAPI) postCheck(r *http.Request, body []byte) (any, error) {
	var req api.ImageCheck
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	d, err := digestInPath(r)
	if err != nil {
		return nil, err
	}
	im, err := a.fetchImage(r.Context(), d)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(r.Context(), fetchWait)
	defer cancel()
	for _, layer := range spec.ImageLayers(im.Layers()) {
		if a.store.HasLayerFileList(artifact.Digest(layer)) {
			continue
		}
		if st := awaitPackage(ctx, a.packages, artifact.Digest(layer), "", false); !st.Ready {
			return api.ImageChecked{Waiting: st.Why, Stuck: st.Stuck}, nil
		}
	}

	return api.ImageChecked{}, a.checkImageForApps(r.Context(), im, req.Apps)
}

func (a *imagesAPI) checkImageForApps(ctx context.Context, im image.Image, apps []intent.App) error {
	select {
	case a.checks <- struct{}{}:
		defer func() { <-a.checks }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for _, p := range im.Platforms {
		on := ""
		if len(im.Platforms) > 1 {
			on = " (on " + p.Arch + ")"
		}
		tree, err := a.store.FileTree(ctx, p)
		if err != nil {
			return artifactError(fmt.Errorf("%w%s", err, on))
		}
		for _, app := range apps {
			if err := image.CheckAppCanStart(app, p.Config, tree); err != nil {
				return api.Errorf(api.CodeInvalid, "app.%s.%v%s", app.Name, err, on)
			}
		}
	}
	return nil
}
