package client

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/packages/image/source"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// buildJob is one image build, shared by all apps that declare the same build settings.
type buildJob struct {
	context          string   // the build context: an absolute path or a URL
	options          []string // the builder's options, other than the tags and the platform
	inlineDockerfile string
	apps             []*intent.App
}

// buildJobs returns the image builds that the apps need, in declaration order. Apps with identical build settings share one
// job.
func buildJobs(intents *intent.Intents, path string) (jobs []*buildJob) {
	for i := range intents.Apps {
		if intents.Apps[i].Run.Build == nil {
			continue
		}
		job := newBuildJob(*intents.Apps[i].Run.Build, path)
		if at := slices.IndexFunc(jobs, func(j *buildJob) bool { return j.tag() == job.tag() }); at >= 0 {
			job = jobs[at]
		} else {
			jobs = append(jobs, job)
		}
		job.apps = append(job.apps, &intents.Apps[i])
	}
	return jobs
}

// newBuildJob translates a build declaration into the builder's options. It joins each value to its option by "=", so that
// no value can be mistaken for an option.
func newBuildJob(b intent.Build, path string) *buildJob {
	plain := func(s string) string { return strings.ReplaceAll(s, syntax.LiteralOpen, "${") }
	job := &buildJob{context: b.Context, inlineDockerfile: plain(b.Inline)}
	if !syntax.IsRemoteContext(job.context) {
		job.context, _ = filepath.Abs(resolveRelativePath(path, b.Context)) // if this fails, the path stays empty and checkContext reports it
		if b.Dockerfile != "" && !filepath.IsAbs(b.Dockerfile) {
			b.Dockerfile = filepath.Join(job.context, b.Dockerfile) // docker would resolve a relative path against the working directory
		}
	}

	for _, word := range b.Options {
		job.options = append(job.options, plain(word))
	}
	switch {
	case b.Inline != "":
		job.options = append(job.options, "--file=-")
	case b.Dockerfile != "":
		job.options = append(job.options, "--file="+b.Dockerfile)
	}
	if b.Target != "" {
		job.options = append(job.options, "--target="+b.Target)
	}
	for _, name := range slices.Sorted(maps.Keys(b.Args)) {
		job.options = append(job.options, "--build-arg="+name+"="+plain(b.Args[name]))
	}
	return job
}

// tag returns the tag of the result in the builder's image store. Each distinct build has its own tag, so that concurrent
// applies cannot take each other's result, and so that an app named nginx does not replace its base image.
func (j *buildJob) tag() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", j.context, j.options, j.inlineDockerfile))
	return fmt.Sprintf("localhost/ganglion-build:%x", sum[:8])
}

func (j *buildJob) checkContext() error {
	if syntax.IsRemoteContext(j.context) || load.IsDir(j.context) {
		return nil
	}
	return api.Invalidf("app.%s.run.build.context: %s is not a directory", j.apps[0].Name, textfile.QuoteArgForMessage(j.context))
}

// imageNameOf returns the name of an app's image.
func imageNameOf(app *intent.App) string { return cmp.Or(app.Run.Image, app.Name) }

// runBuilds builds the images that the intents declare, and replaces each build block by the name of its result. If this
// machine has no builder, an image of that name must have been pushed.
func (s *imageSet) runBuilds(ctx context.Context, intents *intent.Intents) error {
	jobs := buildJobs(intents, s.path)
	if len(jobs) == 0 {
		return nil
	}

	// Check all jobs before the first build starts.
	b, builderErr := s.client.findBuilder(ctx)
	for _, job := range jobs {
		var err error
		if errors.Is(builderErr, errNoBuilder) {
			err = s.requirePushedImages(job, builderErr)
		} else {
			err = cmp.Or(builderErr, job.checkContext())
		}
		if err != nil {
			return err
		}
	}

	for _, job := range jobs {
		if builderErr == nil {
			im, err := s.runBuild(ctx, b, job)
			if err != nil {
				return fmt.Errorf("app.%s.run.build: %w; nothing was changed", job.apps[0].Name, err)
			}
			s.images = append(s.images, im)
			for _, app := range job.apps {
				s.built = append(s.built, builtImage{app.Name, imageNameOf(app), im})
			}
		}
		for _, app := range job.apps {
			app.Run.Image, app.Run.Build = imageNameOf(app), nil
		}
	}
	return nil
}

// requirePushedImages is the fallback for a machine that cannot build images. It checks that a prebuilt image has been
// pushed to the mesh for each app of the build job.
func (s *imageSet) requirePushedImages(job *buildJob, cause error) error {
	for _, app := range job.apps {
		name := imageNameOf(app)
		if s.pushedDigest(name, app.Name) == "" {
			return fmt.Errorf("app.%s.run.build: %w; install docker, podman or buildah, "+
				"or build %s elsewhere and push it: docker save %[3]s | ganglion image push %[3]s", app.Name, cause, name)
		}
		s.client.notifyf(NoticeNote, "app %s is not built, because %v; it runs the image that was pushed as %s", app.Name, cause, name)
	}
	return nil
}

// runBuild builds the job's image for a single architecture. Unless the job names a platform, it uses this machine's
// architecture if a host has it, and otherwise one of the hosts'.
func (s *imageSet) runBuild(ctx context.Context, b imageBuilder, job *buildJob) (*resolvedImage, error) {
	name := imageNameOf(job.apps[0])
	archs, args := s.archsFor(name), append([]string{"build"}, job.options...)
	chosen := slices.ContainsFunc(job.options, func(w string) bool { return strings.HasPrefix(w, "--platform") })
	if !chosen && !slices.Contains(archs, runtime.GOARCH) {
		args = append(args, "--platform=linux/"+archs[0])
	}
	args = append(args, "--tag="+job.tag())
	for _, app := range job.apps {
		// also tag the image with its name, which a later build may use in FROM
		if tag := "--tag=" + app.Run.Image; app.Run.Image != "" && !slices.Contains(args, tag) {
			args = append(args, tag)
		}
	}

	s.client.notifyf(NoticeNote, "building %s with %s", name, b.name)
	cmd := b.command(ctx, append(args, "--", job.context)...)
	cmd.Stdin = strings.NewReader(job.inlineDockerfile)
	if !syntax.IsRemoteContext(job.context) {
		cmd.Dir = job.context // for relative paths in the options
	}
	if err := b.run(ctx, cmd, func(line string) { s.client.notifyf(NoticeBuild, "  %s", line) }); err != nil {
		return nil, err
	}

	src, err := s.readBuiltImage(ctx, b, job.tag(), archs)
	if err != nil {
		return nil, err
	}
	if s.online {
		s.client.warnOfMissingArchs(name, src)
	}
	for i := range src.Image.Platforms {
		src.Image.Platforms[i].ID = "" // the ID includes the build time, which must not count as a change
	}
	im, err := newResolvedImage(name, src.Image, src)
	if err != nil {
		src.Close()
	}
	return im, err
}

func (s *imageSet) readBuiltImage(ctx context.Context, b imageBuilder, tag string, archs []string) (*source.Source, error) {
	defer s.client.showProgress("")
	s.client.showProgress("reading the image from " + b.name)
	dir, err := os.MkdirTemp("", "ganglion-build-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // a temporary directory; the source keeps its file open
	file := filepath.Join(dir, "image.tar")
	if err := b.saveImage(ctx, tag, file); err != nil {
		return nil, err
	}
	src, err := source.FromFile(ctx, file, archs)
	if err != nil {
		return nil, fmt.Errorf("read the image from %s: %w", b.name, terminalSafeError{err})
	}
	return src, nil
}

// builtImage is the result of an app's build.
type builtImage struct {
	app, name string
	image     *resolvedImage
}

// builtImageFor returns the image that was built for an app, or else the first built image with the name that the app uses. An
// image imported from Docker or podman counts as built. It returns nil if there is none.
func (s *imageSet) builtImageFor(app intent.App) *resolvedImage {
	if im, ok := s.imported[app.Name]; ok {
		return im.resolvedImage
	}
	i := slices.IndexFunc(s.built, func(b builtImage) bool { return b.app == app.Name })
	if want, err := source.NormalizeImageName(app.Run.Image); i < 0 && err == nil && app.Run.Digest == "" {
		i = slices.IndexFunc(s.built, func(b builtImage) bool {
			name, _ := source.NormalizeImageName(b.name)
			return name == want
		})
	}
	if i < 0 {
		return nil
	}
	return s.built[i].image
}
