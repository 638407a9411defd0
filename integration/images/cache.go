//go:build linux

package images

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// format must change whenever this package's code makes other bytes from the same recipe.
const format = 1

// unavailable is why this machine cannot build an image.
type unavailable string

func (u unavailable) Error() string { return string(u) }

// check ends the test if err is not nil. Where the machine lacks something, it skips the test by
// name, unless GANGLION_TEST_REQUIRE is all.
func check(t testing.TB, what string, err error) {
	t.Helper()
	why, lacking := errors.AsType[unavailable](err)
	switch {
	case lacking && os.Getenv("GANGLION_TEST_REQUIRE") == "all":
		t.Fatalf("GANGLION_TEST_REQUIRE=all, but this test cannot run: it needs container images: %s", why)
	case lacking:
		t.Skipf("needs container images: %s", why)
	case err != nil:
		t.Fatalf("%s: %v", what, err)
	}
}

// cachePath returns the path of a file that is kept between runs, outside any checkout.
func cachePath(name string) string { return filepath.Join(tiertest.Cache(), "images", name) }

// key returns a part of a file name that changes with any of the inputs.
func key(inputs ...any) string {
	return fmt.Sprintf("%.6x", sha256.Sum256(fmt.Appendf(nil, "%d %s %#v", format, runtime.GOARCH, inputs)))
}

// cached returns the path of a file in the cache, writing the file first if there is none.
// Concurrent callers, also in other processes, wait for one another.
func cached(name string, write func(io.Writer) error) (string, error) {
	path := cachePath(name)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	unlock, err := lock(name)
	if err != nil {
		return "", err
	}
	defer unlock()
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	half := path + ".half"
	defer os.Remove(half)
	if err := create(half, write); err != nil {
		return "", err
	}
	return path, os.Rename(half, path)
}

// create writes a file through a buffer.
func create(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(f, 1<<20)
	return errors.Join(write(w), w.Flush(), f.Close())
}

// lock takes an exclusive lock on a name in the cache. Calling unlock or ending the process
// releases it.
func lock(name string) (unlock func(), err error) {
	if err := os.MkdirAll(cachePath(""), 0o755); err != nil {
		return nil, unavailable(err.Error() + "; set GANGLION_TEST_CACHE")
	}
	f, err := os.OpenFile(cachePath(name+".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, unavailable(err.Error() + "; set GANGLION_TEST_CACHE")
	}
	for {
		if err = unix.Flock(int(f.Fd()), unix.LOCK_EX); !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return func() { f.Close() }, nil
}
