package decide

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// ResolvePinnedDigests prepares generated declarations in the same way as "ganglion apply". It sorts them by name, and replaces references
// to images and packages by their pinned digests. It then fills in each image's default settings, which it gets from
// loadImage.
func ResolvePinnedDigests(decls intent.Intents, pins []topology.Pin, loadImage func(digest string) (image.Image, error)) (intent.Intents, error) {
	for kind, name := range decls.Names() {
		switch kind {
		case intent.ChangeApp, intent.ChangeReflex, intent.ChangeSense:
		case intent.ChangeIngress:
			return decls, errors.New("a live program can declare routes, but not the ingress; apply it from a file")
		default:
			return decls, fmt.Errorf("a live program cannot declare %s %s; apply it from a file", strings.ReplaceAll(kind, "_", " "), state.Clip(name))
		}
	}

	decls = sortedByName(decls)
	source := func(source string, _ bool) (string, error) {
		at := slices.IndexFunc(pins, func(p topology.Pin) bool { return p.Source == syntax.SourcePin(source) })
		if at < 0 {
			return "", fmt.Errorf("the program did not name %s when it was applied; name it with m.PinSource, and apply the program again", state.Clip(source))
		}
		return pins[at].Digest, nil
	}

	for i, app := range decls.Apps {
		if app.Run.Build != nil {
			return decls, fmt.Errorf("app %s has run.build, and a live program cannot build; push the image with ganglion image push, and name it in run.image",
				state.Clip(app.Name))
		}
		app, err := app.WithSources(source)
		if err != nil {
			return decls, fmt.Errorf("app.%s.%w", app.Name, err)
		}
		decls.Apps[i] = app

		if app.Run.Image == "" && !app.Run.LocalArtifact() {
			continue
		}
		at := slices.IndexFunc(pins, func(p topology.Pin) bool { return p.Source == app.Run.Source() })
		if at < 0 {
			return decls, fmt.Errorf("app %s names the %s, which the program did not name when it was applied; name it with m.Pin, and apply the program again",
				app.Name, state.Clip(app.Run.Source()))
		}
		if app.Run.Image == "" {
			decls.Apps[i].Run.Artifact = pins[at].Digest
			continue
		}

		app.Run.Pull = "" // a pull policy has no effect on an image that is pinned to a digest
		im, err := loadImage(pins[at].Digest)
		if err == nil {
			app, _, err = image.Defaults(app, im.Platforms[0].Config)
		}
		if err != nil {
			return decls, fmt.Errorf("app %s: %w", app.Name, err)
		}
		app.Run.Digest, app.Run.Layers = pins[at].Digest, pins[at].Layers
		decls.Apps[i] = app
	}
	return decls, nil
}

// sortedByName returns the declarations sorted by name within each kind, without modifying its argument. The result contains
// only Apps, Reflexes and Senses.
func sortedByName(decls intent.Intents) intent.Intents {
	return intent.Intents{
		Apps:     slices.SortedFunc(slices.Values(decls.Apps), func(a, b intent.App) int { return cmp.Compare(a.Name, b.Name) }),
		Reflexes: slices.SortedFunc(slices.Values(decls.Reflexes), func(a, b intent.Reflex) int { return cmp.Compare(a.Name, b.Name) }),
		Senses:   slices.SortedFunc(slices.Values(decls.Senses), func(a, b intent.Sense) int { return cmp.Compare(a.Name, b.Name) }),
	}
}

// HashDeclarations returns a hash of the declarations that does not depend on their order.
func HashDeclarations(decls intent.Intents) string { return Hash(sortedByName(decls)) }
