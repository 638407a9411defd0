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
	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
	"github.com/ganglion-mesh/ganglion/workload/image"
	"github.com/ganglion-mesh/ganglion/workload/image/source"
)

// imageArchs are the architectures on which agents run images.
var imageArchs = []string{"amd64", "arm64"}

// resolvedImage is an image with its digest in the mesh.
type resolvedImage struct {
	name    string // as written
	pinned  string // run.digest, as written
	pushed  string // the digest that the name has in the mesh for its apps
	digest  string
	image   image.Image
	content []byte
	source  *source.Source // nil: the mesh has all of it
	kept    error          // why its registry cannot be reached; it is then the image that an app has
	was     []string       // the other digests that its apps had for the name
	apps    []intent.App
}

func newResolvedImage(name string, im image.Image, src *source.Source) (*resolvedImage, error) {
	content, err := im.Encode()
	if err == nil {
		im, err = image.Decode(content) // as the mesh will return it, with its order of platforms
	}
	return &resolvedImage{name: name, digest: fmt.Sprintf("sha256:%x", sha256.Sum256(content)), image: im, content: content, source: src}, err
}

// escapedError is an error that may quote an image. Its text has no control characters.
type escapedError struct{ error }

func (e escapedError) Error() string { return textfile.Escaped(e.error.Error()) }
func (e escapedError) Unwrap() error { return e.error }

// imageSet resolves the images that intents name.
type imageSet struct {
	client *Client
	path   string // of the intents
	mesh   api.Images
	online bool // an agent can be asked for the images that the mesh has
	images []*resolvedImage
	built  []builtImage
	taken  map[string]takenImage // by app

	requireRegistry bool
	confirm         func(MovedTag) bool
}

// hasImages reports whether any app runs an image.
func hasImages(in intent.Intents) bool {
	return slices.ContainsFunc(in.Apps, func(a intent.App) bool { return a.Run.Image != "" || a.Run.Build != nil })
}

// resolveOnline resolves the images of in for the agent's mesh. It sends nothing.
func (s *imageSet) resolveOnline(ctx context.Context, in *intent.Intents) error {
	if !hasImages(*in) {
		return nil
	}
	if err := s.connect(ctx); err != nil {
		return err
	}
	return s.resolveAll(ctx, in)
}

// resolveAll runs the builds of in, and resolves all its images.
func (s *imageSet) resolveAll(ctx context.Context, in *intent.Intents) error {
	if err := s.build(ctx, in); err != nil {
		return err
	}
	if err := s.confirmMoved(ctx, in.Apps); err != nil {
		return err
	}
	return s.resolve(ctx, in, func(intent.Run) bool { return true })
}

// connect reads the images and the architectures of the agent's mesh, once.
func (s *imageSet) connect(ctx context.Context) (err error) {
	if s.online {
		return nil
	}
	if s.mesh, err = s.client.Images(ctx); err != nil {
		return err
	}
	if len(s.mesh.Architectures) == 0 {
		return errNoImageHosts
	}
	s.online = true
	return nil
}

var errNoImageHosts = errors.New("no host of the mesh can run images: that needs an agent of this release that runs as root, on amd64 or arm64")

// resolve sets the digest, the layers and the defaults of each app whose image is chosen by which.
func (s *imageSet) resolve(ctx context.Context, in *intent.Intents, which func(intent.Run) bool) error {
	for i, app := range in.Apps {
		if app.Run.Image == "" || !which(app.Run) {
			continue
		}
		im, err := s.find(ctx, app)
		if err != nil {
			return imageError(app, err)
		}
		if in.Apps[i], err = s.complete(app, im); err != nil {
			return api.Invalidf("app.%s.%w", app.Name, err)
		}
		if before := s.used(app); before.App == app.Name && before.Digest == im.digest {
			in.Apps[i].Run.Image = before.Name // the name is part of the version, and another path to the same content is no change
		}
		im.apps = append(im.apps, in.Apps[i])
	}
	if err := in.Validate(); err != nil {
		return api.Invalidf("with the settings of the image: %w", err)
	}
	return nil
}

func imageError(app intent.App, err error) error {
	return fmt.Errorf("app.%s.run.image: %s: %w", app.Name, textfile.AsTyped(app.Run.Image), escapedError{err})
}

// complete fills an app from its image.
func (s *imageSet) complete(app intent.App, im *resolvedImage) (intent.App, error) {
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
		if port := app.Ports[name].Static; !ownPorts && app.Run.HostNetwork() && s.mesh.Hosts > 0 && app.Copies() > s.mesh.Hosts {
			return app, fmt.Errorf("count: the image listens on the fixed port %d, so a host runs one copy, and the mesh has %d; write network = \"own\" in run, lower count, or declare a port and pass ${port.NAME} to the program", port, s.mesh.Hosts)
		}
	}
	return app, nil
}

// find returns the image of an app. Apps with one name get one image, even if its tag moves
// meanwhile. Without the registry, each keeps its own.
func (s *imageSet) find(ctx context.Context, app intent.App) (im *resolvedImage, err error) {
	if app.Run.Digest, err = s.pinnedDigest(app); err != nil {
		return nil, err
	}
	run, before, pushed := app.Run, s.used(app), s.pushed(app.Run.Image, app.Name)
	i := slices.IndexFunc(s.images, func(im *resolvedImage) bool {
		return im.name == run.Image && im.pinned == run.Digest && im.pushed == pushed && (im.kept == nil || im.digest == before.Digest)
	})
	if built := s.builtFor(app); built != nil {
		im = built
	} else if i >= 0 {
		im = s.images[i]
	} else if im, err = s.load(ctx, app); err != nil {
		return nil, err
	} else {
		im.pinned, im.pushed, s.images = run.Digest, pushed, append(s.images, im)
	}
	if before.App == app.Name && before.Digest != im.digest && !slices.Contains(im.was, before.Digest) {
		im.was = append(im.was, before.Digest)
	}
	return im, nil
}

// used returns the image that the mesh has for an app's run.image: that of the app itself, or else
// that of another app. An app's own image counts under any path. It returns the zero value if there
// is none.
func (s *imageSet) used(app intent.App) (found api.Image) {
	for _, im := range s.mesh.Images {
		moved := im.App == app.Name && intent.IsImagePath(im.Name) && intent.IsImagePath(app.Run.Image)
		if moved || im.App != "" && im.Name == app.Run.Image && (found.App == "" || im.App == app.Name) {
			found = im
		}
	}
	return found
}

// archsFor returns the architectures to resolve a name for. Those that apps have stay, because
// their hosts may just be off.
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

// load takes an image from the mesh if it is named by digest or was pushed under its name, and
// else from its file or registry.
func (s *imageSet) load(ctx context.Context, app intent.App) (*resolvedImage, error) {
	run := app.Run
	if strings.HasPrefix(run.Image, "sha256:") {
		return s.fromMesh(ctx, run.Image, run.Image)
	}
	if run.Digest != "" && s.online {
		im, err := s.fromMesh(ctx, run.Image, run.Digest)
		if err == nil && !s.lostLayer(ctx, im) || err != nil && api.CodeOf(err) != api.CodeNotFound {
			return im, err
		}
	}
	im, err := s.fromSource(ctx, run.Image, s.pushed(run.Image, app.Name), s.used(app))
	if err == nil && run.Digest == "" {
		im = s.preferPresent(ctx, app, im)
	}
	if err == nil && run.Digest != "" && run.Digest != im.digest {
		im.close()
		return nil, api.Invalidf("it is %s now, and the mesh does not have %s; remove run.digest to take it", im.digest, run.Digest)
	}
	return im, err
}

// lostLayer reports whether an image of an earlier version has a layer that all hosts have removed.
func (s *imageSet) lostLayer(ctx context.Context, im *resolvedImage) bool {
	if slices.ContainsFunc(s.mesh.Images, func(kept api.Image) bool { return kept.Digest == im.digest }) {
		return false
	}
	list, _ := s.client.Packages(ctx) // without it, the push reports the layer
	layers := intent.ImageLayers(im.image.Layers())
	return slices.ContainsFunc(list, func(a api.Artifact) bool { return len(a.Hosts) == 0 && slices.Contains(layers, a.Digest) })
}

// fromSource reads the image of a name. pushed is the digest that the name has in the mesh, or "".
func (s *imageSet) fromSource(ctx context.Context, name, pushed string, before api.Image) (*resolvedImage, error) {
	defer s.client.progress("")
	s.client.progress("reading " + textfile.AsTyped(name))
	archs := s.archsFor(cmp.Or(before.Name, name))
	var src *source.Source
	var err error
	if intent.IsImagePath(name) {
		src, err = source.File(ctx, resolveFrom(s.path, name), archs)
		err = api.Invalid(err)
	} else if pushed != "" {
		return s.fromMesh(ctx, name, pushed)
	} else {
		src, err = source.Registry(ctx, name, archs)
	}
	if cause := err; errors.Is(cause, source.ErrUnreachable) && before.Digest != "" && s.online && !s.requireRegistry {
		s.client.notifyf(NoticeWarning, "%s stays %s: %v", name, artifact.Digest(before.Digest).Short(), cause)
		im, err := s.fromMesh(ctx, name, before.Digest)
		if err == nil {
			im.kept = cause
		}
		return im, err
	}
	if err != nil {
		return nil, err
	}
	if src.Warning != "" {
		s.client.notifyf(NoticeWarning, "%s", src.Warning)
	}
	if s.online {
		s.client.warnOfArchs(name, src)
	}
	return newResolvedImage(name, src.Image, src)
}

func (c *Client) warnOfArchs(name string, src *source.Source) {
	if len(src.Lacks) > 0 {
		c.notifyf(NoticeWarning, "%s is not for %s, so the hosts of that architecture get no copies", textfile.AsTyped(name), strings.Join(src.Lacks, " or "))
	}
}

// pushed returns the digest that was pushed under a name and holds for an app, or "".
func (s *imageSet) pushed(name, app string) string {
	name, _ = source.Name(name)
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

func (s *imageSet) fromMesh(ctx context.Context, name, digest string) (*resolvedImage, error) {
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

// kept returns the images that stay because their registries cannot be reached.
func (s *imageSet) kept() (list []api.KeptImage) {
	for _, im := range s.images {
		if im.kept != nil {
			list = append(list, api.KeptImage{Name: im.name, Digest: im.digest, Why: im.kept.Error()})
		}
	}
	return list
}

// reportMoved reports the names that stand for another image than before, once.
func (s *imageSet) reportMoved() {
	for _, im := range s.images {
		for _, was := range im.was {
			s.client.notifyf(NoticePushed, "%s is now %s, was %s", textfile.AsTyped(im.name), im.digest, was)
		}
		im.was = nil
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
