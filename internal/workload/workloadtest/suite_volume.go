package workloadtest

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// testVolumes: a copy, its checks and its later versions see a volume at its path, each copy
// its own, and the host sees none of it there.
func testVolumes(t *testing.T, b *bench) {
	path := filepath.Join(b.VolumePath(t), "data")
	sh := func(script string) []string { return []string{"/bin/sh", "-c", script} }
	for n, leased := range map[int]bool{1: false, 2: false, 3: true} {
		if leased && b.Now == nil {
			continue
		}
		number := strconv.Itoa(n)
		spec := func(script string) workload.Spec {
			s := b.spec("db", n, sh(script))
			if leased {
				s = b.leased(sh(script), time.Minute, time.Second)
				s.ID = workload.CopyID{App: "db", N: n}
			}
			s.Volumes = []workload.Volume{{Name: "data", Path: path}}
			return s
		}
		s := spec(`test -e ` + path + `/number && exit 1; echo ` + number + ` >` + path + `/number; exec sleep 1000`)
		h := b.start(s, 1)
		written := sh(`test "$(cat ` + path + `/number)" = ` + number)
		b.eventually(s, written)
		if _, err := os.Stat(filepath.Join(b.d.(workload.Dirs).CopyDir(s.ID), workload.VolumesDir, "data/number")); err != nil {
			t.Errorf("copy %d: its volume is not in its directory: %v", n, err)
		}
		if _, err := os.Stat(filepath.Join(path, "number")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("copy %d: the host sees its volume: %v", n, err)
		}
		b.stop(h, 0)
		s = spec(`test "$(cat ` + path + `/number)" = ` + number + ` && echo >` + path + `/again; exec sleep 1000`)
		s.Version, s.Generation = "ba9876543210", 2
		h = b.start(s, 1)
		b.eventually(s, sh(`test -e `+path+`/again`))
		b.stop(h, 0)
	}
	bads := []string{"relative", "/", "/proc", path + "/../x"}
	if b.Image == "" {
		bads = append(bads, "/etc", "/with space")
	}
	for _, bad := range bads {
		s := b.spec("db", 9, b.p.Sleep)
		s.Volumes = []workload.Volume{{Name: "data", Path: bad}}
		if _, err := b.d.Start(b.ctx(), s, 1); !errors.As(err, new(*workload.StartError)) {
			t.Errorf("a volume at %q: %v, want a StartError", bad, err)
		}
	}
}

// testReplaceDir: a copy starts on the directory that it was given, and may write in it.
func testReplaceDir(t *testing.T, b *bench) {
	dirs, ok := b.d.(workload.Dirs)
	if !ok {
		t.Fatal("the driver keeps no directories")
	}
	s := b.spec("web", 1, b.p.Sleep)
	with := filepath.Join(filepath.Dir(filepath.Dir(dirs.CopyDir(s.ID))), ".new")
	fill := func(text string) {
		uid, gid, err := dirs.FilesOwner(s)
		if b.Image != "" { // its ids are the same on every host
			uid, gid = imageUID, imageUID
		}
		for _, name := range []string{"", "state"} {
			err = errors.Join(err, os.Mkdir(filepath.Join(with, name), 0o700), os.Lchown(filepath.Join(with, name), uid, gid))
		}
		file := filepath.Join(with, "state/memory")
		if err = errors.Join(err, os.WriteFile(file, []byte(text), 0o600), os.Lchown(file, uid, gid)); err != nil {
			t.Fatal(err)
		}
	}
	for _, text := range []string{"first", "second"} {
		fill(text)
		if err := dirs.ReplaceDir(b.ctx(), s.ID, with); err != nil {
			t.Fatal(err)
		}
		h := b.start(s, 1)
		if out, err := b.d.Exec(b.ctx(), s, []string{"/bin/sh", "-c", `cat "$STATE_DIR/memory" && echo >>"$STATE_DIR/memory"`}); err != nil || string(out) != text {
			t.Errorf("it finds %q (%v), want %q", out, err, text)
		}
		if err := dirs.ReplaceDir(b.ctx(), s.ID, ""); err == nil {
			t.Error("the directory of a running copy was replaced")
		}
		b.stop(h, 0)
	}
	if err := dirs.ReplaceDir(b.ctx(), s.ID, ""); err != nil {
		t.Fatal(err)
	}
	h := b.start(s, 1)
	defer b.stop(h, 0)
	if _, err := b.d.Exec(b.ctx(), s, b.p.Recall); err == nil {
		t.Error("it finds what was removed")
	}
}
