package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/compose/model"
	"github.com/ganglion-mesh/ganglion/internal/clip"
)

// Blank marks a place in the HCL that the user has to fill in. No program has this name, so a copy
// with an incomplete command fails instead of running something else.
const Blank = "CHANGE-ME"

// blankImage stands for an unknown image. It is a path, so that apply asks no registry for it.
const blankImage = "./" + Blank

// readImage converts image and build. The result of a build has the name that Compose gives it.
func readImage(s *service) {
	image, build := s.source.Get("image"), s.source.Get("build")
	name, at := s.project.model.Name+"-"+strings.ToLower(s.source.Key), cmp.Or(image, s.source).Pos
	switch {
	case image.String() != "":
		name = image.Text
	case build.Empty():
		s.lack(at, "the image is not known: add image or build to the service")
		return
	}
	if !intent.IsImageName(name) {
		s.lack(at, "%s is not the name of an image; write one in lower case, such as postgres:17", quote(name))
		return
	}
	s.app.Run.Image = name
	if !build.Empty() && (image.String() == "" || !pullsInstead(s, build)) {
		newer(readBuild)(s, build)
	}
}

// pullsInstead reports whether a service with image and build runs the image of a registry. That is
// so if its sources are not on this machine.
func pullsInstead(s *service, build *model.Node) bool {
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
	text := func(into *string) reader { return func(_ *service, n *model.Node) { *into = n.Text } }
	flag := func(option string) reader {
		return func(_ *service, n *model.Node) {
			if n.True() {
				b.Options = append(b.Options, option)
			}
		}
	}
	// each passes an option for a value, for each item of a list, or for each pair of a mapping.
	each := func(option string) reader {
		return func(_ *service, n *model.Node) {
			if n.Scalar {
				b.Options = append(b.Options, option+"="+n.Text)
			}
			for _, e := range n.All() {
				b.Options = append(b.Options, option+"="+strings.Trim(e.Key+"="+e.Text, "="))
			}
		}
	}
	s.read(n, "build.", readers{
		"context": text(&b.Context), "dockerfile": text(&b.Dockerfile), "dockerfile_inline": text(&b.Inline), "target": text(&b.Target),
		"no_cache": flag("--no-cache"), "pull": flag("--pull"),
		"network": each("--network"), "shm_size": each("--shm-size"), "labels": each("--label"), "ssh": each("--ssh"),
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
	if err := s.change(func(a *intent.App) { a.Run.Build = &b }); err != nil {
		s.lack(n.Pos, "build cannot be used: %s", reason(err))
	}
}

// buildArg returns the value of an argument. A build has no secrets of the mesh, and the mesh never
// sees its arguments, so only the HCL goes without a password.
func buildArg(s *service, n *model.Node) string {
	if p := s.project; p.hasPassword(n) && !p.Direct && !p.Secrets {
		s.note(n.Pos, "build argument %s looks like a password; --secrets prints it", clip.Quoted(n.Key))
		return Blank
	}
	return n.Text
}

// readPullPolicy converts the policies that need no record of the last pull. The others ask the
// registry at each apply, as a service without a policy does.
func readPullPolicy(s *service, n *model.Node) {
	switch {
	case s.app.Run.Build != nil && n.Text == "build":
	case s.app.Run.Build == nil && slices.Contains([]string{intent.PullAlways, intent.PullMissing, intent.PullNever}, n.Text):
		s.try(n.Pos, n.Key, func(a *intent.App) { a.Run.Pull = n.Text })
	default:
		s.ignore(n.Key)
	}
}

func readPlatform(s *service, n *model.Node) {
	if system, _, both := strings.Cut(n.Text, "/"); both && system != "linux" {
		s.leaveOut(n, "")
	} else {
		s.ignore(n.Key)
	}
}
