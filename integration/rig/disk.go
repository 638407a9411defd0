package rig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// Disk is an ext4 file system on a loop device, mounted at the data directory of a host.
type Disk struct {
	host  *Host
	image string
}

// MountDisk gives a host a disk before its first agent starts. It skips the test without loop devices.
func (h *Host) MountDisk(size int64) *Disk {
	t := h.rig.t
	t.Helper()
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		t.Skip("needs loop devices")
	}
	d := &Disk{host: h}
	parent := "/dev/shm" // a flush then waits for no other test
	if size > 1<<30 {
		parent = os.TempDir()
	}
	dir, err := os.MkdirTemp(parent, "disk-")
	d.must(errors.Join(err, os.Mkdir(h.DataDir(), 0o711)))
	t.Cleanup(func() {
		h.killAll()
		unix.Unmount(h.DataDir(), unix.MNT_DETACH)
		os.RemoveAll(dir)
	})
	d.image = filepath.Join(dir, "image")
	d.run("mkfs.ext4", "-q", "-m", "0", "-J", "size=4", d.image, fmt.Sprint(size>>10, "k"))
	d.mount()
	return d
}

func (d *Disk) must(err error) {
	if err != nil {
		d.host.rig.t.Fatalf("disk of %s: %v", d.host.Name, err)
	}
}

func (d *Disk) run(argv ...string) { d.must(tiertest.Run("/", argv...)) }
func (d *Disk) mount()             { d.run("mount", "-o", "loop,noinit_itable", d.image, d.host.DataDir()) }

// mountPoint returns the data directory, and ends the test if the disk is not mounted there. A fault would otherwise hit the
// machine's own file system.
func (d *Disk) mountPoint() string {
	const loopMajor = 7
	var dir, parent unix.Stat_t
	path := d.host.DataDir()
	d.must(errors.Join(unix.Stat(path, &dir), unix.Stat(filepath.Dir(path), &parent)))
	if dir.Dev == parent.Dev || unix.Major(dir.Dev) != loopMajor {
		d.must(fmt.Errorf("no loop device is mounted at %s", path))
	}
	return path
}

// CutPower is Host.Crash, and also loses what the host has not flushed.
func (d *Disk) CutPower() {
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
	d.host.Crash()
	top, err := os.Open(d.mountPoint())
	d.must(err)
	d.must(errors.Join(unix.IoctlSetPointerInt(int(top.Fd()), shutdown, noLogFlush), top.Close(), unix.Unmount(top.Name(), unix.MNT_DETACH)))
	// The mount namespaces of other hosts' copies may keep the old device in use.
	d.run("cp", "--sparse=always", d.image, d.image+".next")
	d.must(os.Rename(d.image+".next", d.image))
	d.mount()
}

// Written writes dirty pages back, and returns the bytes that the block device has taken so far.
func (d *Disk) Written() int64 {
	d.run("sync", "--file-system", d.host.DataDir())
	var st unix.Stat_t
	d.must(unix.Stat(d.host.DataDir(), &st))
	raw, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)))
	d.must(err)
	sectors, err := strconv.ParseInt(strings.Fields(string(raw))[6], 10, 64)
	d.must(err)
	return sectors * 512
}

// Hang makes every write wait until the end of the test.
func (d *Disk) Hang() {
	d.run("fsfreeze", "--freeze", d.mountPoint())
	d.host.rig.t.Cleanup(func() { d.run("fsfreeze", "--unfreeze", d.host.DataDir()) })
}

// LeaveRoom fills the disk up to so many free bytes. A negative number frees that room again.
func (d *Disk) LeaveRoom(free int64) {
	path := filepath.Join(d.mountPoint(), "lost+found", "ballast")
	if d.must(os.RemoveAll(path)); free < 0 {
		d.run("sync", "--file-system", d.host.DataDir()) // or a loss of power would bring it back
		return
	}
	f, err := os.Create(path)
	d.must(err)
	defer f.Close()
	var st unix.Statfs_t
	d.must(errors.Join(unix.Syncfs(int(f.Fd())), unix.Statfs(path, &st)))
	if err := unix.Fallocate(int(f.Fd()), 0, 0, int64(st.Bavail)*st.Bsize-free); !errors.Is(err, unix.ENOSPC) {
		d.must(err)
	}
	d.must(f.Sync())
}

// LeaveInodes is like LeaveRoom, for inodes.
func (d *Disk) LeaveInodes(free int) {
	dir := filepath.Join(d.mountPoint(), "lost+found", "empty-files")
	if d.must(os.RemoveAll(dir)); free < 0 {
		d.run("sync", "--file-system", d.host.DataDir())
		return
	}

	var st unix.Statfs_t
	d.must(unix.Statfs(d.host.DataDir(), &st))
	err := os.Mkdir(dir, 0o700)
	for i := 1; err == nil && i < int(st.Ffree)-free; i++ {
		err = unix.Mknod(filepath.Join(dir, strconv.Itoa(i)), unix.S_IFREG, 0)
	}
	if !errors.Is(err, unix.ENOSPC) {
		d.must(err)
	}
}
