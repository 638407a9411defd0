package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// MovedTag describes an image tag that now points to different content in its registry.
type MovedTag struct {
	Name   string
	Digest string   // the digest that the tag points to now
	Apps   []string // the stateful apps that would be upgraded to the new image
}

// String describes the upgrade in one line.
func (m MovedTag) String() string {
	return fmt.Sprintf("the tag %s has moved to %s, which may migrate the data of %s",
		textfile.QuoteArgForMessage(m.Name), artifact.Digest(m.Digest).Short(), strings.Join(m.Apps, ", "))
}

// applyPullPolicy sets Run.Pull of each app according to Declaration.Pull.
func applyPullPolicy(apps []intent.App, pull []string) error {
	if len(pull) == 0 {
		return nil
	}
	forAll := len(pull) == 1 && slices.Contains([]string{intent.PullAlways, intent.PullMissing, intent.PullNever}, pull[0])
	for _, name := range pull {
		if !forAll && !slices.ContainsFunc(apps, func(a intent.App) bool { return a.Run.Image != "" && (a.Name == name || a.Service == name) }) {
			return api.Invalidf("--pull %s: no service or app of that name has an image; name some, or give one of always, missing and never",
				textfile.QuoteArgForMessage(name))
		}
	}
	for i, a := range apps {
		switch run := &apps[i].Run; {
		case run.Image == "":
		case forAll:
			run.Pull = pull[0]
		case slices.Contains(pull, a.Name) || slices.Contains(pull, a.Service):
			run.Pull = intent.PullAlways
		case run.Pull != intent.PullNever:
			run.Pull = intent.PullMissing
		}
	}
	return nil
}

// mayPull reports whether an app's image comes from a registry, so that its pull policy applies. It is always false in an
// offline plan, which has no stored image to use instead of pulling.
func (s *imageSet) mayPull(app intent.App) bool {
	run := app.Run
	return s.online && syntax.IsImageName(run.Image) && run.Digest == "" && s.builtImageFor(app) == nil && s.pushedDigest(run.Image, app.Name) == ""
}

// pinnedDigest returns the digest that the image of an app must have, or "" if any will do.
func (s *imageSet) pinnedDigest(app intent.App) (string, error) {
	if pull := app.Run.Pull; !s.mayPull(app) || pull != intent.PullMissing && pull != intent.PullNever {
		return app.Run.Digest, nil
	}
	digest := s.currentImage(app).Digest
	if digest == "" && app.Run.Pull == intent.PullNever {
		return "", api.Invalidf("the mesh has no image of that name, and the pull policy is never; push one with ganglion image push, or add --pull %s",
			cmp.Or(app.Service, app.Name))
	}
	return digest, nil
}

// confirmMovedTags keeps the images of stateful apps whose tag has moved, unless the user agrees to the upgrade. It asks once
// per tag. The stateless apps with that tag keep their images too, so that all stay on one release. Apps with an explicit pull
// policy are not affected.
func (s *imageSet) confirmMovedTags(ctx context.Context, apps []intent.App) error {
	moved, err := s.movedTags(ctx, apps)
	for _, m := range moved {
		if s.confirm != nil && s.confirm(m) {
			continue
		}
		var held []string
		for i, a := range apps {
			if a.Run.Image == m.Name && a.Run.Pull == "" && s.mayPull(a) {
				s.keepCurrentImage(&apps[i], m.String())
				held = append(held, cmp.Or(a.Service, a.Name))
			}
		}
		s.client.notifyf(NoticeWarning, "%v; the present image stays. To upgrade, add --pull %s", m, strings.Join(held, ","))
		s.dropImage(m.Name, m.Digest)
	}
	return err
}

// keepCurrentImage makes an app use the image that the mesh has for its tag.
func (s *imageSet) keepCurrentImage(app *intent.App, why string) {
	app.Run.Pull = intent.PullMissing
	if kept := (api.KeptImage{Name: app.Run.Image, Digest: s.currentImage(*app).Digest, Why: why}); !slices.Contains(s.kept, kept) {
		s.kept = append(s.kept, kept)
	}
}

// dropImage drops a resolved image, so that it is not pushed.
func (s *imageSet) dropImage(name, digest string) {
	s.images = slices.DeleteFunc(s.images, func(im *resolvedImage) bool {
		refused := im.name == name && im.digest == digest
		if refused {
			im.close()
		}
		return refused
	})
}

// movedTags returns the image tags that now point to a different image than the deployed one. It considers only stateful
// apps without an explicit pull policy.
func (s *imageSet) movedTags(ctx context.Context, apps []intent.App) (moved []MovedTag, err error) {
	for _, app := range apps {
		before := s.currentImage(app)
		if app.Run.Pull != "" || !s.mayPull(app) || before.App != app.Name {
			continue
		}
		im, err := s.findImage(ctx, app)
		if err != nil {
			return nil, imageError(app, err)
		}
		full, _, _ := image.Defaults(app, im.image.Platforms[0].Config) // resolveApps reports the error
		if im.digest == before.Digest || !spec.WritesData(full) {
			continue
		}
		i := slices.IndexFunc(moved, func(m MovedTag) bool { return m.Name == im.name })
		if i < 0 {
			i, moved = len(moved), append(moved, MovedTag{Name: im.name, Digest: im.digest})
		}
		moved[i].Apps = append(moved[i].Apps, app.Name)
	}
	return moved, nil
}
