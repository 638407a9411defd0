package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/packages/image/source"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// engineImage is the image that an app ran in Docker or podman before its import into the mesh.
type engineImage struct {
	*resolvedImage
	local bool // the image was not pulled from a registry
}

// importLocalContainerImages exports the images that a project ran under Docker or podman. The migrated apps use exactly these
// images, instead of pulling or building new ones.
func (dep *Deployment) importLocalContainerImages(ctx context.Context, existing existingApps) error {
	s, e := dep.images, dep.engines
	if e.withProject == nil {
		return nil
	}
	if err := s.loadMeshImages(ctx); err != nil {
		return err
	}
	s.imported = map[string]engineImage{}
	for i := range dep.decl.Intents.Apps {
		app := &dep.decl.Intents.Apps[i]
		if !existing.isNewOrAwaitingData(app.Name) {
			continue
		}
		if err := s.importLocalContainerImage(ctx, e, app); err != nil {
			return fmt.Errorf("take the image of %s from %s: %w; nothing was changed", app.Name, e.withProject.Name, err)
		}
	}
	return nil
}

func (s *imageSet) importLocalContainerImage(ctx context.Context, e localEngines, app *intent.App) error {
	name, built := imageNameOf(app), app.Run.Build != nil
	ran, found, err := e.withProject.ImageOf(ctx, e.project, app.Service, name, built)
	if err != nil {
		return err
	}
	if !found || !slices.Contains(s.archsFor(name), ran.Architecture) {
		s.client.notifyf(NoticeWarning, "%s: %s has no image %s for the hosts, so the app may get another version than the one that ran",
			app.Name, e.withProject.Name, name)
		return nil
	}

	// Export each image only once. The cache key includes the local image ID, so apps that merely use the same tag do not
	// get this image.
	i := slices.IndexFunc(s.images, func(im *resolvedImage) bool { return im.name == name && im.pinnedDigest == e.withProject.Name+ran.ID })
	if i < 0 {
		src, err := s.readBuiltImage(ctx, imageBuilder{e.withProject.Name, e.withProject.Path}, ran.ID, s.archsFor(name))
		if err != nil {
			s.client.notifyf(NoticeWarning, "%s: the app may get another version of %s than the one that ran: %v", app.Name, name, err)
			return ctx.Err()
		}
		s.client.warnOfMissingArchs(name, src)
		if built {
			src.Image.Platforms[0].ID = "" // the ID includes the build time, so an identical rebuild would count as a change
		}
		im, err := newResolvedImage(name, src.Image, src)
		im.pinnedDigest, i, s.images = e.withProject.Name+ran.ID, len(s.images), append(s.images, im)
		if err != nil {
			return err
		}
	}

	s.client.notifyf(NoticeNote, "%s: takes the image %s from %s", app.Name, name, e.withProject.Name)
	s.imported[app.Name], app.Run.Build = engineImage{s.images[i], !ran.Pulled()}, nil
	return nil
}

// nameImportedImages registers the names of imported images that came from no registry, as PushImage does. A later apply
// then finds them in the mesh, from any machine.
func (s *imageSet) nameImportedImages(ctx context.Context) error {
	var named []string
	for _, app := range slices.Sorted(maps.Keys(s.imported)) {
		im := s.imported[app]
		name, err := source.NormalizeImageName(im.name)
		if err != nil || !im.local || slices.Contains(named, name) || s.pushedDigest(im.name, app) != "" {
			continue
		}
		named = append(named, name)
		_, err = postOnce[api.ImageName](ctx, s.client, "/v1/images", api.ImageName{Name: name, Digest: im.digest})
		if _, refused := errors.AsType[*api.Error](err); refused {
			s.client.notifyf(NoticeWarning, "a later apply will not find %s: %v", im.name, err)
		} else if err != nil {
			return err
		} else {
			s.client.notifyf(NoticeNote, "%s is from no registry, so the mesh keeps it under that name (ganglion image list)", im.name)
		}
	}
	return nil
}

// keepCurrentIfSameContent prefers the app's current image to the pulled one if they differ only in layer compression.
// Otherwise the first apply after an import from Docker or podman would look like an image upgrade.
func (s *imageSet) keepCurrentIfSameContent(ctx context.Context, app intent.App, pulled *resolvedImage) *resolvedImage {
	before := s.currentImage(app)
	if !s.online || pulled.source == nil || syntax.IsImagePath(pulled.name) || before.App != app.Name || before.Digest == pulled.digest {
		return pulled
	}
	present, err := s.loadFromMesh(ctx, pulled.name, before.Digest)
	if err != nil || !slices.EqualFunc(present.image.Platforms, pulled.image.Platforms, func(a, b image.Platform) bool { return a.ID != "" && a.ID == b.ID }) {
		return pulled
	}
	held := &imagePush{client: s.client}
	if held.listPackages(ctx) != nil || slices.ContainsFunc(imageParts(present), func(p imagePart) bool { return !held.inMesh[p.Digest] }) {
		return pulled
	}
	pulled.close()
	return present
}
