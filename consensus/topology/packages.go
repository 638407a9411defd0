package topology

import (
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Package is the artifact of a kept version of an app. Hosts with copies of the app keep it
// cached for rollbacks.
type Package struct {
	Artifact string `json:"artifact"`         // sha256:…, or https://… with Digest
	Digest   string `json:"digest,omitempty"` // as intent.Run
	Program  string `json:"program"`          // first word of the command
	// Next is set for the version that was declared last. Hosts that have copies
	// of the app get it at once, so that it is there before anything old stops.
	Next bool `json:"next,omitempty"`
	// Key is the key whose signature admitted the package. It is empty if no signature was
	// required when the version was declared.
	Key string `json:"key,omitempty"`
	// Kind is empty for an archive or a plain file.
	Kind string `json:"kind,omitempty"`
}

// The kinds of packages that an image consists of.
const (
	PackageImage = "image" // its settings and the list of its layers
	PackageLayer = "layer"
)

// Run returns the part of a declaration that names the package.
func (p Package) Run() intent.Run {
	if p.Kind == PackageImage {
		return intent.Run{Image: p.Artifact, Digest: p.Artifact}
	}
	return intent.Run{Artifact: p.Artifact, Digest: p.Digest, Command: []string{p.Program}}
}

// Packages returns the artifacts of all versions of the app that are kept,
// ordered by version.
func (a App) Packages() []Package {
	var list []Package
	for _, version := range sortedKeys(a.Versions) {
		run := a.Versions[version].Run
		p := Package{Next: version == a.Version, Key: a.Signed[version]}
		switch {
		case run.Image != "":
			p.Artifact, p.Kind = run.Digest, PackageImage
		case run.Artifact != "" && len(run.Command) > 0:
			p.Artifact, p.Digest, p.Program = run.Artifact, run.Digest, run.Command[0]
		default:
			continue
		}
		for _, p := range append([]Package{p}, layerPackages(run.Layers)...) {
			if !slices.Contains(list, p) {
				list = append(list, p)
			}
		}
	}
	return list
}

// sameVersions reports whether two states of an app keep the same versions and signatures.
// Comparing names is enough, because a version's name is a hash of its content.
func sameVersions(a, b App) bool {
	if !maps.Equal(a.Signed, b.Signed) || a.Version != b.Version || len(a.Versions) != len(b.Versions) {
		return false
	}
	for v := range a.Versions {
		if _, ok := b.Versions[v]; !ok {
			return false
		}
	}
	return true
}
