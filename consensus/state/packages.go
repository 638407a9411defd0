package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// Package is the artifact of a kept version of an app. Hosts with copies of the app keep it
// cached for rollbacks.
type Package struct {
	Artifact string `json:"artifact"`         // a sha256:… digest, or an https:// URL whose digest is in Digest
	Digest   string `json:"digest,omitempty"` // expected digest of an artifact that is given as a URL
	Program  string `json:"program"`          // first word of the command
	// Next is true if the package belongs to the most recently applied version, which the copies may not run yet. Hosts
	// prefetch it, so that it is there before any old copy stops.
	Next bool `json:"next,omitempty"`
	// Key is the key whose signature admitted the package. It is empty if no signature was
	// required when the version was declared.
	Key string `json:"key,omitempty"`
	// Kind is PackageImage or PackageLayer for the parts of a container image. It is empty for an archive or a plain file.
	Kind string `json:"kind,omitempty"`
}

// The kinds of packages that an image consists of.
const (
	PackageImage = "image" // the package with an image's settings and its list of layers
	PackageLayer = "layer"
)

// Run returns an intent.Run that refers to this package.
func (p Package) Run() intent.Run {
	if p.Kind == PackageImage {
		return intent.Run{Image: p.Artifact, Digest: p.Artifact}
	}
	return intent.Run{Artifact: p.Artifact, Digest: p.Digest, Command: []string{p.Program}}
}

// Packages returns all packages that the app's stored versions need, ordered by version. That covers programs, images, and
// the contents of files and volumes.
func (a App) Packages() []Package {
	var list []Package
	for _, version := range slices.Sorted(maps.Keys(a.Versions)) {
		run := a.Versions[version].Run
		p := Package{Next: version == a.Version, Key: a.Signed[version]}
		var all []Package
		for _, source := range a.Versions[version].Sources() {
			all = append(all, Package{Artifact: source, Next: p.Next, Key: p.Key})
		}
		switch {
		case run.Image != "":
			p.Artifact, p.Kind = run.Digest, PackageImage
		case run.Artifact != "" && len(run.Command) > 0:
			p.Artifact, p.Digest, p.Program = run.Artifact, run.Digest, run.Command[0]
		}

		if p.Artifact != "" {
			all = slices.Concat([]Package{p}, layerPackages(run.Layers), all)
		}
		for _, p := range all {
			if !slices.Contains(list, p) {
				list = append(list, p)
			}
		}
	}
	return list
}

// RollbackOnlyPackage is a package that only a user's rollback can need.
type RollbackOnlyPackage struct {
	Digest string `json:"digest"`
	// Applied is the index at which the newest version that uses the package was applied.
	Applied uint64 `json:"applied"`
	// Previous is set if the package belongs to the default target of a rollback.
	Previous bool `json:"previous,omitempty"`
}

// RollbackOnlyPackages lists the packages that would be needed only if a user rolled an app back, oldest first. It leaves out
// every package that is in use, that an automatic rollback could need, or that the mesh keeps for other purposes.
func RollbackOnlyPackages(s *State, obs Observations) []RollbackOnlyPackage {
	running := map[string][]string{} // a copy keeps running its old version while the next package is fetched
	for _, h := range obs.Hosts {
		for key, c := range h.Copies {
			if !slices.Contains(running[key.App], c.Version) {
				running[key.App] = append(running[key.App], c.Version)
			}
		}
	}

	earlier := map[string]RollbackOnlyPackage{}
	var needed []string
	for _, a := range s.Apps() {
		for _, version := range append(runnableVersions(s, a), running[a.Spec.Name]...) {
			needed = append(needed, DigestsOf(a.Versions[version])...)
		}
		previous := s.RollbackVersion(a)
		for _, h := range a.History {
			for _, d := range DigestsOf(a.Versions[h.Version]) {
				earlier[d] = RollbackOnlyPackage{d, max(earlier[d].Applied, h.Index), earlier[d].Previous || h.Version == previous}
			}
		}
	}

	for _, p := range s.AlwaysRetainedPackages() {
		needed = append(needed, packageDigest(p.Run()))
	}
	for _, d := range needed {
		delete(earlier, d)
	}
	return slices.SortedFunc(maps.Values(earlier), func(a, b RollbackOnlyPackage) int {
		return cmp.Or(cmp.Compare(a.Applied, b.Applied), cmp.Compare(a.Digest, b.Digest))
	})
}

// DigestsOf returns the digests of all packages of a version: its program or image, the image's layers, and the sources
// of its files and volumes.
func DigestsOf(app intent.App) []string {
	return append(packagesNeedingSignature(app), spec.ImageLayers(app.Run.Layers)...)
}

// packagesNeedingSignature returns the digests of the packages of a version that need a signature. Layers are omitted,
// because the signature of an image covers them.
func packagesNeedingSignature(spec intent.App) []string {
	if digest := packageDigest(spec.Run); digest != "" {
		return append([]string{digest}, spec.Sources()...)
	}
	return spec.Sources()
}

// runnableVersions returns the versions of an app that the mesh may start on its own: the current one, the stable one, the
// unblocked one of a scheduled job, and any that a copy or an active job run still has.
func runnableVersions(s *State, a App) []string {
	live := []string{a.Version, a.Stable}
	if a.Job.Unblocked != "" {
		live = append(live, a.Job.Unblocked)
	}
	if a.Job.Active() {
		live = append(live, a.Job.Run.Version)
	}
	for p := range entriesOfAppOrHost(s.copies, a.Spec.Name) {
		if !a.IsFinishedJobRun(*p) && !slices.Contains(live, p.Version) {
			live = append(live, p.Version)
		}
	}
	return live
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
