package compose

import (
	"errors"
	"io/fs"
	"path"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// LocalPathInfo describes a local file or directory.
type LocalPathInfo struct {
	Dir   bool
	Files int  // the number of files, without markers such as .gitkeep; a lower bound if Large or Data is set
	Large bool // the entry exceeds the limits for files that are uploaded with an app
	Data  bool // it is or contains a database file, or a directory that the user cannot read

	Mode  fs.FileMode // its permissions
	Owner string      // UID:GID; empty if that is root, or not known
	Mixed bool        // the directory contains entries with another owner, or world-writable ones
}

// OwnerFS is a file system that knows the owners of its files.
type OwnerFS interface {
	fs.FS
	Owner(fs.FileInfo) string // returns UID:GID, or "" if the owner is root or not known
}

// The limits on local files that are packed and sent with an app.
const (
	maxSentFiles = 50_000
	maxSentBytes = 256 << 20
)

var (
	dataFile   = lazyregexp.New(`^(PG_VERSION|ibdata1|aria_log_control|WiredTiger|acme\.json|.+\.(db|sqlite3?|rdb|aof|mdb|kdbx))$`)
	markerFile = lazyregexp.New(`^\.(gitkeep|keep|gitignore|DS_Store)$`)
)

// InspectLocalPath describes a file or directory of a file system, for Options.Examine.
func InspectLocalPath(files fs.FS, name string) (e LocalPathInfo, err error) {
	info, err := fs.Stat(files, name)
	if err != nil {
		return LocalPathInfo{}, err
	}

	owner := func(fs.FileInfo) string { return "" }
	if f, ok := files.(OwnerFS); ok {
		owner = f.Owner
	}
	switch e.Mode, e.Owner = info.Mode().Perm(), owner(info); {
	case info.Mode().IsRegular():
		e.Files, e.Large, e.Data = 1, info.Size() > maxSentBytes, dataFile().MatchString(path.Base(name))
		return e, nil
	case !info.IsDir():
		return LocalPathInfo{}, errors.New("it is neither a regular file nor a directory")
	}

	var size int64
	e.Dir = true
	err = fs.WalkDir(files, name, func(entryPath string, d fs.DirEntry, err error) error {
		if err != nil {
			e.Files, e.Data = e.Files+1, true
			return nil
		}
		info, err := d.Info()
		if err == nil && entryPath != name && d.Type() != fs.ModeSymlink {
			e.Mixed = e.Mixed || owner(info) != e.Owner || info.Mode()&0o002 != 0
		}

		if d.IsDir() || markerFile().MatchString(d.Name()) {
			return nil
		}
		if err == nil {
			size += info.Size()
		}
		e.Files, e.Data = e.Files+1, e.Data || dataFile().MatchString(d.Name()) && d.Name() != "Thumbs.db"
		if e.Large = e.Files > maxSentFiles || size > maxSentBytes; e.Large {
			return fs.SkipAll
		}
		return nil
	})
	return e, err
}
