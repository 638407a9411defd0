package tiertest

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
)

func TestEnvironmentSetsTheFirstSeedAndTheNumberOfSeeds(t *testing.T) {
	n := 3
	if !Full || testing.Short() {
		n = 21
	}
	for _, c := range []struct {
		first, times string
		want         []uint64
	}{{"", "", []uint64{1, 2, 3}}, {"70", "2", []uint64{70, 71, 72, 73, 74, 75}}} {
		t.Setenv("GANGLION_TEST_SEED", c.first)
		t.Setenv("GANGLION_TEST_SEED_FACTOR", c.times)
		if got := Seeds(t, n); !slices.Equal(got, c.want) {
			t.Errorf("first %q, times %q: %v, want %v", c.first, c.times, got, c.want)
		}
	}
}

func TestConcurrentCallersBuildAProgramOncePerDigest(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "program")
	var builds atomic.Int32
	write := func(path string) error { builds.Add(1); return os.WriteFile(path, nil, 0o644) }
	if _, err := buildOnce(dir, "a", func(path string) error { return errors.Join(write(path), os.ErrInvalid) }); err == nil {
		t.Error("a failed build returned no error")
	}
	var all sync.WaitGroup
	for _, digest := range []string{"a", "b"} {
		for range 4 {
			all.Go(func() {
				if path, err := buildOnce(dir, digest, write); err != nil || path != filepath.Join(dir, digest) {
					t.Errorf("digest %s: %q, %v", digest, path, err)
				}
			})
		}
		all.Wait()
	}
	if left, _ := os.ReadDir(dir); builds.Load() != 3 || len(left) != 1 {
		t.Errorf("%d builds left %v, want 3 builds and the last result", builds.Load(), left)
	}
}

func TestSourceDigestIgnoresBuildOutputAndGitFiles(t *testing.T) {
	for path, changes := range map[string]bool{"a.go": true, "page/bin/x.js": true, ".ci/x.go": true, "bin/x": false, "dist/x": false, ".git/x": false} {
		files := fstest.MapFS{"a.go": {}}
		before, _ := digestOf(files)
		files[path] = &fstest.MapFile{Data: []byte("x")}
		if after, err := digestOf(files); err != nil || (after != before) != changes {
			t.Errorf("%s: digest %s, then %s (%v); want a change: %v", path, before, after, err, changes)
		}
	}
}
