package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/image"
)

// MovedTag is the name of an image that its registry has given to other content.
type MovedTag struct {
	Name   string
	Digest string   // that it has now
	Apps   []string // that have another image of that name, and write data
}

// String describes the upgrade in one line.
func (m MovedTag) String() string {
	return fmt.Sprintf("the tag %s has moved to %s, which may migrate the data of %s", textfile.AsTyped(m.Name), artifact.Digest(m.Digest).Short(), strings.Join(m.Apps, ", "))
}

// choosePulls writes Declaration.Pull into the apps.
func choosePulls(apps []intent.App, pull []string) error {
	if len(pull) == 0 {
		return nil
	}
	forAll := len(pull) == 1 && slices.Contains([]string{intent.PullAlways, intent.PullMissing, intent.PullNever}, pull[0])
	for _, name := range pull {
		if !forAll && !slices.ContainsFunc(apps, func(a intent.App) bool { return a.Run.Image != "" && (a.Name == name || a.Service == name) }) {
			return api.Invalidf("--pull %s: no service or app of that name has an image; name some, or give one of always, missing and never", textfile.AsTyped(name))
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

// mayPull reports whether the image of an app comes from a registry, unless Run.Pull prevents it.
// A snapshot holds no images, so nothing is kept without an agent.
func (s *imageSet) mayPull(app intent.App) bool {
	run := app.Run
	return s.online && intent.IsImageName(run.Image) && run.Digest == "" && s.builtFor(app) == nil && s.pushed(run.Image, app.Name) == ""
}

// pinnedDigest returns the digest that the image of an app must have, or "" if any will do.
func (s *imageSet) pinnedDigest(app intent.App) (string, error) {
	if pull := app.Run.Pull; !s.mayPull(app) || pull != intent.PullMissing && pull != intent.PullNever {
		return app.Run.Digest, nil
	}
	digest := s.used(app).Digest
	if digest == "" && app.Run.Pull == intent.PullNever {
		return "", api.Invalidf("the mesh has no image of that name, and the pull policy is never; push one with ganglion image push, or add --pull %s", cmp.Or(app.Service, app.Name))
	}
	return digest, nil
}

// confirmMoved asks once for each tag that would upgrade apps with data. A refusal holds for all apps
// with that tag and no Run.Pull, so that they stay at one release.
func (s *imageSet) confirmMoved(ctx context.Context, apps []intent.App) error {
	moved, err := s.movedTags(ctx, apps)
	for _, m := range moved {
		if s.confirm == nil {
			s.client.notifyf(NoticeWarning, "%v; to keep the present image, add --pull missing", m)
			continue
		}
		if s.confirm(m) {
			continue
		}
		for i, a := range apps {
			if a.Run.Image == m.Name && a.Run.Pull == "" {
				apps[i].Run.Pull = intent.PullMissing
			}
		}
		s.images = slices.DeleteFunc(s.images, func(im *resolvedImage) bool {
			refused := im.name == m.Name && im.digest == m.Digest
			if refused {
				im.close()
			}
			return refused
		})
	}
	return err
}

// movedTags returns the tags that would upgrade apps which write data and have no Run.Pull.
func (s *imageSet) movedTags(ctx context.Context, apps []intent.App) (moved []MovedTag, err error) {
	for _, app := range apps {
		before := s.used(app)
		if app.Run.Pull != "" || !s.mayPull(app) || before.App != app.Name {
			continue
		}
		im, err := s.find(ctx, app)
		if err != nil {
			return nil, imageError(app, err)
		}
		full, _, _ := image.Defaults(app, im.image.Platforms[0].Config) // resolve reports the error
		if im.digest == before.Digest || !full.WritesData() {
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
