package hostpaths

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

// The types of statfs(2) that package unix lacks.
const (
	gfs2Magic   = 0x01161970
	gpfsMagic   = 0x47504653
	lustreMagic = 0x0bd00bd0
)

// storageOf returns where the writes to a path end up. The path has no symbolic links.
func storageOf(path string) state.Storage {
	info, err := os.Stat(path)
	if state.IsDevice(path+"/") || err == nil && !info.IsDir() && !info.Mode().IsRegular() {
		return state.StorageNone
	}
	var fs unix.Statfs_t
	if unix.Statfs(path, &fs) != nil {
		return state.StorageLocal
	}
	return storageOfFileSystem(uint32(fs.Type))
}

// storageOfFileSystem classifies a type of statfs(2). FUSE counts as local, because its type does not say who serves it.
func storageOfFileSystem(magic uint32) state.Storage {
	switch magic {
	case unix.NFS_SUPER_MAGIC, unix.SMB_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC,
		unix.AFS_SUPER_MAGIC, unix.AFS_FS_MAGIC, unix.OCFS2_SUPER_MAGIC, gfs2Magic, gpfsMagic, lustreMagic:
		return state.StorageNetwork
	case unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.CGROUP_SUPER_MAGIC, unix.CGROUP2_SUPER_MAGIC, unix.DEBUGFS_MAGIC,
		unix.TRACEFS_MAGIC, unix.BPF_FS_MAGIC:
		return state.StorageNone
	}
	return state.StorageLocal
}
