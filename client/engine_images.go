package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/image"
	"github.com/ganglion-mesh/ganglion/workload/image/source"
)

// takenImage is the image that an app has run in an engine.
type takenImage struct {
	*resolvedImage
	local bool // it has come from no registry
}

// takeImages gives the apps that move in the images that they have run, in place of a pull or a build.
func (dep *Deployment) takeImages(ctx context.Context, mesh presentApps) error {
	s, e := dep.images, dep.engines
	if e.home == nil {
		return nil
	}
	if err := s.connect(ctx); err != nil {
		return err
	}
	s.taken = map[string]takenImage{}
	for i := range dep.decl.Intents.Apps {
		app := &dep.decl.Intents.Apps[i]
		if !mesh.arriving(app.Name) {
			continue
		}
		if err := s.take(ctx, e, app); err != nil {
			return fmt.Errorf("take the image of %s from %s: %w; nothing was changed", app.Name, e.home.Name, err)
		}
	}
	return nil
}

func (s *imageSet) take(ctx context.Context, e engines, app *intent.App) error {
	name, built := imageOf(app), app.Run.Build != nil
	ran, found, err := e.home.ImageOf(ctx, e.project, app.Service, name, built)
	if err != nil {
		return err
	}
	if !found || !slices.Contains(s.archsFor(name), ran.Architecture) {
		s.client.notifyf(NoticeWarning, "%s: %s has no image %s for the hosts, so the app may get another version than the one that ran", app.Name, e.home.Name, name)
		return nil
	}
	// The image of another app with this name stays as it is, because it has no such pin.
	i := slices.IndexFunc(s.images, func(im *resolvedImage) bool { return im.name == name && im.pinned == e.home.Name+ran.ID })
	if i < 0 {
		src, err := s.readBuilt(ctx, builder{e.home.Name, e.home.Path}, ran.ID, s.archsFor(name))
		if err != nil {
			return err
		}
		s.client.warnOfArchs(name, src)
		if built {
			src.Image.Platforms[0].ID = "" // as in runBuild, so that the same build is no change
		}
		im, err := newResolvedImage(name, src.Image, src)
		im.pinned, i, s.images = e.home.Name+ran.ID, len(s.images), append(s.images, im)
		if err != nil {
			return err
		}
	}
	s.client.notifyf(NoticeNote, "%s: takes the image %s from %s", app.Name, name, e.home.Name)
	s.taken[app.Name], app.Run.Build = takenImage{s.images[i], !ran.Pulled()}, nil
	return nil
}

// nameTaken keeps the taken images that no registry has under their names, as PushImage does. A later
// apply finds them there, from any machine.
func (s *imageSet) nameTaken(ctx context.Context) error {
	var named []string
	for _, app := range slices.Sorted(maps.Keys(s.taken)) {
		im := s.taken[app]
		name, err := source.Name(im.name)
		if err != nil || !im.local || slices.Contains(named, name) || s.pushed(im.name, app) != "" {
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

// preferPresent returns the app's present image if a registry has only compressed its layers. So the
// apply after a move from an engine sees no moved tag.
func (s *imageSet) preferPresent(ctx context.Context, app intent.App, pulled *resolvedImage) *resolvedImage {
	before := s.used(app)
	if !s.online || pulled.source == nil || intent.IsImagePath(pulled.name) || before.App != app.Name || before.Digest == pulled.digest {
		return pulled
	}
	present, err := s.fromMesh(ctx, pulled.name, before.Digest)
	if err != nil || !slices.EqualFunc(present.image.Platforms, pulled.image.Platforms, func(a, b image.Platform) bool { return a.ID != "" && a.ID == b.ID }) {
		return pulled
	}
	held := &imagePush{client: s.client}
	if held.listPackages(ctx) != nil || slices.ContainsFunc(partsOf(present), func(p imagePart) bool { return !held.has[p.Digest] }) {
		return pulled
	}
	pulled.close()
	return present
}
