package artifact

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

const (
	// settleTime is how long a source must have been unchanged before its package is kept. An edit within the same timestamp
	// leaves the ctime as it is, and the coarsest timestamps of a native file system count seconds.
	settleTime = 2 * time.Second

	maxCacheBytes = 2 << 30
	maxCacheFiles = 2000
	maxCacheAge   = 7 * 24 * time.Hour // since the last use
)

// packCache keeps the latest package of each local source, so that an unchanged source is not packed again. Any fault of
// the cache only means that the source is packed. The zero value keeps nothing.
//
// Each source has two files: the package, and a record with its digest. Neither is flushed or locked: the record has a
// checksum, and the package is hashed before each use.
type packCache struct {
	dir      string
	packer   string // identifies this program and this boot; another release may pack other bytes, or refuse them
	maxBytes int64
	now      func() time.Time
}

// cacheRecord describes a kept package.
type cacheRecord struct {
	Packer      string
	Fingerprint string
	Digest      Digest
	Entries     []cachedEntry
}

// cachedEntry has what CheckProgram and CheckDir need to know about one entry.
type cachedEntry struct {
	Name          []byte    `json:"n"` // not a string, because JSON would alter a name that is not UTF-8
	Kind          entryKind `json:"k"`
	NotExecutable string    `json:"x,omitempty"`
}

func userPackCache() packCache {
	dir, err := os.UserCacheDir()
	if err != nil {
		return packCache{}
	}
	program, err := os.Stat("/proc/self/exe") // unlike its path, this is the running program also after an upgrade
	if err != nil {
		path, _ := os.Executable()
		if program, err = os.Stat(path); err != nil {
			return packCache{}
		}
	}

	var packer strings.Builder
	boot, _ := bootclock.ID() // a power cut can take back a file's content and keep its times
	writeStatus(&packer, boot, program)
	return packCache{dir: filepath.Join(dir, "ganglion", "packages"), packer: packer.String(), maxBytes: maxCacheBytes, now: time.Now}
}

// pack fills l with the package of the source at path: the kept one, or else the one that write produces. layout
// distinguishes the ways in which one source can be packed.
func (c packCache) pack(ctx context.Context, l *LocalPackage, path, layout string, write TarWriter) error {
	lim := Limits{}.withDefaults()
	// Other sources may have filled the cache, and their packages must not become part of this one.
	if c.liesIn(path) {
		if err := os.RemoveAll(c.dir); err != nil {
			return fmt.Errorf("remove the cache of packages from %s: %w; move XDG_CACHE_HOME out of that directory", path, err)
		}
		_ = syscall.Rmdir(filepath.Dir(c.dir)) // only if it is empty
		c = packCache{}
	}

	var settled time.Time
	if c.dir != "" {
		settled = c.now().Add(-settleTime)
	}
	before, err := surveySource(ctx, path, lim)
	if err != nil {
		return err
	}
	if before.fingerprint == "" || !before.lastChange.Before(settled) || !c.makePrivateDir() {
		return l.pack(ctx, write, lim)
	}

	abs, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	key := sha256.Sum256([]byte(layout + "\x00" + abs))
	file := filepath.Join(c.dir, hex.EncodeToString(key[:16]))
	if c.load(ctx, l, file, before.fingerprint) {
		return nil
	}

	if err := l.pack(ctx, write, lim); err != nil {
		return err
	}
	if after, err := surveySource(ctx, path, lim); err == nil && after.fingerprint == before.fingerprint {
		_ = c.store(l, file, before.fingerprint) // the disk may be full or read-only
	}
	return nil
}

// liesIn reports whether the cache is inside a source, as in a pipeline that keeps its caches in its checkout.
func (c packCache) liesIn(path string) bool {
	source, _ := os.Stat(path) // SameFile is false for nil
	for dir := c.dir; c.dir != "" && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if resolved, err := filepath.EvalSymlinks(dir); err == nil {
			dir = resolved
		}
		if info, err := os.Stat(dir); err == nil && os.SameFile(info, source) {
			return true
		}
	}
	return false
}

// makePrivateDir reports whether the cache's directory exists now, and only this user can enter it.
func (c packCache) makePrivateDir() bool {
	_ = os.MkdirAll(c.dir, 0o700) // Lstat decides
	info, err := os.Lstat(c.dir)
	return err == nil && info.IsDir() && info.Mode().Perm()&0o077 == 0 && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

// load fills l from the cache, and reports whether that has an intact package for the fingerprint.
func (c packCache) load(ctx context.Context, l *LocalPackage, file, fingerprint string) bool {
	var record cacheRecord
	if durable.Read(file+metaSuffix, 1, &record) != nil || record.Packer != c.packer || record.Fingerprint != fingerprint {
		return false
	}
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	kept := LocalPackage{Name: l.Name, file: f, tree: newTree(nil, Limits{}, 0)}
	if kept.computeDigest(ctx) != nil || kept.Digest != record.Digest {
		f.Close()
		return false
	}

	for _, e := range record.Entries {
		name := string(e.Name)
		kept.tree.names[name], kept.tree.notExecutable[name] = e.Kind, e.NotExecutable
	}
	*l = kept
	now := c.now()
	_, _ = os.Chtimes(file, now, now), os.Chtimes(file+metaSuffix, now, now) // the times only order the removals
	return true
}

func (c packCache) store(l *LocalPackage, file, fingerprint string) error {
	record := cacheRecord{Packer: c.packer, Fingerprint: fingerprint, Digest: l.Digest}
	for name, kind := range l.tree.names {
		record.Entries = append(record.Entries, cachedEntry{[]byte(name), kind, l.tree.notExecutable[name]})
	}
	text, err := durable.Marshal(1, record)
	if err != nil {
		return err
	}

	_, _ = os.Remove(file), os.Remove(file+metaSuffix) // a reader keeps its open file
	size := l.Size + int64(len(text))
	if size > c.maxBytes {
		return nil
	}
	if err := c.freeSpaceFor(size); err != nil {
		return err
	}
	if err := copyToNewFile(file, io.NewSectionReader(l.file, 0, l.Size)); err != nil {
		return err
	}
	return os.WriteFile(file+metaSuffix, text, 0o600)
}

// freeSpaceFor removes the files that are too old, and then the least recently used until a new package of this size fits.
func (c packCache) freeSpaceFor(size int64) error {
	entries, err := os.ReadDir(c.dir)
	var files []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })

	for i, info := range files {
		if size += info.Size(); size > c.maxBytes || i >= maxCacheFiles || c.now().Sub(info.ModTime()) > maxCacheAge {
			if failed := os.Remove(filepath.Join(c.dir, info.Name())); !errors.Is(failed, fs.ErrNotExist) {
				err = cmp.Or(err, failed)
			}
		}
	}
	return err
}

// copyToNewFile never writes to an existing file, which another command may be pushing.
func copyToNewFile(path string, r io.Reader) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
