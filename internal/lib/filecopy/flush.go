package filecopy

import (
	"cmp"
	"os"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// fewFiles is the most files that are flushed one by one. One syncfs is faster for more, but it also waits for the writes
// of all other programs.
const fewFiles = 16

// flusher collects written files and directories, and writes them to disk together.
type flusher struct {
	syncFile, syncFileSystem func(*os.File) error

	fileSystem *os.File // the destination, if its file system can be flushed as a whole
	device     uint64
	files      []*os.File
	many       bool // more than fewFiles have been added since the last flush, and files is empty
}

func newFlusher() *flusher {
	return &flusher{syncFile: (*os.File).Sync, syncFileSystem: durable.SyncFileSystem}
}

// openDestination must precede the first write, so that a flush of the file system reports the errors of all writes.
func (fl *flusher) openDestination(dir *directory) error {
	f, err := dir.Open(".")
	if err != nil {
		return err
	}
	if !durable.CanSyncFileSystem(f) {
		return f.Close()
	}
	fl.fileSystem, fl.device = f, dir.device
	return nil
}

// add takes over f, which is on the given device. It is on disk after the next flush.
func (fl *flusher) add(f *os.File, device uint64) error {
	if fl.fileSystem == nil || device != fl.device {
		return cmp.Or(fl.syncFile(f), f.Close())
	}
	fl.files = append(fl.files, f)
	if fl.many = fl.many || len(fl.files) > fewFiles; fl.many {
		return fl.closeFiles()
	}
	return nil
}

func (fl *flusher) flush() (err error) {
	if fl.many {
		fl.many = false
		return fl.syncFileSystem(fl.fileSystem)
	}
	for _, f := range fl.files {
		err = cmp.Or(err, fl.syncFile(f))
	}
	return cmp.Or(err, fl.closeFiles())
}

func (fl *flusher) closeFiles() (err error) {
	for _, f := range fl.files {
		err = cmp.Or(err, f.Close())
	}
	fl.files = fl.files[:0]
	return err
}

func (fl *flusher) close() {
	_ = fl.closeFiles() // files are left only after another error
	if fl.fileSystem != nil {
		fl.fileSystem.Close()
	}
}
