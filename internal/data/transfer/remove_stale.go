//go:build linux

package transfer

import (
	"context"
	"errors"
	"io"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// ownerRWX is the mode (rwx for the owner) that this process needs on a directory to work in it.
const ownerRWX = 0o700

// removeStaleEntries removes the entries that the other host no longer has, or has with another type. It fails with errDamaged if a
// file that was fetched earlier is missing.
func (p *receivePass) removeStaleEntries(ctx context.Context) error {
	upToDateFiles := 0
	for dirs := [][]byte{[]byte(".")}; len(dirs) > 0; {
		for _, dir := range dirs {
			n, err := p.queueStaleEntriesInDir(string(dir))
			if err != nil {
				return p.dest.wrapDiskError("look for files that are removed", err)
			}
			upToDateFiles += n
		}
		var err error
		if dirs, err = p.index.popDirs(pathsPerTxn); err != nil {
			return p.dest.wrapDiskError("look for files that are removed", err)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}

	if upToDateFiles != p.currentFiles {
		return errDamaged
	}
	return p.index.eachBatch(bStale, false, func(list []indexItem) error {
		for _, e := range list {
			if err := p.index.invalidateSubtree(e.path, p.number); err != nil {
				return p.dest.wrapDiskError("remove", err)
			}
			if err := p.dest.root.RemoveAll(string(e.path)); err != nil && !isMissing(err) {
				return p.dest.wrapDiskError("remove", err)
			}
		}
		return context.Cause(ctx)
	})
}

// queueStaleEntriesInDir queues the stale entries of one directory for removal. It returns how many of its files are up to date.
func (p *receivePass) queueStaleEntriesInDir(name string) (upToDateFiles int, err error) {
	dir, err := p.dest.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(4 * pathsPerTxn)
		if len(names) > 0 {
			n, err := p.queueStaleEntries(int(dir.Fd()), name, names)
			if upToDateFiles += n; err != nil {
				return upToDateFiles, err
			}
		}
		if errors.Is(err, io.EOF) {
			return upToDateFiles, nil
		}
		if err != nil {
			return upToDateFiles, err
		}
	}
}

// queueStaleEntries compares local entries with the source's listing. It queues subdirectories for a visit and stale entries for
// removal, and returns how many files are up to date.
func (p *receivePass) queueStaleEntries(fd int, dir string, names []string) (upToDateFiles int, err error) {
	var dirs, stale [][]byte
	here := sourceTree{}
	err = p.index.view(func(t indexTxn) error {
		for _, name := range names {
			var st unix.Stat_t
			if err := unix.Fstatat(fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
				return err
			}
			a, full := here.toAttr(&st), []byte(path.Join(dir, name))
			r, err := t.get(full)
			switch {
			case err != nil:
				return err
			case r.Pass != p.number || r.Attr.Kind != a.Kind:
				stale = append(stale, full)
			case a.Kind == kindDir:
				dirs = append(dirs, full)
				if err := p.dest.makeAccessible(full, a); err != nil {
					return err
				}
			case r.isCurrent() && r.Primary == nil && a.Size == r.Attr.Size:
				upToDateFiles++
			case r.Primary == nil:
				p.neededBytes -= a.Used
			}
		}
		return nil
	})

	if err != nil || len(dirs)+len(stale) == 0 {
		return upToDateFiles, err
	}
	return upToDateFiles, p.index.update(func(t indexTxn) error {
		var errs []error
		for _, d := range dirs {
			errs = append(errs, t.pushDir(d))
		}
		for _, d := range stale {
			errs = append(errs, t.Bucket(bStale).Put(d, nil))
		}
		return errors.Join(errs...)
	})
}
