package client

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/packages/image/source"
	"github.com/ganglion-mesh/ganglion/internal/spec"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// imageArchs are the architectures on which agents run images.
var imageArchs = []string{"amd64", "arm64"}

// resolvedImage is an image with its digest in the mesh.
type resolvedImage struct {
	name            string // the image name as written in the declaration
	pinnedDigest    string // the digest that the app requires, such as its run.digest; empty: any
	pushedDigest    string // the digest that was pushed to the mesh under this name for these apps
	digest          string
	image           image.Image
	content         []byte
	source          *source.Source // where to read the layers; nil if the mesh has the whole image
	previousDigests []string       // digests of the deployed images that this one replaces
	apps            []intent.App
}

func newResolvedImage(name string, im image.Image, src *source.Source) (*resolvedImage, error) {
	content, err := im.Encode()
	if err == nil {
		im, err = image.Decode(content) // round-trip the image, so that its platforms are ordered as the mesh returns them
	}
	return &resolvedImage{name: name, digest: fmt.Sprintf("sha256:%x", sha256.Sum256(content)), image: im, content: content, source: src}, err
}

// terminalSafeError wraps an error that may quote untrusted text, such as from an image, and escapes the control characters in
// its message.
type terminalSafeError struct{ error }

func (e terminalSafeError) Error() string { return textfile.Escaped(e.error.Error()) }
func (e terminalSafeError) Unwrap() error { return e.error }

// imageSet resolves the images that intents name.
type imageSet struct {
	client   *Client
	path     string // the file or directory that the intents came from
	mesh     api.Images
	listed   *api.Images // the images of the mesh, if they came with another answer
	online   bool        // an agent can be asked for the images that the mesh has
	images   []*resolvedImage
	built    []builtImage
	imported map[string]engineImage // images imported from Docker or podman, by app name
	project  []string               // all apps of the Compose project, including deployed ones no longer declared

	confirm func(MovedTag) bool
	kept    []api.KeptImage // the deployed images that stay although their tags have moved
}

// hasImages reports whether any app runs an image.
func hasImages(intents intent.Intents) bool {
	return slices.ContainsFunc(intents.Apps, func(a intent.App) bool { return a.Run.Image != "" || a.Run.Build != nil })
}

// resolveOnline resolves the images of the intents against the agent's mesh. It uploads nothing.
func (s *imageSet) resolveOnline(ctx context.Context, intents *intent.Intents) error {
	if !hasImages(*intents) {
		return nil
	}
	if err := s.loadMeshImages(ctx); err != nil {
		return err
	}
	return s.resolveAll(ctx, intents)
}

// resolveAll runs the builds that the intents declare, and resolves all their images.
func (s *imageSet) resolveAll(ctx context.Context, intents *intent.Intents) error {
	if err := s.runBuilds(ctx, intents); err != nil {
		return err
	}
	if err := s.confirmMovedTags(ctx, intents.Apps); err != nil {
		return err
	}
	return s.resolveApps(ctx, intents, func(intent.Run) bool { return true })
}

// loadMeshImages fetches the images and the host architectures of the mesh from the agent, once.
func (s *imageSet) loadMeshImages(ctx context.Context) (err error) {
	if s.online {
		return nil
	}
	if s.listed != nil {
		s.mesh = *s.listed
	} else if s.mesh, err = s.client.Images(ctx); err != nil {
		return err
	}
	if len(s.mesh.Architectures) == 0 {
		return errNoImageHosts
	}
	s.online = true
	return nil
}

var errNoImageHosts = errors.New("no host of the mesh can run images: that needs an agent of this release that runs as root, on amd64 or arm64")

// resolveApps sets the digest, the layers and the image defaults of each app that has an image and for which include returns
// true.
func (s *imageSet) resolveApps(ctx context.Context, intents *intent.Intents, include func(intent.Run) bool) error {
	for i, app := range intents.Apps {
		if app.Run.Image == "" || !include(app.Run) {
			continue
		}
		im, err := s.findImage(ctx, app)
		if err != nil {
			return imageError(app, err)
		}
		if intents.Apps[i], err = s.applyImageDefaults(app, im); err != nil {
			return api.Invalidf("app.%s.%w", app.Name, err)
		}
		if before := s.currentImage(app); before.App == app.Name && before.Digest == im.digest {
			// The content is unchanged, so keep the deployed image name. Otherwise merely moving an image archive would
			// change the spec and trigger a rollout.
			intents.Apps[i].Run.Image = before.Name
		}
		if !lending.ExistsOnlyForVolumes(app) { // such an app never starts, so its image needs no command
			im.apps = append(im.apps, intents.Apps[i])
		}
	}
	if err := intents.Validate(); err != nil {
		return api.Invalidf("with the settings of the image: %w", err)
	}
	return nil
}

func imageError(app intent.App, err error) error {
	return fmt.Errorf("app.%s.run.image: %s: %w", app.Name, textfile.QuoteArgForMessage(app.Run.Image), terminalSafeError{err})
}

// applyImageDefaults returns the app with the digest, the layers and the default settings of its image.
func (s *imageSet) applyImageDefaults(app intent.App, im *resolvedImage) (intent.App, error) {
	ownPorts := len(app.Ports) > 0
	app, notes, err := image.Defaults(app, im.image.Platforms[0].Config)
	if err != nil {
		return app, err
	}
	for _, note := range notes {
		s.client.notifyf(NoticeWarning, "app.%s: %s", app.Name, note)
	}
	app.Run.Digest, app.Run.Layers, app.Run.Pull = im.digest, im.image.Layers(), ""
	for _, name := range slices.Sorted(maps.Keys(app.Ports)) {
		if port := app.Ports[name].Static; !ownPorts && app.Run.Network == intent.NetworkHost && s.mesh.Hosts > 0 && app.Copies() > s.mesh.Hosts {
			return app, fmt.Errorf("count: the image listens on the fixed port %d, so a host runs one copy, and the mesh has %d; "+
				"write network = \"own\" in run, lower count, or declare a port and pass ${port.NAME} to the program", port, s.mesh.Hosts)
		}
	}
	return app, nil
}

// findImage returns the image of an app. Apps that name the same image get the same content, even if its tag moves
// meanwhile.
func (s *imageSet) findImage(ctx context.Context, app intent.App) (im *resolvedImage, err error) {
	if app.Run.Digest, err = s.pinnedDigest(app); err != nil {
		return nil, err
	}

	run, before, pushed := app.Run, s.currentImage(app), s.pushedDigest(app.Run.Image, app.Name)
	i := slices.IndexFunc(s.images, func(im *resolvedImage) bool {
		return im.name == run.Image && im.pinnedDigest == run.Digest && im.pushedDigest == pushed
	})
	if built := s.builtImageFor(app); built != nil {
		im = built
	} else if i >= 0 {
		im = s.images[i]
	} else if im, err = s.loadImage(ctx, app); err != nil {
		return nil, err
	} else {
		im.pinnedDigest, im.pushedDigest, s.images = run.Digest, pushed, append(s.images, im)
	}

	if before.App == app.Name && before.Digest != im.digest && !slices.Contains(im.previousDigests, before.Digest) {
		im.previousDigests = append(im.previousDigests, before.Digest)
	}
	return im, nil
}

// currentImage returns the deployed image that matches an app's run.image, or the zero value. It looks first at the app
// itself, then at its Compose project, then at other apps. If the app runs an image from a local archive, the archive's path
// need not match.
func (s *imageSet) currentImage(app intent.App) (found api.Image) {
	for _, im := range s.mesh.Images {
		moved := im.App == app.Name && syntax.IsImagePath(im.Name) && syntax.IsImagePath(app.Run.Image)
		closer := found.App == "" || im.App == app.Name || s.belongsToSameProject(im, app) && !s.belongsToSameProject(found, app)
		if moved || im.App != "" && im.Name == app.Run.Image && closer {
			found = im
		}
	}
	return found
}

// belongsToSameProject reports whether an image is that of app, or of another app of its Compose project.
func (s *imageSet) belongsToSameProject(im api.Image, app intent.App) bool {
	return im.App == app.Name || slices.Contains(s.project, im.App)
}

// archsFor returns the CPU architectures for which to fetch an image. These are the architectures of the current hosts, plus
// any that the deployed image already has. The latter are kept in case their hosts are just temporarily down.
func (s *imageSet) archsFor(name string) []string {
	archs := slices.Clone(s.mesh.Architectures)
	for _, im := range s.mesh.Images {
		if im.App != "" && im.Name == name {
			archs = append(archs, im.Architectures...)
		}
	}
	if len(archs) == 0 {
		return imageArchs
	}
	slices.Sort(archs)
	return slices.Compact(archs)
}

// loadImage takes an image from the mesh if it is named by digest or was pushed under its name, and
// else from its file or registry.
func (s *imageSet) loadImage(ctx context.Context, app intent.App) (*resolvedImage, error) {
	run := app.Run
	if strings.HasPrefix(run.Image, "sha256:") {
		return s.loadFromMesh(ctx, run.Image, run.Image)
	}
	if run.Digest != "" && s.online {
		im, err := s.loadFromMesh(ctx, run.Image, run.Digest)
		if err == nil && !s.hasLostLayer(ctx, im) || err != nil && api.CodeOf(err) != api.CodeNotFound {
			return im, err
		}
	}

	im, err := s.loadFromSource(ctx, run.Image, s.pushedDigest(run.Image, app.Name), s.currentImage(app))
	if err != nil && ctx.Err() == nil && s.mayPull(app) && s.belongsToSameProject(s.currentImage(app), app) {
		return nil, fmt.Errorf("%w; to keep the present image, add --pull missing", err)
	}

	if err == nil && run.Digest == "" {
		im = s.keepCurrentIfSameContent(ctx, app, im)
	}
	if err == nil && run.Digest != "" && run.Digest != im.digest {
		im.close()
		return nil, api.Invalidf("it is %s now, and the mesh does not have %s; remove run.digest to take it", im.digest, run.Digest)
	}
	return im, err
}

// hasLostLayer reports whether the image of an earlier app version has a layer that all hosts have removed.
func (s *imageSet) hasLostLayer(ctx context.Context, im *resolvedImage) bool {
	if slices.ContainsFunc(s.mesh.Images, func(kept api.Image) bool { return kept.Digest == im.digest }) {
		return false
	}
	list, _ := s.client.Packages(ctx) // if listing fails, the later push reports a missing layer
	layers := spec.ImageLayers(im.image.Layers())
	return slices.ContainsFunc(list, func(a api.Artifact) bool { return len(a.Hosts) == 0 && slices.Contains(layers, a.Digest) })
}

// loadFromSource reads the named image from its archive file or its registry. If an image was pushed to the mesh under that
// name, pushed holds its digest, and that image is used instead of the registry's.
func (s *imageSet) loadFromSource(ctx context.Context, name, pushed string, before api.Image) (*resolvedImage, error) {
	defer s.client.showProgress("")
	s.client.showProgress("reading " + textfile.QuoteArgForMessage(name))
	archs := s.archsFor(cmp.Or(before.Name, name))
	var src *source.Source
	var err error
	if syntax.IsImagePath(name) {
		src, err = source.FromFile(ctx, resolveRelativePath(s.path, name), archs)
		err = api.Invalid(err)
	} else if pushed != "" {
		return s.loadFromMesh(ctx, name, pushed)
	} else {
		src, err = source.FromRegistry(ctx, name, archs)
	}

	if err != nil {
		return nil, err
	}

	if src.Warning != "" {
		s.client.notifyf(NoticeWarning, "%s", src.Warning)
	}
	if s.online {
		s.client.warnOfMissingArchs(name, src)
	}
	return newResolvedImage(name, src.Image, src)
}

func (c *Client) warnOfMissingArchs(name string, src *source.Source) {
	if len(src.Lacks) > 0 {
		c.notifyf(NoticeWarning, "%s is not for %s, so the hosts of that architecture get no copies",
			textfile.QuoteArgForMessage(name), strings.Join(src.Lacks, " or "))
	}
}

// pushedDigest returns the digest of the image that was pushed under a name and that the app may use, or "".
func (s *imageSet) pushedDigest(name, app string) string {
	name, _ = source.NormalizeImageName(name)
	if apps, limited := s.mesh.For[name]; limited && !slices.Contains(apps, app) {
		return ""
	}
	for _, im := range s.mesh.Images {
		if im.App == "" && im.Name == name {
			return im.Digest
		}
	}
	return ""
}

func (s *imageSet) loadFromMesh(ctx context.Context, name, digest string) (*resolvedImage, error) {
	if !s.online {
		return nil, errors.New("only the mesh has it, and a snapshot holds no images; plan without --from")
	}
	out, err := get[api.ImageContent](ctx, s.client, "/v1/images/"+digest, nil)
	if err != nil {
		return nil, err
	}
	im, err := image.Decode(out.Image)
	if err != nil {
		return nil, err
	}
	return &resolvedImage{name: name, digest: digest, image: im}, nil
}

// reportChangedDigests emits one notice for each image name whose digest has changed. A second call repeats none.
func (s *imageSet) reportChangedDigests() {
	for _, im := range s.images {
		for _, oldDigest := range im.previousDigests {
			s.client.notifyf(NoticePushed, "%s is now %s, was %s", textfile.QuoteArgForMessage(im.name), im.digest, oldDigest)
		}
		im.previousDigests = nil
	}
}

func (im *resolvedImage) close() {
	if im.source != nil {
		im.source.Close()
	}
}

func (s *imageSet) close() {
	for _, im := range s.images {
		im.close()
	}
}
