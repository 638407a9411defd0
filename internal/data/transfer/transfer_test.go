//go:build linux

package transfer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

func noise(n int, seed uint64) []byte {
	b := make([]byte, n)
	rng := rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)})
	_, _ = rng.Read(b)
	return b
}

// must fails the test on an error.
func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestTreeIsCopiedWithAllMetadata(t *testing.T) {
	r := newRig(t)
	r.write(t, "state/db", noise(300_000, 1))
	r.write(t, "state/empty", nil)
	r.write(t, "caf\xe9 \xff/with\nline", []byte("not UTF-8"))
	r.write(t, "closed", []byte("read only"))
	must(t,
		os.MkdirAll(r.path("a/b/c/d"), 0o700),
		os.Chmod(r.path("a/b"), 0o2750),
		os.Chmod(r.path("closed"), 0o400),
		os.Link(r.path("state/db"), r.path("a/db")),
		os.Link(r.path("state/db"), r.path("zz")),
		os.Symlink("../state/db", r.path("a/link")),
		os.Symlink("/etc/passwd", r.path("absolute")),
		os.Symlink("nowhere", r.path("dangling")),
		os.Chtimes(r.path("state/empty"), time.Unix(5, 0), time.Unix(1234567, 890)),
		os.Chtimes(r.path("a/b/c"), time.Unix(5, 0), time.Unix(7654321, 98)),
		unix.Mkfifo(r.path("pipe"), 0o600),
	)
	if err := unix.Setxattr(r.path("state/db"), "user.color", []byte("green"), 0); err == nil {
		must(t, unix.Setxattr(r.path("a"), "user.color", []byte("red"), 0))
	}
	l, err := net.Listen("unix", r.path("sock"))
	must(t, err)
	defer l.Close()
	res := r.pass(t)
	slices.Sort(res.Skipped)
	if want := []string{"pipe", "sock"}; !slices.Equal(res.Skipped, want) || res.SkippedAll != 2 {
		t.Errorf("skipped %q, want %q", res.Skipped, want)
	}
	if done, total := r.Progress(); done != total || total < 300_000 {
		t.Errorf("progress %d of %d", done, total)
	}
}

func TestRepeatedTransferSendsOnlyChangedBlocks(t *testing.T) {
	r := newRig(t)
	big := noise(8<<20, 2)
	r.write(t, "big", big)
	r.write(t, "small", []byte("one"))
	r.write(t, "old/gone", []byte("deleted later"))
	r.write(t, "kind", []byte("a file, then a directory"))
	settle(t)
	if res := r.pass(t); res.Received < int64(len(big)) {
		t.Errorf("received %d bytes", res.Received)
	}
	if res := r.pass(t); res.Received != 0 {
		t.Errorf("received %d bytes though nothing changed", res.Received)
	}
	f, err := os.OpenFile(r.path("big"), os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt([]byte("in the middle"), 5<<20)
	must(t, err, f.Close(), os.RemoveAll(r.path("old")), os.Remove(r.path("kind")))
	r.write(t, "kind/file", []byte("new"))
	r.write(t, "small", []byte("two"))
	if res := r.pass(t); res.Received > 2*blockSize {
		t.Errorf("received %d bytes for one changed block", res.Received)
	}
	must(t, os.Truncate(r.path("big"), 100_001))
	if res := r.pass(t); res.Received > 2*blockSize {
		t.Errorf("received %d bytes of a file that was cut", res.Received)
	}
}

// A write to mapped memory changes the times of a file only when the page was clean.
func TestSyncCopiesWritesMadeThroughMmap(t *testing.T) { checkMappedWritesAreSeen(t, newRig(t)) }

func checkMappedWritesAreSeen(t *testing.T, r *rig) {
	r.write(t, "map", noise(1<<20, 3))
	f, err := os.OpenFile(r.path("map"), os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	mem, err := unix.Mmap(int(f.Fd()), 0, 1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(mem)
	for i := range 3 {
		mem[70_000] = byte(i)
		settle(t)
		r.pass(t)
		mem[70_000] = byte(i + 100)
		r.pass(t)
	}
}

func TestSparseFilesStaySparse(t *testing.T) {
	r := newRig(t)
	const size = 10 << 30
	f, err := os.Create(r.path("sparse"))
	must(t, err)
	defer f.Close()
	_, err = f.WriteAt([]byte("far away"), size/2+12345)
	must(t, err, f.Truncate(size))
	if used(t, r.path("sparse")) > 1<<20 {
		t.Skip("this file system has no holes")
	}
	check := func(off int64, want string) {
		t.Helper()
		r.pass(t)
		g, err := os.Open(filepath.Join(r.to, "sparse"))
		must(t, err)
		defer g.Close()
		got := make([]byte, len(want))
		_, err = g.ReadAt(got, off)
		must(t, err)
		if string(got) != want {
			t.Errorf("at %d: %q, want %q", off, got, want)
		}
		if n := used(t, filepath.Join(r.to, "sparse")); n > 1<<20 {
			t.Errorf("the copy uses %d bytes", n)
		}
	}
	check(size/2+12345, "far away")
	must(t, unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, size/2, 1<<20))
	_, err = f.WriteAt([]byte("at the end"), size-10)
	must(t, err)
	check(size/2+12345, "\x00\x00\x00\x00\x00\x00\x00\x00")
	check(size-10, "at the end")
}

func TestBrokenConnectionIsResumed(t *testing.T) {
	r := newRig(t)
	const size = 16 << 20
	r.write(t, "big", noise(size, 4))
	for i := range 50 {
		r.write(t, "small/"+strings.Repeat("x", i+1), noise(1000, uint64(i)))
	}
	settle(t)
	inner, travelled := r.cfg.Client.Transport, int64(0)
	left := int64(5 << 20)
	r.Receiver.cfg.Client = &http.Client{Transport: transport(func(q *http.Request) (*http.Response, error) {
		resp, err := inner.RoundTrip(q)
		if err == nil {
			resp.Body = cut{resp.Body, &left}
		}
		return resp, err
	})}
	breaks := 0
	for ; ; breaks++ {
		before := left
		_, err := r.SyncOnce(context.Background())
		travelled += before - left
		if err == nil {
			break
		}
		if !errors.Is(err, unix.ECONNRESET) || breaks > 10 {
			t.Fatal(err)
		}
		left = 5 << 20
	}
	same(t, r.from, r.to)
	if breaks < 3 || travelled > size*5/4 {
		t.Errorf("%d bytes travelled for %d over %d breaks", travelled, size, breaks)
	}
}

func TestFreeSpaceIsCheckedBeforeFetching(t *testing.T) {
	r := newRig(t)
	r.write(t, "file", noise(100_000, 5))
	var vol unix.Statfs_t
	must(t, unix.Statfs(r.to, &vol))
	r.Receiver.cfg.Reserve = int64(vol.Blocks) * vol.Bsize
	_, err := r.SyncOnce(context.Background())
	if room := new(FreeSpaceError); !errors.As(err, &room) || room.Need < 100_000 {
		t.Fatalf("got %v", err)
	}
	if _, err := os.Stat(filepath.Join(r.to, "file")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("something was fetched: %v", err)
	}
}

func TestTransferFailsIfTheSourceDirectoryIsMissing(t *testing.T) {
	r := newRig(t)
	must(t, os.RemoveAll(r.from))
	if _, err := r.SyncOnce(context.Background()); !errors.Is(err, ErrNoSource) {
		t.Errorf("got %v", err)
	}
}

func TestFilesDeletedAtTheDestinationAreTransferredAgain(t *testing.T) {
	r := newRig(t)
	r.write(t, "dir/a", []byte("a"))
	r.write(t, "dir/b", []byte("b"))
	settle(t)
	r.pass(t)
	must(t, os.RemoveAll(filepath.Join(r.to, "dir")))
	r.pass(t)
}

// An answer that leads out of the tree writes nothing there.
func TestResponsesCannotWriteOutsideTheTree(t *testing.T) {
	outside := t.TempDir()
	for _, names := range [][]string{{"../x"}, {".."}, {"/x"}, {""}, {"a/b"}, {"x\x00"}} {
		err := hostile(t, func(w encoder) {
			for _, n := range names {
				must(t, w.send(listedEntry{Name: []byte(n), Attr: attr{Kind: kindFile, Ino: 1}}))
			}
			must(t, w.send(listedEntry{}))
		})
		if err == nil || !strings.Contains(err.Error(), "not a file name") {
			t.Errorf("%q: %v", names, err)
		}
	}
	// A link, and a directory of the same name with a file.
	asked := 0
	err := hostile(t, func(w encoder) {
		if asked++; asked == 1 {
			must(t, w.send(listedEntry{Name: []byte("l"), Attr: attr{Kind: kindDir, Ino: 1}}))
			must(t, w.send(listedEntry{Name: []byte("l"), Attr: attr{Kind: kindLink, Ino: 2}, Target: []byte(outside)}))
			must(t, w.send(listedEntry{}))
			return
		}
		must(t, w.send(listedEntry{Name: []byte("f"), Attr: attr{Kind: kindFile, Ino: 3}}), w.send(listedEntry{}))
	})
	if err == nil {
		t.Error("a file below a link was accepted")
	}
	if list, _ := os.ReadDir(outside); len(list) > 0 {
		t.Errorf("%v was written outside", list)
	}
}

// hostile runs a pass against a host that answers whatever it likes.
func hostile(t testing.TB, answer func(encoder)) error {
	t.Helper()
	client := &http.Client{Transport: transport(func(q *http.Request) (*http.Response, error) {
		var b bytes.Buffer
		w := newEncoder(&b)
		answer(w)
		must(t, w.w.Flush())
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(&b), Request: q}, nil
	})}
	r, err := Open(Config{Dir: t.TempDir(), Client: client, URL: "http://other", Reserve: 1})
	must(t, err)
	defer r.Close()
	_, err = r.SyncOnce(context.Background())
	return err
}

func TestACLsAndCapabilitiesAreCopied(t *testing.T) {
	tiertest.Heavy(t, "checks more as root")
	// The owner and user 7 may write; the capability is NET_BIND_SERVICE.
	const none = "\xff\xff\xff\xff"
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00" + none + "\x02\x00\x07\x00\x07\x00\x00\x00" +
		"\x04\x00\x00\x00" + none + "\x10\x00\x07\x00" + none + "\x20\x00\x00\x00" + none
	want := map[string]xattr{"dir": {"system.posix_acl_default", []byte(acl)}, "dir/shared": {"system.posix_acl_access", []byte(acl)}}
	if os.Geteuid() == 0 {
		want["dir/program"] = xattr{"security.capability", append([]byte{1, 0, 0, 2, 0, 4}, make([]byte, 14)...)}
	}
	r := newRig(t)
	r.write(t, "dir/shared", []byte("x"))
	r.write(t, "dir/program", []byte("x"))
	for name, x := range want {
		must(t, unix.Setxattr(r.path(name), x.Name, x.Value, 0))
		if got := attrs(r.path(name)); len(got) != 1 {
			t.Errorf("of %s, a pass would take %v", name, got)
		}
	}
	r.pass(t)
}
