package intent

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Build makes the image of an app on the client, with docker, podman or buildah. Run.Image is the
// name of the result; its default is the name of the app. apply removes Build, so the mesh never
// stores it.
//
// Placeholders are not expanded in the strings of a Build. Text such as "${VERSION}" reaches the builder as it is. An
// escaped "${" is unescaped first.
type Build struct {
	Context    string            `json:"context"`              // a local directory, or the URL of a repository or a tar; default "."
	Dockerfile string            `json:"dockerfile,omitempty"` // relative to Context; default: the builder's
	Inline     string            `json:"inline,omitempty"`     // the build instructions as text, in place of Dockerfile
	Target     string            `json:"target,omitempty"`     // the stage at which a multi-stage build ends
	Args       map[string]string `json:"args,omitempty"`       // values for ARG instructions
	Options    []string          `json:"options,omitempty"`    // extra command-line arguments for the builder, such as --no-cache
}

// maxInline is the size limit of Build.Inline.
const maxInline = 256 << 10

// checkBuild validates Run.Build. The defaults of r must already be filled in.
func (r Run) checkBuild(run field) {
	b, f := r.Build, run.at("build")
	switch {
	case b == nil:
		return
	case r.Artifact != "":
		f.fail("an app runs an image or a package; keep one of build and artifact")
	case r.Digest != "" || len(r.Layers) > 0:
		f.fail("run.digest pins an image, and build makes a new one; keep one of them")
	case syntax.IsImagePath(r.Image) || strings.HasPrefix(r.Image, "sha256:") || strings.Contains(r.Image, "@"):
		run.at("image").fail("with build, it names the result; write a name such as shop:1.2, or leave it out")
	case b.Inline != "" && b.Dockerfile != "":
		f.at("inline").fail("inline and dockerfile exclude each other; keep one of them")
	}

	f.at("context").checkText(b.Context, syntax.MaxText)
	f.at("dockerfile").checkText(b.Dockerfile, syntax.MaxText)
	f.at("target").checkText(b.Target, syntax.MaxText)
	f.at("inline").checkBuildText(b.Inline, maxInline)

	if len(b.Args) > MaxEnv || len(b.Options) > MaxArgv {
		f.fail("at most %d args and %d options are allowed", MaxEnv, MaxArgv)
		return
	}
	for _, name := range sortedKeys(b.Args) {
		at := f.at("args").key(name)
		if name == "" || len(name) > syntax.MaxText || strings.ContainsFunc(name, func(c rune) bool { return c == '=' || c == ' ' || !unicode.IsPrint(c) }) {
			at.fail("%s is not the name of an ARG", syntax.Quote(name))
		}
		at.checkBuildText(b.Args[name], MaxWord)
	}
	for i, word := range b.Options {
		at := f.at("options").item(i)
		if at.checkBuildText(word, MaxWord); word == "--" || i == 0 && !strings.HasPrefix(word, "-") {
			at.fail("%s is not an option; write one such as --no-cache", syntax.Quote(word))
		}
	}
}

// checkBuildText validates a string for the image builder. The string may hold the variables of a Dockerfile, but no
// placeholder, because the client cannot fill one in.
func (f field) checkBuildText(s string, maxBytes int) {
	if len(s) > maxBytes {
		f.fail("%d bytes; at most %d are allowed", len(s), maxBytes)
		return
	}
	if !utf8.ValidString(s) || strings.ContainsRune(s, 0) {
		f.fail("%s is not UTF-8 without NUL", syntax.Quote(s))
	} else if names, err := syntax.Placeholders(s); err == nil && len(names) > 0 {
		f.fail("${%s} has no value during a build; pass it to the copy in run.env", names[0])
	}
}
