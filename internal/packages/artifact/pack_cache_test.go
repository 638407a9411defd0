package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable/durabletest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// cacheRig packs a directory through a cache whose clock is a minute ahead, so that the files count as settled.
type cacheRig struct {
	packCache
	t      *testing.T
	source string
}

func newCacheRig(t *testing.T) *cacheRig {
	r := &cacheRig{t: t, source: t.TempDir()}
	r.packCache = packCache{dir: filepath.Join(t.TempDir(), "cache"), packer: "1", maxBytes: 1 << 20, now: func() time.Time { return time.Now().Add(time.Minute) }}
	write(t, r.source, webDir)
	write(t, r.source, map[string]string{".git/HEAD": "1", "etc/.git/HEAD": "1", "etc/twin": "x = 2"})
	r.awaitNextTimestamp()
	return r
}

// awaitNextTimestamp stands in for the time that the rig's clock skips.
func (r *cacheRig) awaitNextTimestamp() {
	probe := filepath.Join(r.t.TempDir(), "probe")
	touch := func() time.Time {
		r.must(os.WriteFile(probe, []byte("x"), 0o600))
		info, err := os.Stat(probe)
		r.must(err)
		return changeTime(info)
	}
	first := touch()
	waittest.Until(r.t, "a later timestamp", func() bool { return touch().After(first) })
}

func (r *cacheRig) must(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
}

func (r *cacheRig) path(name string) string { return filepath.Join(r.source, name) }

func (r *cacheRig) packWith(c packCache) (l *LocalPackage, packed bool) {
	r.t.Helper()
	l = &LocalPackage{}
	r.t.Cleanup(func() { l.Close() })
	r.must(c.pack(r.t.Context(), l, r.source, "directory", func(ctx context.Context, w io.Writer) error {
		packed = true
		return packDir(ctx, w, r.source)
	}))
	return l, packed
}

// expect packs the source, and compares the result with that without a cache.
func (r *cacheRig) expect(wantPacked bool) {
	r.t.Helper()
	got, packed := r.packWith(r.packCache)
	if packed != (wantPacked || !isOnNativeFileSystem(r.source)) {
		r.t.Errorf("packed: %t, want %t", packed, wantPacked)
	}
	want, _ := r.packWith(packCache{})
	content, err := got.Reader()
	r.must(err)
	sum := newChunker()
	_, err = io.Copy(sum, content)
	r.must(err)
	if read, _ := sum.finish(); read != want.Digest || got.Digest != want.Digest || got.Size != want.Size || !maps.Equal(got.tree.names, want.tree.names) {
		r.t.Errorf("got %+v with the bytes of %s, want %+v", got, read, want)
	}
	for name := range want.tree.names {
		if a, b := fmt.Sprint(got.CheckProgram(name)), fmt.Sprint(want.CheckProgram(name)); a != b {
			r.t.Errorf("CheckProgram: %s, want %s", a, b)
		}
	}
}

func TestEachChangeIsPackedOnce(t *testing.T) {
	keepingTime := func(r *cacheRig, name string, change func() error) error {
		info, err := os.Stat(r.path(name))
		r.must(err)
		return errors.Join(change(), os.Chtimes(r.path(name), time.Time{}, info.ModTime()))
	}
	for name, change := range map[string]func(r *cacheRig) error{
		"content of the same size and mtime": func(r *cacheRig) error {
			return keepingTime(r, "etc/conf", func() error { return os.WriteFile(r.path("etc/conf"), []byte("x = 3"), 0o600) })
		},
		"a rename over a file": func(r *cacheRig) error {
			return keepingTime(r, "etc/conf", func() error { return os.Rename(r.path("etc/twin"), r.path("etc/conf")) })
		},
		"the target of a link": func(r *cacheRig) error {
			return errors.Join(os.Remove(r.path("current")), os.Symlink("etc", r.path("current")))
		},
		"a mode":           func(r *cacheRig) error { return os.Chmod(r.path("bin/web"), 0o700) },
		"a removal":        func(r *cacheRig) error { return os.Remove(r.path("z")) },
		"a new directory":  func(r *cacheRig) error { return os.Mkdir(r.path("etc/new"), 0o700) },
		"a .git below":     func(r *cacheRig) error { return os.WriteFile(r.path("etc/.git/HEAD"), []byte("2"), 0o600) },
		"another packer":   func(r *cacheRig) error { r.packer = "2"; return nil },
		"a name not UTF-8": func(r *cacheRig) error { return os.WriteFile(r.path("\xff"), nil, 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newCacheRig(t)
			r.expect(true)
			r.must(os.WriteFile(r.path(".git/HEAD"), []byte("2"), 0o600))
			r.expect(false)
			r.must(change(r))
			r.expect(true)
			r.expect(false)
		})
	}
}

// An edit within the timestamp of the last one would be invisible.
func TestSourceThatHasJustChangedIsNotKept(t *testing.T) {
	r := newCacheRig(t)
	s, err := surveySource(t.Context(), r.source, Limits{}.withDefaults())
	r.must(err)
	for _, age := range []time.Duration{-time.Hour, 0, time.Second} {
		r.now = func() time.Time { return s.lastChange.Add(age) }
		r.expect(true)
		r.expect(true)
	}
}

// A link that leads elsewhere while the source is packed changes no ctime in the source.
func TestPackageOfAnotherDirectoryIsNotKept(t *testing.T) {
	r := newCacheRig(t)
	link, first, second := filepath.Join(t.TempDir(), "current"), r.source, t.TempDir()
	write(t, second, map[string]string{"other": "1"})
	r.must(os.Symlink(first, link))
	r.source = link + "/"
	l := &LocalPackage{}
	defer l.Close()
	r.must(r.pack(t.Context(), l, r.source, "directory", func(ctx context.Context, w io.Writer) error {
		return errors.Join(os.Remove(link), os.Symlink(second, link), packDir(ctx, w, r.source))
	}))
	r.must(os.Remove(link), os.Symlink(first, link))
	r.expect(true)
}

func TestDamagedCacheIsReplaced(t *testing.T) {
	r := newCacheRig(t)
	r.expect(true)
	old, err := durabletest.Files(r.dir)
	r.must(err, os.Remove(r.path("z")))
	r.expect(true)
	files, err := durabletest.Files(r.dir)
	r.must(err)
	for name, f := range files {
		for _, damage := range durabletest.Damages() {
			_, err := damage.To(f, old[name].Content)
			r.must(err)
			r.expect(true)
			r.expect(false)
		}
	}
}

func TestUnusableCacheKeepsNothing(t *testing.T) {
	for name, spoil := range map[string]func(r *cacheRig) error{
		"open to others":    func(r *cacheRig) error { return errors.Join(os.Mkdir(r.dir, 0o700), os.Chmod(r.dir, 0o755)) },
		"a link":            func(r *cacheRig) error { return os.Symlink(r.t.TempDir(), r.dir) },
		"a file":            func(r *cacheRig) error { return os.WriteFile(r.dir, nil, 0o600) },
		"inside the source": func(r *cacheRig) error { r.dir = r.path(".cache/packages"); return nil },
		"too small":         func(r *cacheRig) error { r.maxBytes = 100; return nil },
		"read-only, or of another user": func(r *cacheRig) error {
			if r.must(os.Mkdir(r.dir, 0o500)); os.Geteuid() == 0 {
				return os.Chown(r.dir, 1234, 1234)
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newCacheRig(t)
			r.must(spoil(r))
			r.expect(true)
			r.expect(true)
			if kept, _ := os.ReadDir(r.dir); len(kept) > 0 {
				t.Errorf("the cache has %v", kept)
			}
		})
	}
}

func TestCacheIsPrivateAndBounded(t *testing.T) {
	r := newCacheRig(t)
	r.maxBytes = 100 << 10
	addSource := func(seed uint64) (files int) {
		r.source = t.TempDir()
		write(t, r.source, map[string]string{"data": string(noise(seed, 30<<10))})
		r.expect(true)
		r.expect(false)
		entries, _ := os.ReadDir(r.dir)
		var size int64
		for _, e := range entries {
			info, err := e.Info()
			r.must(err)
			if size += info.Size(); size > r.maxBytes || info.Mode() != 0o600 {
				t.Errorf("%s has the mode %s, and brings the cache to %d bytes", e.Name(), info.Mode(), size)
			}
		}
		return len(entries)
	}
	for seed := range uint64(6) {
		addSource(seed)
	}
	r.now = func() time.Time { return time.Now().Add(maxCacheAge + time.Hour) }
	if files := addSource(6); files > 2 {
		t.Errorf("%d files are left after a week", files)
	}
}

func TestSourcePastALimitIsRefusedUnread(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, map[string]string{"a": "", "b": "", "c": "", ".git/d": ""})
	if _, err := surveySource(t.Context(), dir, Limits{Files: 3}.withDefaults()); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if _, err := surveySource(t.Context(), dir, Limits{Files: 2}.withDefaults()); !errors.Is(err, ErrRefused) {
		t.Errorf("too many files: %v", err)
	}

	if err := errors.Join(os.Truncate(filepath.Join(dir, "a"), 9<<30), os.Truncate(filepath.Join(dir, "b"), 8<<30)); err != nil {
		t.Fatal(err)
	}
	_, err := PackTar(t.Context(), dir, func(context.Context, io.Writer) error { return errors.New("it was read") })
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "16 GiB") {
		t.Errorf("too many bytes: %v", err)
	}

	if _, err := newStore(t).Put(t.Context(), strings.NewReader("it was read"), PutOptions{Size: 5 << 30}); !errors.Is(err, ErrRefused) {
		t.Errorf("an upload that announces too many bytes: %v", err)
	}
}

func TestPackingStopsAtTheLimitOfAPackage(t *testing.T) {
	l := &LocalPackage{}
	defer l.Close()
	err := l.pack(t.Context(), func(_ context.Context, w io.Writer) error {
		for seed := range uint64(20) {
			if _, err := w.Write(noise(seed, 100<<10)); err != nil {
				return err
			}
		}
		return errors.New("all was read")
	}, Limits{Package: 100 << 10})
	if !errors.Is(err, ErrRefused) {
		t.Error(err)
	}
}

func TestCacheNeverBecomesPartOfAPackage(t *testing.T) {
	r, other := newCacheRig(t), newCacheRig(t)
	link := filepath.Join(t.TempDir(), "link")
	r.must(os.Symlink(r.path("etc"), link))
	want, _ := r.packWith(packCache{})
	for _, home := range []string{r.path("etc"), link} {
		r.dir = filepath.Join(home, "ganglion", "packages")
		other.packWith(r.packCache)
		if got, _ := r.packWith(r.packCache); got.Digest != want.Digest {
			t.Errorf("with a cache in %s, the package has %v", home, got.tree.names)
		}
	}
}
