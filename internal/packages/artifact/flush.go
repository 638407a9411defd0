package artifact

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// FlushUnpackedFiles flushes the unpacked trees that are not flushed yet, so that they need
// not be unpacked again after a reboot. Call it at a quiet time, when the kernel
// has written most of the data.
func (s *Store) FlushUnpackedFiles(ctx context.Context) error {
	s.mu.Lock()
	var names []string
	for _, e := range s.entries {
		for name := range e.trees {
			names = append(names, name)
		}
	}
	s.mu.Unlock()

	var errs []error
	for _, name := range names {
		if err := s.flushUnpackedDirOnce(ctx, name); err != nil && !errors.Is(err, fs.ErrNotExist) { // ignore a directory that has been removed meanwhile
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (s *Store) flushUnpackedDirOnce(ctx context.Context, name string) error {
	var m treeMeta
	path := s.disk.path(dirTrees, name+metaSuffix)
	if err := readJSON(path, &m); err != nil || m.Settled {
		return err
	}
	if err := flushTree(ctx, s.disk.path(dirTrees, name)); err != nil {
		return err
	}

	m.Settled = true
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := os.Lstat(path); err != nil {
		return err
	}
	return errors.Join(s.disk.writeJSON(path, m), s.disk.syncDir(s.disk.path(dirTrees)))
}

func flushTree(ctx context.Context, dir string) error {
	if strings.HasSuffix(dir, suffixImage) || strings.HasSuffix(dir, suffixLayer) {
		return errors.Join(ctx.Err(), syncAll(dir))
	}
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil {
			err = ctx.Err()
		}
		if err != nil || d.Type()&fs.ModeSymlink != 0 {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close())
	})
}
