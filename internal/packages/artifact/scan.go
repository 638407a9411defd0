package artifact

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// scanner fills the index of a store from its directory, and repairs or removes the
// files that a crash has damaged.
type scanner struct {
	disk    *disk
	limit   int64 // maximum size of a package, in bytes (Limits.Package)
	log     *slog.Logger
	entries index
}

// scanPackages adds the stored packages to the index. It rebuilds a damaged metadata file, and removes one without a
// package, which an interrupted Put or removal has left.
func (s *scanner) scanPackages() error {
	files, err := os.ReadDir(s.disk.path(dirPackages))
	if err != nil {
		return err
	}
	for _, f := range files {
		hexed, isMeta := strings.CutSuffix(f.Name(), metaSuffix)
		d, err := ParseDigest(digestPrefix + hexed)
		if err != nil || isMeta {
			continue
		}
		m, err := s.packageMeta(d)
		if errors.As(err, new(*durable.LaterFormatError)) {
			return err
		}
		if err == nil {
			s.entries[d] = &entry{meta: m, hasPackage: true, trees: map[string]int64{}}
		}
	}

	for _, f := range files {
		hexed, _ := strings.CutSuffix(f.Name(), metaSuffix)
		if s.entries[Digest(digestPrefix+hexed)] == nil {
			s.log.Info("remove an incomplete package", "file", f.Name())
			if err := os.Remove(s.disk.path(dirPackages, f.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// packageMeta reads the metadata of a package. If that is damaged, it rebuilds it from the package, which may exist on
// no other host.
func (s *scanner) packageMeta(d Digest) (m meta, err error) {
	info, err := os.Stat(s.disk.path(dirPackages, d.hex()))
	if err != nil {
		return m, err
	}
	path := s.disk.path(dirPackages, d.hex()+metaSuffix)
	err = readJSON(path, &m)
	if err == nil && m.Size == info.Size() && m.check(s.limit) == nil || errors.As(err, new(*durable.LaterFormatError)) {
		return m, err
	}

	f, err := os.Open(s.disk.path(dirPackages, d.hex()))
	if err != nil {
		return m, err
	}
	defer f.Close()
	sum := newChunker()
	if _, err := io.Copy(sum, f); err != nil {
		return m, err
	}
	got, chunks := sum.finish()
	if got != d {
		return m, ErrCorrupt
	}
	m = meta{Chunks: chunks, Name: cleanName(m.Name)}
	s.replaceMeta(path, m)
	return m, nil
}

// replaceMeta replaces a damaged metadata file. If that fails, as on a full disk, the next start tries again; the
// package or its unpacked directory stays.
func (s *scanner) replaceMeta(path string, meta any) {
	if err := s.disk.writeJSON(path, meta); err != nil {
		s.log.Warn("replace the damaged metadata of a package", "file", path, "error", err)
		return
	}
	s.log.Warn("replaced the damaged metadata of a package", "file", path)
}

// scanTrees adds the unpacked packages to the index. It removes a metadata file without its directory, a directory
// without metadata, and a directory that may not have reached the disk before a crash.
func (s *scanner) scanTrees() error {
	files, err := os.ReadDir(s.disk.path(dirTrees))
	if err != nil {
		return err
	}
	for _, f := range files {
		name, isMeta := strings.CutSuffix(f.Name(), metaSuffix)
		d, err := digestOfTree(name)
		var m treeMeta
		if err == nil {
			m, err = s.treeMeta(name)
		}
		if errors.As(err, new(*durable.LaterFormatError)) {
			return err
		}
		if err != nil || !m.valid() {
			if err := removeTree(s.disk.path(dirTrees, f.Name())); err != nil {
				return err
			}
			continue
		}
		if !isMeta {
			s.entries.entry(d).trees[name] = m.Bytes
		}
	}
	return nil
}

// treeMeta reads the metadata of an unpacked package. It rebuilds damaged metadata if a process is running from the
// directory. Such a process proves that unpacking finished, and that no reboot has lost unflushed files since.
func (s *scanner) treeMeta(name string) (m treeMeta, err error) {
	dir := s.disk.path(dirTrees, name)
	if _, err := os.Lstat(dir); err != nil {
		return m, err
	}
	err = readJSON(dir+metaSuffix, &m)
	if err == nil || errors.As(err, new(*durable.LaterFormatError)) || findProcessUsing(dir) == 0 {
		return m, err
	}

	m.Boot, _ = bootclock.Read()
	err = filepath.WalkDir(dir, func(_ string, f fs.DirEntry, err error) error {
		if err != nil || f.IsDir() {
			return err
		}
		info, err := f.Info()
		if err == nil {
			m.Files, m.Bytes = m.Files+1, m.Bytes+info.Size()
		}
		return err
	})
	if err != nil {
		return m, err
	}
	s.replaceMeta(dir+metaSuffix, m)
	return m, nil
}
