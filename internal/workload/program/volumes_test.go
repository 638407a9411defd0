package program

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Any user may pass through to a volume, whatever the umask of the agent is.
func TestMountPointDirsAreWorldTraversableWhateverTheUmask(t *testing.T) {
	top := t.TempDir()
	defer syscall.Umask(syscall.Umask(0o077))
	path := filepath.Join(top, "a/b/c")
	for range 2 {
		if err := CreateMountPointDir(path); err != nil {
			t.Fatal(err)
		}
	}
	for dir := path; dir != top; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o755 {
			t.Errorf("%s: %v, %v", dir, info.Mode(), err)
		}
	}
}

func TestVolumeMountPathsAreValidated(t *testing.T) {
	top := t.TempDir()
	data := filepath.Join(top, "data")
	for path, ok := range map[string]bool{
		top + "/v": true, data: false, data + "/apps": false, top: false, "/": false, "/var/lib": false, "/usr": false,
		"/proc/x": false, "/dev/shm": false, "x": false, "": false, top + "/": false, top + "/../v": false, top + "/a b": false, top + "/a:b": false,
	} {
		err := CheckVolumes(workload.Spec{Volumes: []workload.Volume{{Name: "v", Path: path}}}, data, true)
		if (err == nil) != ok {
			t.Errorf("%q: %v", path, err)
		}
	}
	spec := workload.Spec{Volumes: []workload.Volume{{Name: "v", Path: top + "/v"}, {Name: "w", Path: top + "/v/w"}}}
	if CheckVolumes(spec, data, true) == nil {
		t.Error("a volume in another one was allowed")
	}
	if CheckVolumes(workload.Spec{Volumes: spec.Volumes[:1]}, data, false) == nil {
		t.Error("an agent that is not root was allowed to mount")
	}
}
