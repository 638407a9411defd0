package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

func (ctl *Control) listImages(ctx context.Context, tx *transaction, _ None) (api.Images, error) {
	state, obs, err := awaitReportsAndReadState(ctx, tx)
	if err != nil {
		return api.Images{}, err
	}
	return tx.caller.VisibleImages(state, admit.ImagesOf(state, obs)), nil
}

// reportWait is how long a new leader waits for the first reports of its hosts.
const reportWait = 2500 * time.Millisecond

// awaitReportsAndReadState returns the state and the observations, once all live hosts have reported or reportWait has passed.
func awaitReportsAndReadState(ctx context.Context, tx *transaction) (*state.State, state.Observations, error) {
	for begun := time.Now(); ; sleep.For(ctx, 100*time.Millisecond) {
		st, err := tx.read(ctx)
		if err != nil {
			return nil, state.Observations{}, err
		}
		obs := tx.observe(st)
		silent := slices.ContainsFunc(slices.Collect(maps.Values(obs.Hosts)), func(h state.HostObs) bool { return h.Alive && !h.Reported })
		if !silent && len(obs.Hosts) > 0 || time.Since(begun) >= reportWait || ctx.Err() != nil {
			return st, obs, nil
		}
	}
}

// nameImage gives a name to an image that the mesh has.
func (ctl *Control) nameImage(ctx context.Context, tx *transaction, req api.ImageName) (api.ImageName, error) {
	d, err := artifact.ParseDigest(req.Digest)
	if err != nil || !syntax.IsImageName(req.Name) {
		return api.ImageName{}, api.Errorf(api.CodeInvalid, "name image: want a name such as shop:1.2, and sha256: with 64 hex digits")
	}
	im, err := ctl.fetchImage(ctx, d)
	if err != nil {
		return api.ImageName{}, err
	}
	return req, ctl.commitImageName(ctx, tx, "push", state.NamedImage{Name: req.Name, Digest: req.Digest, Layers: im.Layers()})
}

func (ctl *Control) deleteImage(ctx context.Context, tx *transaction, name string) (api.ImageName, error) {
	req := api.ImageName{Name: name}
	return req, ctl.commitImageName(ctx, tx, "remove", state.NamedImage{Name: req.Name})
}

// commitImageName commits a change of an image's name, with the caller as the name's owner.
func (ctl *Control) commitImageName(ctx context.Context, tx *transaction, verb string, n state.NamedImage) error {
	st, err := tx.read(ctx)
	if err != nil {
		return err
	}
	if n.Owner, err = tx.caller.CheckImageName(st, verb, n.Name); err != nil {
		return err
	}
	if n.Digest != "" {
		if err := ctl.checkPackageAccess(ctx, st, tx.caller.Operator, n.Packages()); err != nil {
			return err
		}
	}
	_, err = tx.commit(ctx, state.Command{NameImage: &n})
	return err
}

// getImage returns the description of an image, and fetches it from another host if necessary.
func (ctl *Control) getImage(ctx context.Context, tx *transaction, digest string) (api.ImageContent, error) {
	d, err := parseDigest(digest)
	if err == nil {
		err = ctl.checkMayReadPackage(ctx, tx.caller, d)
	}
	if err != nil {
		return api.ImageContent{}, err
	}
	im, err := ctl.fetchImage(ctx, d)
	if err != nil {
		return api.ImageContent{}, err
	}
	b, err := im.Encode()
	return api.ImageContent{Image: b}, err
}

func (ctl *Control) fetchImage(ctx context.Context, d artifact.Digest) (image.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, lastHostTimeout)
	defer cancel()
	if st := awaitPackage(ctx, ctl.cfg.Packages, d, "", true); !st.Ready {
		return image.Image{}, api.Errorf(api.CodeNotFound, "get image %s: %s; push it again", d.Short(), st.Why)
	}
	im, err := ctl.cfg.Artifacts.Images.Read(d)
	return im, artifactError(err)
}

// checkImage refuses an image that no host could unpack, and apps that could not start from it.
func (ctl *Control) checkImage(ctx context.Context, tx *transaction, req Named[api.ImageCheck]) (api.ImageChecked, error) {
	d, err := parseDigest(req.Name)
	if err == nil {
		err = ctl.checkMayReadPackage(ctx, tx.caller, d)
	}
	if err != nil {
		return api.ImageChecked{}, err
	}
	if req.Body.Layer {
		_, err := ctl.cfg.Artifacts.Images.ListLayer(ctx, d)
		return api.ImageChecked{}, artifactError(err)
	}
	im, err := ctl.fetchImage(ctx, d)
	if err != nil {
		return api.ImageChecked{}, err
	}

	if checked, err := ctl.fetchAndListLayers(ctx, im); err != nil || checked.Waiting != "" {
		return checked, artifactError(err)
	}
	return api.ImageChecked{}, ctl.checkImageForApps(ctx, im, req.Body.Apps)
}

// fetchAndListLayers lists each layer of an image as soon as this host has it. It waits at most fetchWait for layers. Errors in
// the content of a layer are left to the file tree, which names the layer's place in the image.
func (ctl *Control) fetchAndListLayers(ctx context.Context, im image.Image) (api.ImageChecked, error) {
	fetching, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	var listing errgroup.Group
	for _, layer := range spec.ImageLayers(im.Layers()) {
		d := artifact.Digest(layer)
		if ctl.cfg.Artifacts.Images.HasLayerFileList(d) {
			continue
		}
		if st := awaitPackage(fetching, ctl.cfg.Packages, d, "", false); !st.Ready {
			return api.ImageChecked{Waiting: st.Why, Stuck: st.Stuck}, listing.Wait()
		}
		listing.Go(func() error {
			if _, err := ctl.cfg.Artifacts.Images.ListLayer(ctx, d); errors.Is(err, artifact.ErrCorrupt) { // the layer is removed now
				return fmt.Errorf("layer %s: %w", d.Short(), err)
			}
			return nil
		})
	}
	return api.ImageChecked{}, listing.Wait()
}

func (ctl *Control) checkImageForApps(ctx context.Context, im image.Image, apps []intent.App) error {
	select {
	case ctl.imageChecks <- struct{}{}:
		defer func() { <-ctl.imageChecks }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for _, p := range im.Platforms {
		on := ""
		if len(im.Platforms) > 1 {
			on = " (on " + p.Arch + ")"
		}
		tree, err := ctl.cfg.Artifacts.Images.FileTree(ctx, p)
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
