package output

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Rotate rotates the log files that copies write to directly, if they are too large. The collector rotates the others.
// An error about one stream does not stop the rotation of the others.
func (s *Store) Rotate() error { return s.rotate(false) }

// rotate implements Rotate. It normally skips streams that have a pipe, because the collector rotates those. If includePiped
// is true it checks them too: after a downgrade, a copy may have been started that writes straight to the file and ignores
// the pipe.
func (s *Store) rotate(includePiped bool) error {
	s.mu.Lock()
	all := make([]*stream, 0, len(s.streams))
	for _, st := range s.streams {
		all = append(all, st)
	}
	s.mu.Unlock()

	var errs []error
	for _, st := range all {
		limit := s.cfg.MaxBytes
		if st.pipe.Load() != nil {
			if !includePiped {
				continue
			}
			limit += 2 * chunkBytes // add a margin, so as never to rotate a file that the collector is managing
		}
		if err := st.rotate(limit, s.cfg.Keep); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("rotate %s of %s: %w", st.name, st.dir, err))
		}
	}
	return errors.Join(errs...)
}

// rotate rotates the current log file by copy-and-truncate, if it is larger than maxBytes. Only its last 2*maxBytes bytes
// are saved, so that even a huge sparse file is rotated quickly. Output written in the microseconds between copying and
// truncating is lost. If the disk is full, the file is truncated without being saved.
func (s *stream) rotate(maxBytes int64, maxFiles int) error {
	info, err := os.Lstat(s.path(liveFileName(s.name)))
	if err != nil || info.Size() <= maxBytes {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.listed.Store(nil)
	dir, err := s.openDir()
	if err != nil {
		return err
	}
	defer dir.Close()
	src, err := openat(dir, liveFileName(s.name), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer src.Close()

	ps, err := s.listRotatedFiles()
	if err != nil {
		return err
	}
	copyErr := s.copyToRotatedFile(dir, src, endOfRotatedFiles(ps), maxBytes)
	if err := src.Truncate(0); err != nil {
		return errors.Join(copyErr, err)
	}
	if copyErr != nil {
		return fmt.Errorf("output is lost: %w", copyErr)
	}
	return s.dropOldest(maxFiles)
}

func (s *stream) copyToRotatedFile(dir, src *os.File, base, limit int64) error {
	info, err := src.Stat()
	if err != nil {
		return err
	}
	from := max(0, info.Size()-2*limit)

	tmp := filepath.Join(s.dir, "."+s.name+".tmp")
	if err := s.root.RemoveAll(tmp); err != nil {
		return err
	}
	dst, err := openat(dir, filepath.Base(tmp), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer dst.Close()

	// Read to the current end, with a bound, because the copy may still be writing.
	rest := io.NewSectionReader(src, from, 3*limit)
	if _, err := io.Copy(dst, rest); err != nil {
		return errors.Join(err, s.root.Remove(tmp))
	}
	if err := s.root.Rename(tmp, filepath.Join(s.dir, rotatedFileName(s.name, base+from))); err != nil {
		return err
	}
	// The rename can take long. Copy the output that came meanwhile, just before the
	// truncation.
	_, err = io.Copy(dst, rest)
	return err
}

// rotateByRename rotates a log file that no copy has open, by renaming it and creating an empty one.
func (f streamFiles) rotateByRename(maxFiles int) error {
	ps, err := f.listRotatedFiles()
	if err != nil {
		return err
	}
	if err := f.root.Rename(filepath.Join(f.dir, liveFileName(f.name)), filepath.Join(f.dir, rotatedFileName(f.name, endOfRotatedFiles(ps)))); err != nil {
		return err
	}
	next, err := f.open(liveFileName(f.name), os.O_WRONLY|os.O_CREATE)
	if err == nil {
		err = next.Close()
	}
	return errors.Join(err, f.dropOldest(maxFiles))
}

// dropOldest deletes the oldest rotated log files, so that at most maxFiles remain. The current log file counts as one.
func (f streamFiles) dropOldest(maxFiles int) error {
	ps, err := f.listRotatedFiles()
	if err != nil {
		return err
	}
	var errs []error
	for len(ps) > maxFiles-1 {
		errs = append(errs, f.root.Remove(filepath.Join(f.dir, ps[0].file)))
		ps = ps[1:]
	}
	return errors.Join(errs...)
}
