//go:build linux

package container

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// A backup has no state directory, whose owner would name the former user.
func TestRestoredFilesKeepTheirOwners(t *testing.T) {
	tiertest.NeedRoot(t, "to change owners")
	type owner struct{ uid, gid int }
	root, user, mixed := owner{0, 0}, owner{1000, 1000}, owner{0, 1000}
	files := []struct {
		path      string
		had, want owner
	}{
		{"own", user, user}, {"own/a", root, root}, {"own/b", mixed, mixed},
		{"shared", user, user}, {"shared/a", root, root},
		{"other", owner{7, 7}, user}, {"other/a", owner{7, 7}, user}, {"other/b", root, root},
		{"plain", root, user}, {"plain/a", root, user}, // the backup of a copy without an image
	}
	p := Plan{Own: t.TempDir(), User: image.User{UID: 1000, GID: 1000}, Binds: []Bind{
		{Source: "state", Kind: bindState}, {Source: "own", Kind: bindVolume}, {Source: "other", Kind: bindVolume}, {Source: "plain", Kind: bindVolume},
	}}
	p.AppBinds = []workload.Bind{{Source: p.Own, Below: "shared", Fill: true}}
	own, err := os.OpenRoot(p.Own)
	must(t, err)
	defer own.Close()
	for _, f := range files {
		must(t, own.Mkdir(f.path, 0o755), own.Chown(f.path, f.had.uid, f.had.gid))
	}
	must(t, p.chownVolumes(own))
	for _, f := range files {
		var st syscall.Stat_t
		must(t, syscall.Stat(filepath.Join(p.Own, f.path), &st))
		if got := (owner{int(st.Uid), int(st.Gid)}); got != f.want {
			t.Errorf("%s belongs to %v, want %v", f.path, got, f.want)
		}
	}
}
