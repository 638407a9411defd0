package state

import (
	"math/rand"
	"reflect"
	"testing"
	"testing/quick"

	"github.com/ganglion-mesh/ganglion/intent"
)

// A rollback and an assignment must bring every field that counts for the version.
func TestStoredSpecMatchesItsVersionHash(t *testing.T) {
	plain := intent.App{Name: "a", Run: intent.Run{Command: []string{"a"}}}.WithDefaults()
	full := plain
	full.Files = map[string]intent.File{"/f": {Content: "x"}}
	full.Mounts = map[string]intent.Mount{"/m": {Host: "/srv/m"}}
	full.Volumes = map[string]intent.Volume{"v": {Path: "/v", Shared: true, ReadOnly: true}}
	full.Restart.On, full.Resources.MemoryLimit = intent.RestartOnFailure, intent.GiB
	versions := map[string]intent.App{plain.Version(): plain, full.Version(): full}

	// Drawn values also cover a field that later joins the hash. A rollback merges ports and volumes, which must be valid.
	rng := rand.New(rand.NewSource(1))
	for field := range reflect.TypeFor[intent.App]().Fields() {
		if field.Name == "Ports" || field.Name == "Volumes" {
			continue
		}
		for range 5 {
			drawn := plain
			value, _ := quick.Value(field.Type, rng)
			reflect.ValueOf(&drawn).Elem().FieldByIndex(field.Index).Set(value)
			versions[drawn.Version()] = drawn
		}
	}

	for _, spec := range versions {
		for version := range versions {
			if got := (App{Spec: spec, Versions: versions}).withVersion(version, 1).Spec; got.Version() != version {
				t.Errorf("from %s to %s: the result has version %s", spec.Version(), version, got.Version())
			}
		}
	}
}
