package copies

import (
	"os"
	"path/filepath"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// readActivity answers workload.ReadActivity. It looks at the processes only of a copy that the checks may spare.
func (r *runner) readActivity() workload.ActivityRead {
	p := r.assignment.target.Policy
	read := workload.ActivityRead{Data: p.Data || r.stateDirHasFiles()}
	if d, ok := r.m.cfg.Driver.(workload.ActivityReader); ok && r.handle != nil && (read.Data || p.Before) {
		read.Activity, read.Err = d.ReadActivity(r.handle.Instance())
	}
	return read
}

// stateDirHasFiles reports whether the copy's STATE_DIR is not empty.
func (r *runner) stateDirHasFiles() bool {
	d, ok := r.m.cfg.Driver.(workload.Dirs)
	if !ok {
		return false
	}
	// The copy can replace the directory by a link, or by a FIFO that would block the open.
	dir, err := os.OpenFile(filepath.Join(d.CopyDir(r.id), "state"), os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(1)
	return len(names) > 0
}
