package artifact

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// sharedPackage is an unpacked package in a store whose parents everybody may enter.
type sharedPackage struct {
	t     *testing.T
	store *Store
	dir   string
}

func newSharedPackage(t *testing.T, fileSystem string) sharedPackage {
	tiertest.NeedRoot(t, "mounts a file system, and reads as other users")
	parent := t.TempDir()
	if err := errors.Join(os.Chmod(filepath.Dir(parent), 0o711), syscall.Mount("none", parent, fileSystem, 0, "mode=711")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(parent, syscall.MNT_DETACH) })

	// The package is unpacked elsewhere and copied, because ramfs reports no free space.
	first := newStore(t)
	dir, err := first.Unpack(t.Context(), put(t, first, []byte("KEY=1")), "env")
	if err = errors.Join(err, tiertest.Run("/", "cp", "-r", first.cfg.Dir, filepath.Join(parent, "store"))); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, filepath.Join(parent, "store"))
	return sharedPackage{t, s, s.disk.path(dirTrees, filepath.Base(dir))}
}

func (p sharedPackage) grant(id int) Grant { return Grant{p.dir, Reader{id, id}} }

// expectReaders checks which of the users 1001 to 1003 can read the package, after an operation with the result err.
func (p sharedPackage) expectReaders(err error, want ...uint32) {
	p.t.Helper()
	var got []uint32
	for id := uint32(1001); id <= 1003; id++ {
		cat := exec.Command("cat", filepath.Join(p.dir, "env"))
		cat.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: id, Gid: id}}
		if cat.Run() == nil {
			got = append(got, id)
		}
	}
	if err != nil || !slices.Equal(got, want) {
		p.t.Errorf("readers %v, error %v; want %v", got, err, want)
	}
}

func TestOnlyHoldersOfAGrantReadAPackage(t *testing.T) {
	p := newSharedPackage(t, "tmpfs")
	p.expectReaders(nil)
	p.expectReaders(p.store.SetGrants("web/0", p.grant(1001)), 1001)
	p.expectReaders(p.store.SetGrants("web/1", p.grant(1001)), 1001)
	p.expectReaders(p.store.SetGrants("api/0", p.grant(1002)), 1001, 1002)
	p.expectReaders(p.store.SetGrants("web/0"), 1001, 1002)
	p.expectReaders(p.store.SetGrants("web/1"), 1002)
	p.expectReaders(p.store.SetGrants("api/0", Grant{p.dir, Reader{AnyUser, 1003}}), 1003)
	p.expectReaders(p.store.SetGrants("api/0"))
}

func TestResetClosesAPackageThatAnEarlierReleaseLeftOpen(t *testing.T) {
	p := newSharedPackage(t, "tmpfs")
	p.expectReaders(os.Chmod(p.dir, 0o555), 1001, 1002, 1003)
	beforeRename := Grant{filepath.Join("/old/trees", filepath.Base(p.dir), "bin"), Reader{1002, 1002}}
	p.expectReaders(p.store.ResetGrants(map[string][]Grant{"web/0": {p.grant(1001)}, "api/0": {beforeRename}}), 1001, 1002)
	p.expectReaders(p.store.ResetGrants(nil))
}

func TestWithoutACLsAPackageIsOpenToOneGroup(t *testing.T) {
	p := newSharedPackage(t, "ramfs")
	p.expectReaders(p.store.SetGrants("web/0", p.grant(1001)), 1001)
	if err := p.store.SetGrants("api/0", p.grant(1002)); err == nil || !strings.Contains(err.Error(), "no ACLs") {
		t.Errorf("a second user: %v", err)
	}
	p.expectReaders(p.store.SetGrants("web/1", p.grant(1001)), 1001)
	p.expectReaders(errors.Join(p.store.SetGrants("web/0"), p.store.SetGrants("web/1")))
}
