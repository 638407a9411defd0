//go:build linux

package transfer

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// rig is a tree that is served, and a Receiver of it.
type rig struct {
	from, to string
	cfg      Config
	*Receiver
}

// tick is longer than the resolution of file timestamps.
const tick = 20 * time.Millisecond

func newRig(t testing.TB) *rig { return newRigFrom(t, t.TempDir()) }

func newRigFrom(t testing.TB, from string) *rig {
	t.Helper()
	srv := httptest.NewServer(Source{Dir: from, granularity: tick})
	t.Cleanup(srv.Close)
	r := &rig{from: from, cfg: Config{Dir: t.TempDir(), Client: srv.Client(), URL: srv.URL, Reserve: 1}}
	r.to = filepath.Join(r.cfg.Dir, Data)
	r.open(t)
	t.Cleanup(func() { r.Close() })
	return r
}

func (r *rig) open(t testing.TB) {
	t.Helper()
	var err error
	if r.Receiver, err = Open(r.cfg); err != nil {
		t.Fatal(err)
	}
}

func (r *rig) path(name string) string { return filepath.Join(r.from, name) }

func (r *rig) write(t testing.TB, name string, data []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(r.path(name)), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(r.path(name), data, 0o644); err != nil {
		t.Fatal(err)
	}
}

// pass runs a pass while nobody writes and compares the trees.
func (r *rig) pass(t testing.TB) Result {
	t.Helper()
	res, err := r.SyncOnce(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if !res.Exact {
		t.Error("a pass while nobody writes is not exact")
	}
	same(t, r.from, r.to)
	return res
}

// settle waits until the next change of any file will get a different timestamp.
func settle(t testing.TB) {
	t.Helper()
	f := filepath.Join(t.TempDir(), "clock")
	for begun := time.Now(); ; { // until the clock of the file system has gone on for long enough
		if err := os.WriteFile(f, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(f); err != nil || info.ModTime().Sub(begun) > 2*tick {
			return
		}
	}
}

// same compares two trees: names, types, modes, times, content, links and attributes.
func same(t testing.TB, a, b string) {
	t.Helper()
	lines := map[string]int{}
	for _, line := range describe(t, a) {
		lines[line]++
	}
	for _, line := range describe(t, b) {
		lines[line]--
	}
	for line, n := range lines {
		switch n {
		case 1:
			t.Errorf("missing: %s", line)
		case -1:
			t.Errorf("too much: %s", line)
		}
	}
}

func describe(t testing.TB, dir string) (out []string) {
	t.Helper()
	first := map[uint64]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		rel, _ := filepath.Rel(dir, path)
		info, err := e.Info()
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		line := fmt.Sprintf("%q %v", rel, info.Mode())
		switch {
		case info.IsDir():
			line += fmt.Sprint(info.ModTime().UnixNano(), attrs(path))
		case info.Mode()&fs.ModeSymlink != 0:
			target, _ := os.Readlink(path)
			line += " → " + target
		case info.Mode().IsRegular():
			if _, ok := first[st.Ino]; !ok {
				first[st.Ino] = rel
			}
			f, err := os.Open(path)
			if err != nil {
				return err
			}
			defer f.Close()
			h := sha256.New()
			if info.Size() < 1<<30 { // another test compares the large ones
				if _, err := io.Copy(h, f); err != nil {
					return err
				}
			}
			line += fmt.Sprintf(" %d %d %x = %q %v", info.Size(), info.ModTime().UnixNano(), h.Sum(nil)[:8], first[st.Ino], attrs(path))
		default:
			return nil // not copied
		}
		out = append(out, line)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func attrs(path string) []xattr {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	x := readXattrs(int(f.Fd()))
	slices.SortFunc(x, func(a, b xattr) int { return strings.Compare(a.Name, b.Name) })
	return x
}

func used(t testing.TB, path string) int64 {
	t.Helper()
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		t.Fatal(err)
	}
	return st.Blocks * 512
}

// transport lets a test inspect or break requests and responses.
type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// cut is a body that ends with an error after some bytes.
type cut struct {
	io.ReadCloser
	left *int64
}

func (c cut) Read(b []byte) (int, error) {
	if *c.left <= 0 {
		return 0, syscall.ECONNRESET
	}
	n, err := c.ReadCloser.Read(b[:min(int64(len(b)), *c.left)])
	*c.left -= int64(n)
	return n, err
}
