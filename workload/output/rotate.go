package output

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Rotate bounds the files that copies write to themselves. The collector bounds the others. An
// error about one stream does not keep the others from being bounded.
func (s *Store) Rotate() error { return s.rotate(false) }

// rotate is Rotate. With piped it also bounds the files of streams that have a pipe: after a
// downgrade a copy may have been started without it.
func (s *Store) rotate(piped bool) error {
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
			if !piped {
				continue
			}
			limit += 2 * chunkBytes // more than the collector lets a file grow
		}
		if err := st.rotate(limit, s.cfg.Keep); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("rotate %s of %s: %w", st.name, st.dir, err))
		}
	}
	return errors.Join(errs...)
}

// rotate copies the live file to a new piece and truncates it, if it is larger
// than limit. Output written between the last read and the truncation is lost
// (microseconds). Output more than twice limit before the end is skipped, so that
// a copy that makes a file of a terabyte of holes costs no more than any other. If
// the disk is full the output is dropped rather than left to grow.
func (s *stream) rotate(limit int64, keep int) error {
	info, err := os.Lstat(s.path(live(s.name)))
	if err != nil || info.Size() <= limit {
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
	src, err := openat(dir, live(s.name), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer src.Close()
	ps, err := s.pieces()
	if err != nil {
		return err
	}
	copyErr := s.copyOut(dir, src, base(ps), limit)
	if err := src.Truncate(0); err != nil {
		return errors.Join(copyErr, err)
	}
	if copyErr != nil {
		return fmt.Errorf("output is lost: %w", copyErr)
	}
	return s.drop(keep)
}

func (s *stream) copyOut(dir, src *os.File, base, limit int64) error {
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
	if err := s.root.Rename(tmp, filepath.Join(s.dir, pieceName(s.name, base+from))); err != nil {
		return err
	}
	// The rename can take long. Copy the output that came meanwhile, just before the
	// truncation.
	_, err = io.Copy(dst, rest)
	return err
}

// retire rotates a live file that no copy has open: it becomes the newest piece.
func (f files) retire(keep int) error {
	ps, err := f.pieces()
	if err != nil {
		return err
	}
	if err := f.root.Rename(filepath.Join(f.dir, live(f.name)), filepath.Join(f.dir, pieceName(f.name, base(ps)))); err != nil {
		return err
	}
	next, err := f.open(live(f.name), os.O_WRONLY|os.O_CREATE)
	if err == nil {
		err = next.Close()
	}
	return errors.Join(err, f.drop(keep))
}

// drop removes the oldest pieces over keep files, the live one counted.
func (f files) drop(keep int) error {
	ps, err := f.pieces()
	if err != nil {
		return err
	}
	var errs []error
	for len(ps) > keep-1 {
		errs = append(errs, f.root.Remove(filepath.Join(f.dir, ps[0].file)))
		ps = ps[1:]
	}
	return errors.Join(errs...)
}
