package intent

import (
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// LocalArtifact reports whether the artifact is a local path. "ganglion apply" pushes such an artifact and replaces the path
// by its digest, so the mesh never receives a path.
func (r Run) LocalArtifact() bool {
	return r.Artifact != "" && !strings.HasPrefix(r.Artifact, "sha256:") && !strings.HasPrefix(r.Artifact, "https://")
}

// LocalArtifacts lists the artifacts and images that have yet to be pushed.
func (in Intents) LocalArtifacts() []Problem {
	var out []Problem
	for i, a := range in.Apps {
		if a.Run.LocalArtifact() {
			out = append(out, Problem{appPath(i, a) + ".run.artifact", syntax.Quote(a.Run.Artifact) +
				" is a path, and hosts know packages by their digest alone: ganglion apply pushes it; " +
				"or push it with ganglion artifact push and name the sha256:… that it prints"})
		}
		a.eachSource(func(field, source string) {
			if syntax.LocalSource(source) {
				out = append(out, Problem{
					appPath(i, a) + "." + field,
					syntax.Quote(source) + " is a path, and hosts know files by their digest alone: declare the app with ganglion apply, which pushes them",
				})
			}
		})
		if a.Run.Build != nil {
			out = append(out, Problem{appPath(i, a) + ".run.build", "hosts build no images: declare the app with ganglion apply, which builds and pushes the image"})
		} else if a.Run.unresolvedImage() {
			out = append(out, Problem{appPath(i, a) + ".run.image", syntax.Quote(a.Run.Image) +
				" is not resolved, and hosts ask no registry: declare the app with ganglion apply, which sets run.digest and run.layers"})
		}
	}
	return out
}

// checkArtifactURL validates the URL of an https artifact.
func checkArtifactURL(f field, raw string) {
	u, err := url.Parse(raw)
	switch {
	case err != nil || u.Host == "":
		f.fail("%s is not an address that can be fetched", syntax.Quote(raw))
	case u.User != nil:
		f.fail("an address with a user or password in it is not fetched: everyone who may read the declaration could read them")
	}
}
