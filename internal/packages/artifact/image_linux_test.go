package artifact

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func imageStore(t *testing.T) *Store {
	t.Helper()
	tiertest.NeedRoot(t, "to unpack an image")
	s := newStore(t)
	s.disk.noSync = true
	return s
}

// unpackImage returns the root directory of an image.
func unpackImage(t *testing.T, s *Store, im storedImage) string {
	t.Helper()
	dir, err := s.Images.Unpack(t.Context(), im.digest, im.platform)
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, image.RootDir)
}

func lstat(t *testing.T, path ...string) (st unix.Stat_t) {
	t.Helper()
	if err := unix.Lstat(filepath.Join(path...), &st); err != nil {
		t.Fatal(path, err)
	}
	return st
}

func checkContent(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	if got := content(t, dir); !maps.Equal(got, want) {
		t.Errorf("%s holds %.200q, want %.200q", dir, got, want)
	}
}

func symlink(name, to string) member  { return member{name: name, kind: tar.TypeSymlink, link: to} }
func hardlink(name, to string) member { return member{name: name, kind: tar.TypeLink, link: to} }

func TestImageLayersOfEveryFormatAreUnpacked(t *testing.T) {
	s := imageStore(t)
	empty := makeTar(t)
	im := putImage(t, s,
		makeTar(t, member{name: "etc/passwd", body: "r\xf6\xf6t"}, member{name: "old", body: "1"}, member{name: "bin/a", body: "2"}), empty,
		gzipped(t, makeTar(t, member{name: ".wh.old"}, hardlink("b", "bin/a"), member{name: "etc/group", body: "g"})), empty,
		zstded(t, makeTar(t, member{name: "bin/a", body: "3"}, member{name: "empty"}, symlink("l", "/bin"))))
	root := unpackImage(t, s, im)
	checkContent(t, root, map[string]string{
		"etc/": "", "etc/passwd": "r\xf6\xf6t", "etc/group": "g", "bin/": "", "bin/a": "3", "b": "2", "empty": "", "l": "-> /bin",
	})
	var about image.Unpacked
	b, _ := os.ReadFile(filepath.Join(root, "..", image.AboutFile))
	if err := json.Unmarshal(b, &about); err != nil || about.Accounts.Group != "g" || about.Config.User != "web" {
		t.Errorf("%s, %v", b, err)
	}
	for _, dir := range []string{filepath.Dir(root), s.disk.path(dirTrees, im.layer(0).hex()+suffixLayer)} {
		if mode := lstat(t, dir).Mode; mode&0o077 != 0 {
			t.Errorf("other users can reach the setuid programs in %s: mode %o", dir, mode)
		}
	}
}

func TestUnpackedImageKeepsFileAttributes(t *testing.T) {
	const attribute = "security.capability"
	netRaw := "\x01\x00\x00\x02\x00\x20" + strings.Repeat("\x00", 14)
	caps := map[string]string{"SCHILY.xattr." + attribute: netRaw}
	headers := []tar.Header{
		{Name: "./", Typeflag: tar.TypeDir, Mode: 0o751},
		{Name: "tmp/", Typeflag: tar.TypeDir, Mode: 0o3777},
		{Name: "tmp/linked", Mode: 0o6755, Size: 1, PAXRecords: caps},
		{Name: "etc/copied", Mode: 0o4711, Size: 1, PAXRecords: caps},
		{Name: "empty", Mode: 0o2750},
		{Name: "pipe", Typeflag: tar.TypeFifo, Mode: 0o622},
		{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "empty", Mode: 0o777},
	}
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	for i, h := range headers {
		h.Uid, h.Gid, h.ModTime = 100+i, 200+i, time.Unix(1e9+int64(i), 0)
		w.WriteHeader(&h)
		w.Write(make([]byte, h.Size))
	}
	w.Close()
	s := imageStore(t)
	root := unpackImage(t, s, putImage(t, s, layer.Bytes()))
	for i, h := range headers {
		st := lstat(t, root, h.Name)
		if got, want := fmt.Sprint(st.Mode&0o7777, st.Uid, st.Gid, st.Mtim.Sec), fmt.Sprint(h.Mode, 100+i, 200+i, 1_000_000_000+i); got != want {
			t.Errorf("%s: mode, owner and time %s, want %s", h.Name, got, want)
		}
		b := make([]byte, 64)
		n, err := unix.Lgetxattr(filepath.Join(root, h.Name), attribute, b)
		if got := string(b[:max(n, 0)]); got != h.PAXRecords["SCHILY.xattr."+attribute] && !errors.Is(err, unix.ENOTSUP) {
			t.Errorf("%s: capabilities %q, %v", h.Name, got, err)
		}
	}
}

// TestHostileLayersCannotWriteOutsideTheStore aims layers at a directory outside of the store.
func TestHostileLayersCannotWriteOutsideTheStore(t *testing.T) {
	s, canary := imageStore(t), t.TempDir()
	write(t, canary, map[string]string{"file": "alive"})
	before := [2]unix.Stat_t{lstat(t, canary), lstat(t, canary, "file")}
	up, evil := strings.Repeat("../", 20)+canary, member{name: "l/file", body: "evil", mode: 0o4777}
	for name, c := range map[string]struct {
		members []member
		refusal string
	}{
		"absolute name":            {members: []member{{name: canary + "/file", body: "evil"}}},
		"absolute link":            {members: []member{symlink("l", canary), evil}},
		"escaping link":            {members: []member{symlink("l", up), evil, {name: "l/new/", kind: tar.TypeDir}}},
		"file over a link":         {members: []member{symlink("l/file", canary+"/file"), evil}},
		"directory over a link":    {members: []member{symlink("l", canary), {name: "l/", kind: tar.TypeDir, mode: 0o777}, evil}},
		"link over a directory":    {members: []member{{name: "l/", kind: tar.TypeDir, mode: 0o777}, evil, symlink("l", canary)}},
		"whiteout through a link":  {members: []member{symlink("l", canary), {name: "l/.wh.file"}}},
		"opaque through a link":    {members: []member{symlink("l", up), {name: "l/.wh..wh..opq"}}},
		"hard link to a link":      {members: []member{symlink("l", canary+"/file"), hardlink("h", "l")}},
		"devices":                  {members: []member{{name: "c", kind: tar.TypeChar}, {name: "b", kind: tar.TypeBlock}}},
		"climbing name":            {[]member{{name: up + "/file", body: "evil"}}, "leads out of the image"},
		"hard link":                {[]member{hardlink("h", canary+"/file")}, "not a file of the image"},
		"hard link through a link": {[]member{symlink("l", canary), hardlink("h", "l/file")}, "not a file of the image"},
		"loop":                     {[]member{symlink("l", "l"), evil}, "loop of links"},
	} {
		for _, layers := range [][][]byte{{makeTar(t, c.members...)}, {makeTar(t, c.members[0]), makeTar(t, c.members[1:]...)}} {
			im := putImage(t, s, layers...)
			_, listErr := s.Images.FileTree(t.Context(), im.platform)
			_, err := s.Images.Unpack(t.Context(), im.digest, im.platform)
			for _, err := range []error{listErr, err} {
				if errors.Is(err, ErrRefused) != (c.refusal != "") || err != nil && (c.refusal == "" || !strings.Contains(err.Error(), c.refusal)) {
					t.Errorf("%s: %v, want %q", name, err, c.refusal)
				}
			}
			dir, ok := s.Images.Dir(im.digest)
			if devices, _ := filepath.Glob(dir + "/root/[bc]"); ok != (err == nil) || len(devices) > 0 {
				t.Errorf("%s: unpacked %v, devices %v", name, ok, devices)
			}
		}
		if after := [2]unix.Stat_t{lstat(t, canary), lstat(t, canary, "file")}; after != before {
			t.Fatalf("%s: the canary was %+v, and is %+v", name, before, after)
		}
	}
	checkContent(t, canary, map[string]string{"file": "alive"})
	checkContent(t, s.disk.path(dirTemp), nil)
}

func TestImagesShareALayer(t *testing.T) {
	const size = 1 << 20
	s := imageStore(t)
	base := gzipped(t, makeTar(t, member{name: "lib", body: strings.Repeat("x", size)},
		member{name: "etc/crontab", body: "c"}, member{name: "seed.sql.gz", body: "s"}))
	images := []storedImage{putImage(t, s, base, makeTar(t, member{name: "a", body: "a"})), putImage(t, s, base, makeTar(t, member{name: "b", body: "b"}))}
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			im := images[i%2]
			_, listErr := s.Images.FileTree(t.Context(), im.platform)
			if _, err := s.Images.Unpack(t.Context(), im.digest, im.platform); err != nil || listErr != nil {
				t.Error(err, listErr)
			}
		})
	}
	wg.Wait()
	a, b := unpackImage(t, s, images[0]), unpackImage(t, s, images[1])
	if st := lstat(t, a, "lib"); st.Ino != lstat(t, b, "lib").Ino || st.Nlink != 3 || lstat(t, a, "etc/crontab").Nlink != 1 {
		t.Errorf("lib has %d links, crontab %d", st.Nlink, lstat(t, a, "etc/crontab").Nlink)
	}
	if links := lstat(t, a, "seed.sql.gz").Nlink; links != 1 {
		t.Errorf("gzip would refuse a file with %d links", links)
	}
	if s.Size() < size || s.Size() > size+size/8 {
		t.Errorf("the store counts %d bytes", s.Size())
	}
	checkContent(t, s.disk.path(dirTemp), nil)

	if err := s.FlushUnpackedFiles(t.Context()); err != nil {
		t.Fatal(err)
	}
	next, inode := openStore(t, s.cfg.Dir), lstat(t, a).Ino
	if _, ok := next.Images.Dir(images[0].digest); !ok || !next.Images.IsLayerUnpacked(images[0].layer(0)) || next.Size() != s.Size() {
		t.Errorf("reopened: %+v, was %+v", next.List(), s.List())
	}
	if lstat(t, unpackImage(t, next, images[0])).Ino != inode {
		t.Error("reopened: the image was unpacked again")
	}
}

// TestHardLinksAreCopiedOnce: a small layer must not fill the disk with copies of one file.
func TestHardLinksAreCopiedOnce(t *testing.T) {
	const size = 1 << 20
	s := imageStore(t)
	members := []member{{name: "etc/big", body: strings.Repeat("x", size)}, {name: "empty"}, hardlink("lock", "empty")}
	for i := range 10 {
		members = append(members, hardlink(fmt.Sprint("etc/", i), "etc/big"))
	}
	root := unpackImage(t, s, putImage(t, s, gzipped(t, makeTar(t, members...))))
	if big, empty := lstat(t, root, "etc/big").Nlink, lstat(t, root, "empty").Nlink; big != 11 || empty != 2 || s.Size() > 3*size {
		t.Errorf("%d and %d links, %d bytes", big, empty, s.Size())
	}
}

func TestUnpackImageWithoutFreeSpace(t *testing.T) {
	s := imageStore(t)
	layer := makeTar(t, member{name: "etc/a", body: "a"})
	unpackImage(t, s, putImage(t, s, layer))
	images := map[string]storedImage{"a new layer": putImage(t, s, gzipped(t, layer)), "unpacked layers": putImage(t, s, layer, layer)}
	s.disk.spare = 1 << 60
	for name, im := range images {
		if _, err := s.Images.Unpack(t.Context(), im.digest, im.platform); !errors.As(err, new(*SpaceError)) || errors.Is(err, ErrRefused) {
			t.Errorf("%s: %v", name, err)
		}
	}
	checkContent(t, s.disk.path(dirTemp), nil)
}

func TestCancelledUnpackOfAnImage(t *testing.T) {
	s := imageStore(t)
	im := putImage(t, s, gzipped(t, makeTar(t, member{name: "a", body: "a"})))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	done, _ := s.lockTree(t.Context(), im.digest.hex()+suffixImage)
	_, waiting := s.Images.Unpack(ctx, im.digest, im.platform)
	done()
	if _, err := s.Images.Unpack(ctx, im.digest, im.platform); !errors.Is(err, context.Canceled) || !errors.Is(waiting, context.Canceled) {
		t.Errorf("%v; behind another caller: %v", err, waiting)
	}
	checkContent(t, unpackImage(t, s, im), map[string]string{"a": "a"})
}

func TestDamagedLayerIsFetchedAgain(t *testing.T) {
	layer := makeTar(t, member{name: "program", body: "linked"}, member{name: "etc/conf", body: "copied"})
	for name, spoil := range map[string]func(dir string) error{
		"no directory":          os.RemoveAll,
		"no listing":            func(dir string) error { return os.Remove(dir + "/listing") },
		"truncated listing":     func(dir string) error { return os.Truncate(dir+"/listing", 9) },
		"changed listing":       func(dir string) error { return replaceIn(dir+"/listing", "program", "prograM") },
		"no linked file":        func(dir string) error { return os.Remove(dir + "/0") },
		"no copied file":        func(dir string) error { return os.Remove(dir + "/1") },
		"truncated linked file": func(dir string) error { return os.Truncate(dir+"/0", 1) },
		"truncated copied file": func(dir string) error { return os.Truncate(dir+"/1", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			s := imageStore(t)
			im := putImage(t, s, layer)
			dir, err := s.Images.UnpackLayer(t.Context(), im.layer(0), func(int64) {})
			if err != nil || spoil(dir) != nil {
				t.Fatal(dir, err)
			}
			if _, err := s.Images.Unpack(t.Context(), im.digest, im.platform); errors.Is(err, ErrRefused) {
				t.Errorf("nobody tries again after %v", err)
			}
			checkContent(t, unpackImage(t, s, im), map[string]string{"program": "linked", "etc/": "", "etc/conf": "copied"})
		})
	}
}

func TestGarbageCollectionKeepsImagesInUse(t *testing.T) {
	s := imageStore(t)
	base := makeTar(t, member{name: "base", body: "1"})
	pinned, unused := putImage(t, s, base), putImage(t, s, base, makeTar(t, member{name: "unused", body: "2"}))
	running := putImage(t, s, makeTar(t, member{name: "running", body: "3"}))
	if _, err := s.Images.FileTree(t.Context(), unused.platform); err != nil {
		t.Fatal(err)
	}
	unpackImage(t, s, unused)
	kept, root := unpackImage(t, s, pinned), unpackImage(t, s, running)

	// Only its mounts show that this process uses the image, as with a copy.
	cmd := exec.Command("sh", "-c", `mount -t overlay -o "lowerdir=$1:$2" overlay "$2" && echo mounted && exec cat`, "sh", root, t.TempDir())
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Skip("needs the right to mount:", err)
	}
	stop := func() { in.Close(); cmd.Wait() }
	defer stop()
	if _, err := io.ReadFull(out, make([]byte, 1)); err != nil {
		t.Skip("needs overlays")
	}

	keep := RetentionPolicy{Pinned: map[Digest]bool{pinned.digest: true, pinned.layer(0): true}}
	if _, err := s.CollectGarbage(keep); err != nil || s.Has(unused.digest) || s.Images.HasLayerFileList(unused.layer(1)) {
		t.Errorf("%v, left: %+v", err, s.List())
	}
	checkContent(t, root, map[string]string{"running": "3"})
	stop()
	if _, err := s.CollectGarbage(keep); err != nil || len(s.List()) != 2 {
		t.Errorf("once ended: %v, left: %+v", err, s.List())
	}
	checkContent(t, kept, map[string]string{"base": "1"})
	if _, err := s.CollectGarbage(RetentionPolicy{}); err != nil {
		t.Fatal(err)
	}
	checkContent(t, s.disk.path(dirTrees), nil)
}

func TestZeroBlocksOfALayerBecomeSparse(t *testing.T) {
	tiertest.Slow(t, "compresses large files")
	s := imageStore(t)
	layerOf := func(content string) storedImage {
		return putImage(t, s, zstded(t, makeTar(t, member{name: "lastlog", body: content})))
	}
	sparse := strings.Repeat("user"+strings.Repeat("\x00", 44<<20), 2)
	root := unpackImage(t, s, layerOf(sparse))
	checkContent(t, root, map[string]string{"lastlog": sparse})
	if used := lstat(t, root, "lastlog").Blocks * 512; used > 2<<20 {
		t.Errorf("the file takes %s", bytesize.Binary(used))
	}
	if _, err := s.Images.FileTree(t.Context(), layerOf(strings.Repeat("x", len(sparse))).platform); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "much more than its size") {
		t.Errorf("other bytes than zeros: %v", err)
	}
}
