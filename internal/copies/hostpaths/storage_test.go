package hostpaths

import (
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/consensus/state"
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

	for path, want := range map[string]state.Storage{
		".": state.StorageLocal, "file": state.StorageLocal,
		"socket": state.StorageNone, "/dev": state.StorageNone, "/dev/null": state.StorageNone, "/proc/self": state.StorageNone,
	} {
		if got := storageOf(path); got != want {
			t.Errorf("%s has the storage %q, want %q", path, got, want)
		}
	}
	for magic, want := range map[uint32]state.Storage{
		unix.NFS_SUPER_MAGIC: state.StorageNetwork, unix.SMB2_SUPER_MAGIC: state.StorageNetwork, unix.FUSE_SUPER_MAGIC: state.StorageLocal,
	} {
		if got := storageOfFileSystem(magic); got != want {
			t.Errorf("a file system of type %#x has the storage %q, want %q", magic, got, want)
		}
	}
}
