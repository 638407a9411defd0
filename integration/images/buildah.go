//go:build linux

package images

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// BuildahEnv returns the variables that give buildah a store of the test's own. RUN needs no
// container runtime then. It skips the test where buildah cannot run.
func BuildahEnv(t testing.TB) []string {
	t.Helper()
	tiertest.Slow(t, "needs buildah")
	if _, err := exec.LookPath("buildah"); err != nil || os.Geteuid() != 0 {
		check(t, "find buildah", unavailable("buildah and root are needed"))
	}
	dir := t.TempDir()
	conf := fmt.Sprintf("[storage]\ndriver = \"vfs\"\ngraphroot = %q\nrunroot = %q\n", dir+"/root", dir+"/run")
	check(t, "configure buildah", os.WriteFile(dir+"/storage.conf", []byte(conf), 0o600))
	return []string{"CONTAINERS_STORAGE_CONF=" + dir + "/storage.conf", "BUILDAH_ISOLATION=chroot"}
}

// Built returns the path of an archive that buildah has made from the Containerfile in dir. Beside
// the files of dir, the context has base.tar with a small Debian, and packages.tar with the packages.
func Built(t testing.TB, dir string, packages ...string) string {
	t.Helper()
	env, name := BuildahEnv(t), filepath.Base(dir)
	inputs := []any{packages, skeleton(), basePackages, omittedPackages, omittedPaths}
	check(t, "read "+dir, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		content, _ := os.ReadFile(filepath.Join(dir, path)) // a directory has none
		inputs = append(inputs, path, string(content))
		return err
	}))
	archive, err := cached(name+"-built-"+key(inputs...)+".tar", func(w io.Writer) error {
		base, err := debianLayer(t.Context(), basePackages, nil, skeleton())
		if err != nil {
			return err
		}
		more, err := debianLayer(t.Context(), packages, basePackages, nil)
		if err != nil {
			return err
		}
		const script = `cp -r "$0"/. "$1"; cp "$2" "$1/base.tar"; cp "$3" "$1/packages.tar"; cd "$1"
			buildah build --format=docker --network=host --tag="$4" . >&2; buildah push --quiet "$4" docker-archive:image.tar; cat image.tar`
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script, dir, t.TempDir(), base, more, name)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), w, t.Output()
		return cmd.Run()
	})
	check(t, "build image "+name, err)
	return archive
}
