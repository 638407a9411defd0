package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Blank marks a place in the HCL that the user has to fill in. No program has this name, so a copy
// with an incomplete command fails instead of running something else.
const Blank = "CHANGE-ME"

// blankImage is the image of an app whose real image is unknown. It is a path, so that apply asks no registry for it.
const blankImage = "./" + Blank

// readImage converts image and build. The result of a build has the name that Compose gives it.
func readImage(s *service) {
	image, build := s.source.Get("image"), s.source.Get("build")
	name, at := s.project.model.Name+"-"+strings.ToLower(s.source.Key), cmp.Or(image, s.source).Pos
	switch {
	case image.String() != "":
		name = image.Text
	case build.Empty():
		s.reportFatal(at, "the image is not known: add image or build to the service")
		return
	}

	if !syntax.IsImageName(name) {
		s.reportFatal(at, "%s is not the name of an image; write one in lower case, such as postgres:17", quote(name))
		return
	}
	s.app.Run.Image = name
	if !build.Empty() && (image.String() == "" || !shouldPullInsteadOfBuild(s, build)) {
		readBuild(s, build)
	}
}

// shouldPullInsteadOfBuild reports whether a service with both image and build pulls its image and skips the build. It does so
// if the Dockerfile is not on this machine.
func shouldPullInsteadOfBuild(s *service, build *model.Node) bool {
	context := cmp.Or(build.Get("context").String(), ".")
	if !isLocal(context) && !path.IsAbs(context) || build.Get("dockerfile_inline") != nil {
		return false
	}

	file := cmp.Or(build.Get("dockerfile").String(), "Dockerfile")
	if !path.IsAbs(file) {
		file = s.project.localPath(context) + "/" + file
	}
	_, err := s.project.Examine(file)
	_, other := s.project.Examine(strings.TrimSuffix(file, "Dockerfile") + "Containerfile")
	missing := errors.Is(err, fs.ErrNotExist) && other != nil
	if missing {
		s.note(build.Pos, "%s does not exist, so the image is pulled and not built", quote(path.Clean(file)))
	}
	return missing
}

func readBuild(s *service, n *model.Node) {
	b := intent.Build{Context: "."}
	text := func(into *string) composeKeyHandler { return func(_ *service, n *model.Node) { *into = n.Text } }
	flag := func(option string) composeKeyHandler {
		return func(_ *service, n *model.Node) {
			if n.True() {
				b.Options = append(b.Options, option)
			}
		}
	}
	// perValue returns a reader that repeats a builder option for each value of the key, as in --label=a=1 --label=b=2.
	perValue := func(option string) composeKeyHandler {
		return func(_ *service, n *model.Node) {
			if n.Scalar {
				b.Options = append(b.Options, option+"="+n.Text)
			}
			for _, e := range n.All() {
				b.Options = append(b.Options, option+"="+strings.Trim(e.Key+"="+e.Text, "="))
			}
		}
	}

	s.readKeys(n, "build.", composeKeyHandlers{
		"context": text(&b.Context), "dockerfile": text(&b.Dockerfile), "dockerfile_inline": text(&b.Inline), "target": text(&b.Target),
		"no_cache": flag("--no-cache"), "pull": flag("--pull"),
		"network": perValue("--network"), "shm_size": perValue("--shm-size"), "labels": perValue("--label"), "ssh": perValue("--ssh"),
		"args": func(s *service, list *model.Node) {
			for _, e := range list.Entries {
				if e.Scalar {
					put(&b.Args, e.Key, buildArg(s, e))
				}
			}
		},
	})

	if b.Context = s.project.localPath(b.Context); b.Dockerfile == "Dockerfile" || b.Inline != "" {
		b.Dockerfile = ""
	}
	if err := s.updateAppIfValid(func(a *intent.App) { a.Run.Build = &b }); err != nil {
		s.reportFatal(n.Pos, "build cannot be used: %s", firstReason(err))
	}
}

// buildArg returns the value of a build argument. A password is masked when the result is printed as HCL, unless
// Options.Secrets is set. When the project is applied directly, the password is passed on, because only the local builder
// sees it.
func buildArg(s *service, n *model.Node) string {
	if p := s.project; p.hasPassword(n) && !p.Direct && !p.Secrets {
		s.note(n.Pos, "build argument %s looks like a password; --secrets prints it", clip.Quoted(n.Key))
		return Blank
	}
	return n.Text
}

// readPullPolicy converts the pull policies "always", "missing" and "never". Time-based policies such as "daily" are
// ignored, so the registry is asked at each apply, as for a service without a policy.
func readPullPolicy(s *service, n *model.Node) {
	switch {
	case s.app.Run.Build != nil && n.Text == "build":
	case s.app.Run.Build == nil && slices.Contains([]string{intent.PullAlways, intent.PullMissing, intent.PullNever}, n.Text):
		s.updateAppOrReportKey(n.Pos, n.Key, func(a *intent.App) { a.Run.Pull = n.Text })
	case pullPolicy().MatchString(n.Text):
		s.noteIgnored(n.Key)
	default:
		s.reportDifference(n.Pos, n.Key, "pull_policy %s is not a policy; write always, missing, never or build", quote(n.Text))
	}
}

var pullPolicy = lazyregexp.New(`^(|always|never|missing|if_not_present|build|refresh|daily|weekly|every_([0-9]+[wdhms])+)$`)

func readPlatform(s *service, n *model.Node) {
	if system, _, both := strings.Cut(n.Text, "/"); both && system != "linux" {
		s.reportUnsupported(n, "")
	} else {
		s.noteIgnored(n.Key)
	}
}
