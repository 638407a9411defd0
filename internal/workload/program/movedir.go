package program

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// MoveDir renames a directory to a path that does not exist yet, and fsyncs the parent directories so that the move survives
// a power loss. It also fsyncs extraDirsToSync, for callers that have just deleted something in them. If src is "", nothing
// is moved and only the syncing is done.
func MoveDir(src, dst string, extraDirsToSync ...string) error {
	above := filepath.Dir(dst)
	if src != "" {
		if err := durable.MkdirAll(above, 0o711); err != nil {
			return err
		}
		if err := os.Chmod(above, 0o711); err != nil { // the umask may have removed bits
			return err
		}
		if err := os.Rename(src, dst); err != nil {
			return err
		}
		extraDirsToSync = append(extraDirsToSync, filepath.Dir(src))
	}
	for _, dir := range append(extraDirsToSync, above, filepath.Dir(above)) {
		if err := durable.SyncDir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("flush %s: %w", dir, err)
		}
	}
	return nil
}
