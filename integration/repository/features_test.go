package repository_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A reader who knows the name of a feature finds its part of each layer under that name.
func TestFilesOfAFeatureHaveOneNameInEachLayer(t *testing.T) {
	const (
		layers   = "intent consensus/state consensus/planner agent/internal/control agent/internal/rights agent/internal/server client cmd/ganglion/internal/cli"
		features = `backups certificates dumps groups hosts images ingress jobs leases live mirrors mounts network packages proofs
			quorum reflexes rollouts secrets senses tokens volumes workers`
	)
	for layer := range strings.FieldsSeq(layers) {
		for feature := range strings.FieldsSeq(features) {
			stem := strings.TrimSuffix(strings.Replace(feature, "xes", "x", 1), "s")
			files, _ := filepath.Glob(filepath.Join(layer, stem+"*.go"))
			files = slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") })

			want := filepath.Join(layer, feature)
			if len(files) > 0 && !slices.Contains(files, want+".go") {
				t.Errorf("there is no %s.go beside %v", want, files)
			}
			for _, name := range files {
				if name != want+".go" && !strings.HasPrefix(name, want+"_") {
					t.Errorf("%s: call it %s.go or %[2]s_PART.go", name, want)
				}
			}
		}
	}
}
