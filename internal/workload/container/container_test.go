//go:build linux

package container

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/workloadtest"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// mounted returns a directory with a file system that lasts for the test.
func mounted(t *testing.T, kind, options string) string {
	dir := t.TempDir()
	must(t, mount(kind, dir, kind, 0, options))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

func overlayOn(t *testing.T, lower string) string {
	dir := mounted(t, "tmpfs", "")
	must(t, os.Mkdir(dir+"/upper", 0o755), os.Mkdir(dir+"/work", 0o755))
	return mounted(t, "overlay", "lowerdir="+lower+",upperdir="+dir+"/upper,workdir="+dir+"/work")
}

// testImage returns an unpacked image on a file system that is no overlay.
func testImage(t *testing.T) string {
	tiertest.Heavy(t, "mounts file systems")
	if err := Available(); err != nil {
		t.Skip(err)
	}
	dir := filepath.Join(mounted(t, "tmpfs", ""), `odd,name:\`)
	must(t, copyTree(workloadtest.Image(t), dir, false))
	return dir
}

// prepared returns the plan of a copy that runs as root.
func prepared(t *testing.T, h *Host, image string) *Plan {
	own := filepath.Join(t.TempDir(), "web.1")
	spec := workload.Spec{ID: workload.CopyID{App: "web", N: 1}, Package: image, Command: []string{"sh"}, User: "root", Container: &workload.Container{}}
	p, err := h.NewPlan(spec, CopyDirs{Own: own, State: own + "/state"})
	must(t, err)
	must(t, h.Prepare(p))
	return p
}

func namespace(t *testing.T, p *Plan) *Namespace {
	n, err := p.Mount()
	must(t, err)
	t.Cleanup(n.Close)
	return n
}

// says runs a script as the copy's first process.
func says(t *testing.T, n *Namespace, script, want string) {
	t.Helper()
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	_, pidfd, err := n.Start(Process{Argv: []string{"sh", "-c", script}, Env: []string{"PATH=/bin"}, Files: [3]uintptr{w.Fd(), w.Fd(), w.Fd()}})
	must(t, err, w.Close())
	out, err := io.ReadAll(r)
	must(t, err, unix.Waitid(unix.P_PIDFD, pidfd, nil, unix.WEXITED, nil), unix.Close(pidfd))
	if got := strings.TrimSpace(string(out)); got != want {
		t.Errorf("%s: got %q, want %q", script, got, want)
	}
}

// TestRootFSFallsBackToMemoryOrACopyIfAnOverlayIsRefused has the kernel refuse: an overlay cannot hold the upper layer of
// another, and only two can be stacked.
func TestRootFSFallsBackToMemoryOrACopyIfAnOverlayIsRefused(t *testing.T) {
	image := testImage(t)
	stacked := filepath.Join(overlayOn(t, overlayOn(t, filepath.Dir(image))), filepath.Base(image))
	for _, c := range []struct {
		name, dataDir, image, kind, afterMount string
	}{
		{"disk", mounted(t, "tmpfs", ""), image, "overlayfs", "changed"},
		{"memory", overlayOn(t, mounted(t, "tmpfs", "")), image, "overlayfs", "from the image"},
		{"copy", mounted(t, "tmpfs", ""), stacked, "tmpfs", "changed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := prepared(t, NewHost(c.dataDir), c.image)
			n := namespace(t, p)
			says(t, n, "stat -f -c %T /; stat -c '%a %u %g' /srv/seed /bin/setuid-id; echo changed >/seed/first", c.kind+"\n750 4242 50\n4755 0 0")
			says(t, n, "cat /seed/first; mknod /zero c 1 5; head -c1 /zero 2>/dev/null", "changed")
			n.Close()
			says(t, namespace(t, p), "cat /seed/first", c.afterMount)
			if text, err := os.ReadFile(filepath.Join(p.Tree, "srv/seed/first")); string(text) != "from the image" {
				t.Errorf("the image has %q now, %v", text, err)
			}
		})
	}
}
