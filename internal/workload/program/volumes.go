package program

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/pathtree"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// systemDirs are directories that no volume may be mounted at or above, because programs and drivers need the host's
// files there.
var systemDirs = []string{"/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr", "/tmp", "/var/lib", "/var/tmp"}

// kernelDirs are the kernel's virtual file systems. No volume may be mounted anywhere inside them.
var kernelDirs = []string{"/dev", "/proc", "/sys"}

// CheckVolumes refuses volumes and binds that cannot be mounted for a copy on this host, and
// makes the directories on the host that volumes are mounted on.
func CheckVolumes(spec workload.Spec, dataDir string, isRoot bool) error {
	for i, v := range spec.Volumes {
		if err := checkVolume(v, dataDir, isRoot); err != nil {
			return fmt.Errorf("volume %s at %s: %w", v.Name, v.Path, err)
		}
		for _, w := range spec.Volumes[:i] {
			if pathtree.Within(v.Path, w.Path) || pathtree.Within(w.Path, v.Path) {
				return fmt.Errorf("volume %s at %s: volume %s is at %s; choose paths that do not lie in each other", v.Name, v.Path, w.Name, w.Path)
			}
		}
	}

	for _, b := range spec.Binds {
		if err := checkBind(b, dataDir, isRoot); err != nil {
			return fmt.Errorf("mount %s: %w", b.Path, err)
		}
	}

	for _, v := range spec.Volumes {
		if spec.ToHostPath(v.Path) != v.Path { // the mount point lies inside a bind mount, not at this path of the host
			continue
		}
		if err := CreateMountPointDir(v.Path); err != nil {
			return fmt.Errorf("volume %s at %s: make the directory to mount it on: %w", v.Name, v.Path, err)
		}
	}
	return nil
}

// CreateMountPointDir makes a directory and its parents with mode 0755, whatever the umask. The agent's umask would otherwise
// keep a copy from reaching its own volume.
func CreateMountPointDir(path string) error {
	err := os.Mkdir(path, 0o755)
	if errors.Is(err, fs.ErrNotExist) {
		if err := CreateMountPointDir(filepath.Dir(path)); err != nil {
			return err
		}
		err = os.Mkdir(path, 0o755)
	}
	if errors.Is(err, fs.ErrExist) {
		return nil // if it is not a directory, the mount fails
	}
	if err != nil {
		return err
	}
	return os.Chmod(path, 0o755)
}

func checkVolume(v workload.Volume, dataDir string, isRoot bool) error {
	switch {
	case !isRoot:
		return errors.New("only an agent that runs as root can show a volume at a path; leave path out, and have the program use STATE_DIR")
	case v.Name == "" || v.Name == "." || v.Name == ".." || strings.ContainsAny(v.Name, "/\x00"):
		return errors.New("its name cannot be that of a directory")
	case strings.ContainsAny(v.Path, UnitSyntax):
		return errors.New("the path must not have spaces, quotes, colons, percent signs or backslashes")
	}
	return checkPath(v.Path, dataDir)
}

// UnitSyntax lists the characters that have a special meaning in the paths of a systemd unit.
const UnitSyntax = "\x00\n\t :%\\\"'"

func checkBind(b workload.Bind, dataDir string, isRoot bool) error {
	if !isRoot {
		return errors.New("only an agent that runs as root can show files at a path; give a file a relative path, and have the program use ${files.dir}")
	}
	if _, err := os.Stat(b.Source); err != nil {
		return err
	}
	return checkPath(b.Path, dataDir)
}

// checkPath refuses a mount path that is not allowed for a copy without an image.
func checkPath(path, dataDir string) error {
	switch {
	case !filepath.IsAbs(path) || filepath.Clean(path) != path:
		return errors.New("the path must be absolute, without . or .. and without a slash at its end")
	case pathtree.Within(dataDir, path) || pathtree.Within(path, dataDir):
		return fmt.Errorf("the agent has its own files in %s; choose another path", dataDir)
	}
	for _, dir := range systemDirs {
		if pathtree.Within(dir, path) {
			return fmt.Errorf("it would hide %s of the host; choose a directory below", dir)
		}
	}
	for _, dir := range kernelDirs {
		if pathtree.Within(path, dir) {
			return fmt.Errorf("%s belongs to the kernel; choose another path", dir)
		}
	}
	return nil
}
