package hostpaths

import (
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

func TestOnlyFilesOnALocalDiskCountAsLocalStorage(t *testing.T) {
	t.Chdir(t.TempDir())
	socket, err := net.Listen("unix", "socket")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	if err := os.WriteFile("file", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	for path, want := range map[string]topology.Storage{
		".": topology.StorageLocal, "file": topology.StorageLocal,
		"socket": topology.StorageNone, "/dev": topology.StorageNone, "/dev/null": topology.StorageNone, "/proc/self": topology.StorageNone,
	} {
		if got := storageOf(path); got != want {
			t.Errorf("%s has the storage %q, want %q", path, got, want)
		}
	}
	for magic, want := range map[uint32]topology.Storage{
		unix.NFS_SUPER_MAGIC: topology.StorageNetwork, unix.SMB2_SUPER_MAGIC: topology.StorageNetwork, unix.FUSE_SUPER_MAGIC: topology.StorageLocal,
	} {
		if got := storageOfFileSystem(magic); got != want {
			t.Errorf("a file system of type %#x has the storage %q, want %q", magic, got, want)
		}
	}
}
