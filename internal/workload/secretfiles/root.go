package secretfiles

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// DefaultRoot is the default directory for the secret files of copies. If several agents run on one host, only the primary
// one uses it.
const DefaultRoot = "/run/ganglion/secrets"

// CandidateSecretDirs returns the directories in which an agent may keep secret files, in order of preference. If several agents run on
// one host, only the primary one may use DefaultRoot, because their copy names could collide. /dev/shm is for an agent that
// is not root, and for containers whose /run is on a disk.
func CandidateSecretDirs(dataDir string, isPrimaryAgent bool) []string {
	sum := sha256.Sum256([]byte(filepath.Clean(dataDir)))
	tag := hex.EncodeToString(sum[:6])
	shared := "/dev/shm/ganglion-secrets-" + tag
	switch {
	case os.Geteuid() != 0:
		return []string{shared}
	case isPrimaryAgent:
		return []string{DefaultRoot, shared}
	}
	return []string{DefaultRoot + "-" + tag, shared}
}

// RemoveAll deletes the secret directories that are specific to the agent with the given data directory. It leaves
// DefaultRoot alone, so it is meant for additional agents on a host. Kill the agent's copies first.
func RemoveAll(dataDir string) (err error) {
	for _, root := range CandidateSecretDirs(dataDir, false) {
		if checkAgentDir(root) == nil {
			err = errors.Join(err, os.RemoveAll(root))
		}
	}
	return err
}

// chooseRoot returns the first of roots that is on a tmpfs or a ramfs.
func chooseRoot(roots []string) (string, error) {
	for _, root := range roots {
		if inMemory(root) {
			return root, nil
		}
	}
	return "", fmt.Errorf("find a place for secrets: none of %s is on a tmpfs; mount one there, and restart the agent", strings.Join(roots, ", "))
}

// inMemory reports whether path, which need not exist yet, is on a tmpfs or a ramfs.
func inMemory(path string) bool {
	var st unix.Statfs_t
	err := unix.Statfs(path, &st)
	if errors.Is(err, fs.ErrNotExist) && path != filepath.Dir(path) {
		return inMemory(filepath.Dir(path))
	}
	kind := uint32(st.Type) //nolint:gosec // the field's type depends on the architecture
	return err == nil && (kind == unix.TMPFS_MAGIC || kind == unix.RAMFS_MAGIC)
}

func makeRoot(root string) error {
	if err := program.CreateMountPointDir(filepath.Dir(root)); err != nil {
		return err
	}
	return makeAgentDir(root)
}

// makeAgentDir makes a directory of the agent's user, which copies may traverse but not list.
func makeAgentDir(dir string) error {
	if err := ignoreExist(os.Mkdir(dir, 0o711)); err != nil {
		return err
	}
	if err := checkAgentDir(dir); err != nil {
		return err
	}
	return os.Chmod(dir, 0o711) //nolint:gosec // the umask may have cut it
}

// checkAgentDir returns an error if dir is a symlink or belongs to another user. Anybody could have made it, if it is in
// /dev/shm.
func checkAgentDir(dir string) error {
	info, err := os.Lstat(dir)
	if err != nil {
		return err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); !ok || !info.IsDir() || int(st.Uid) != os.Geteuid() {
		return fmt.Errorf("%s is not a directory of the agent's user; remove it", dir)
	}
	return nil
}
