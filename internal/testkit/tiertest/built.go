package tiertest

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// Root returns the directory of the module.
func Root(t testing.TB) string {
	t.Helper()
	s, err := moduleSources()
	if err != nil {
		t.Fatal(err)
	}
	return s.root
}

// SourceDigest returns a hash of the files of the module at root, which changes with any source of a test.
func SourceDigest(root string) (string, error) { return digestOf(os.DirFS(root)) }

// Built returns the path of a file or directory that build creates at the path it is given. All test processes share
// the result, below bin/built, until a source file changes, so do not modify it. A test named TestBuild… calls Built in
// the first stage of make test-all, so that no compiler runs beside a real-time test. In the quick tier Built skips
// the test.
func Built(t testing.TB, name string, build func(path string) error) string {
	t.Helper()
	Slow(t, "builds "+name)
	s, err := moduleSources()
	if err != nil {
		t.Fatal(err)
	}
	path, err := buildOnce(filepath.Join(s.root, "bin", "built", name), s.digest, build)
	if err != nil {
		t.Fatalf("build %s: %v", name, err)
	}
	return path
}

// Cache returns the directory of the files that outlive a checkout: GANGLION_TEST_CACHE, or a
// default that the user can write.
func Cache() string {
	base := "/var/cache"
	if os.Geteuid() != 0 {
		base = filepath.Join(os.Getenv("HOME"), ".cache")
	}
	return cmp.Or(os.Getenv("GANGLION_TEST_CACHE"), filepath.Join(base, "ganglion-test"))
}

// Cached is like Built, for a result that depends only on its name and on the version of Go. The result is kept in the
// directory Cache.
func Cached(t testing.TB, name string, build func(path string) error) string {
	t.Helper()
	Slow(t, "builds "+name)
	path, err := buildOnce(filepath.Join(Cache(), "built", name), runtime.Version(), build)
	if err != nil {
		t.Fatalf("build %s: %v", name, err)
	}
	return path
}

// Program is Built for a main package, given by its directory in the module, such as "cmd/ganglion".
// It strips the program as a release does; unstripped, ganglion is too large to be the demo's live program.
func Program(t testing.TB, dir string) string {
	t.Helper()
	return Built(t, strings.ReplaceAll(dir, "/", "-"), func(path string) error {
		return Run(Root(t), "go", "build", "-trimpath", "-ldflags=-s -w", "-o", path, "./"+dir)
	})
}

// Run runs one step of a build in dir, without cgo. The error has the step's output.
func Run(dir string, argv ...string) error {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0", "GOGC=400")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(argv, " "), err, out)
	}
	return nil
}

// buildOnce returns the path dir/digest. If that does not exist, it first empties dir and builds it, under a file lock.
func buildOnce(dir, digest string, build func(path string) error) (string, error) {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return "", err
	}
	lock, err := os.OpenFile(dir+".lock", os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}

	path, partial := filepath.Join(dir, digest), filepath.Join(dir, "partial")
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}

	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o755)); err != nil {
		return "", err
	}
	if err := build(partial); err != nil {
		return "", err
	}
	return path, os.Rename(partial, path)
}

// moduleTree is the module's directory with a digest of its files.
type moduleTree struct{ root, digest string }

// moduleSources finds the module's root, and hashes all its files. Reading them also makes go test drop a cached result
// when one of them changes.
var moduleSources = sync.OnceValues(func() (moduleTree, error) {
	dir, err := os.Getwd()
	if err != nil {
		return moduleTree{}, err
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			digest, err := digestOf(os.DirFS(dir))
			return moduleTree{dir, digest}, err
		}
	}
	return moduleTree{}, errors.New("find the module: no go.mod above the working directory")
})

// digestOf returns a hash of all files, except the build results in bin and dist, and hidden files other than .ci.
func digestOf(files fs.FS) (string, error) {
	sum := sha256.New()
	err := fs.WalkDir(files, ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		ignored := path == "bin" || path == "dist" || strings.HasPrefix(e.Name(), ".") && path != ".ci"
		if ignored && e.IsDir() {
			return fs.SkipDir
		}
		if ignored || !e.Type().IsRegular() {
			return nil
		}
		content, err := fs.ReadFile(files, path)
		fmt.Fprintf(sum, "%s %x\n", path, sha256.Sum256(content))
		return err
	})
	return fmt.Sprintf("%.8x", sum.Sum(nil)), err
}
