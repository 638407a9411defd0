package artifact

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
)

// partialPackage is a partly fetched package on disk. A fetch resumes after a crash by checking the hash of each chunk,
// so nothing needs to be trusted or recorded.
type partialPackage struct {
	digest Digest
	chunks Chunks
	f      *os.File

	mu       sync.Mutex
	hasChunk []bool
	left     int

	summing sync.Mutex
	sum     hash.Hash // running hash of the whole package, over the first p.summed chunks
	summed  int
}

// partialFetchStore keeps the files of unfinished fetches, and admits one fetch per package.
type partialFetchStore struct {
	disk *disk
	log  *slog.Logger

	mu       sync.Mutex
	fetching map[Digest]chan struct{} // for each package being fetched, a channel that is closed when the fetch ends
}

// claim reserves d for one fetch. It waits until another fetch of d has ended.
func (s *partialFetchStore) claim(ctx context.Context, d Digest) error {
	for {
		s.mu.Lock()
		ended := s.fetching[d]
		if ended == nil {
			s.fetching[d] = make(chan struct{})
		}
		s.mu.Unlock()
		if ended == nil {
			return nil
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (s *partialFetchStore) release(d Digest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.fetching[d])
	delete(s.fetching, d)
}

// open opens the partly fetched file of d, and finds the chunks that it already has. It fails if the missing chunks do
// not fit on the disk.
func (s *partialFetchStore) open(ctx context.Context, d Digest, c Chunks) (_ *partialPackage, err error) {
	f, err := os.OpenFile(s.disk.path(dirParts, d.hex()), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	p := &partialPackage{digest: d, chunks: c, f: f, hasChunk: make([]bool, len(c.Sums)), left: len(c.Sums), sum: sha256.New()}
	defer func() {
		if err != nil {
			f.Close()
		}
	}()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() > c.Size {
		if err := f.Truncate(c.Size); err != nil {
			return nil, err
		}
	}
	if err := p.resume(info.Size()); err != nil {
		return nil, err
	}
	return p, s.disk.checkSpace(ctx, int64(p.left)*ChunkSize)
}

// resume marks the chunks that are already in the file and match their hashes.
func (p *partialPackage) resume(size int64) error {
	buf := make([]byte, min(ChunkSize, size))
	for i := range p.hasChunk {
		off, n := p.chunks.span(i)
		if off+n > size {
			break
		}
		if _, err := p.f.ReadAt(buf[:n], off); err != nil {
			return err
		}
		if sum := sha256.Sum256(buf[:n]); bytes.Equal(sum[:], p.chunks.Sums[i]) {
			p.hasChunk[i] = true
			p.left--
		}
	}
	return nil
}

// put verifies and stores chunk i. It may overwrite the slice data. ErrCorrupt means that the data does not match its hash.
func (p *partialPackage) put(i int, data []byte) error {
	off, n := p.chunks.span(i)
	sum := sha256.Sum256(data)
	if int64(len(data)) != n || !bytes.Equal(sum[:], p.chunks.Sums[i]) {
		return fmt.Errorf("bytes %d to %d: %w", off, off+n-1, ErrCorrupt)
	}
	if _, err := p.f.WriteAt(data, off); err != nil {
		return &diskError{err}
	}

	p.mu.Lock()
	if !p.hasChunk[i] {
		p.hasChunk[i] = true
		p.left--
	}
	p.mu.Unlock()

	if !p.summing.TryLock() { // another goroutine is hashing; a later call will hash this chunk
		return nil
	}
	defer p.summing.Unlock()
	if i == p.summed {
		p.hashNextChunk(data)
	}
	return p.hashPendingChunks(data)
}

// hashNextChunk adds the next chunk to the package's hash, and starts writing it back to the disk. Both are done early so
// that completing the package is quick. The caller holds the mutex p.summing.
func (p *partialPackage) hashNextChunk(data []byte) {
	off, n := p.chunks.span(p.summed)
	startWriteback(p.f, off, n)
	p.sum.Write(data)
	p.summed++
}

// hashPendingChunks adds the chunks that arrived out of order to the package's hash, up to the first missing one. It may overwrite
// buf. The caller holds the mutex p.summing.
func (p *partialPackage) hashPendingChunks(buf []byte) error {
	for p.has(p.summed) {
		off, n := p.chunks.span(p.summed)
		buf = slices.Grow(buf[:0], int(n))[:n]
		if _, err := p.f.ReadAt(buf, off); err != nil {
			return &diskError{err}
		}
		p.hashNextChunk(buf)
	}
	return nil
}

func (p *partialPackage) has(i int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return i < len(p.hasChunk) && p.hasChunk[i]
}

// fetchedBytes returns approximately how many bytes of the package have been fetched.
func (p *partialPackage) fetchedBytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(0, p.chunks.Size-int64(p.left)*ChunkSize)
}

func (p *partialPackage) missing() (out []int) {
	for i, have := range p.hasChunk {
		if !have {
			out = append(out, i)
		}
	}
	return out
}

// finish verifies the digest of the whole package and commits it to a store. With ErrCorrupt the file is removed,
// because its chunks were not those of the package.
func (p *partialPackage) finish(into *Store, name string) error {
	p.summing.Lock()
	defer p.summing.Unlock()
	if err := p.hashPendingChunks(nil); err != nil {
		return err
	}
	if got := digestOf(p.sum.Sum(nil)); got != p.digest {
		return errors.Join(fmt.Errorf("%w: got %s", ErrCorrupt, got.Short()), os.Remove(p.f.Name()))
	}
	return into.commit(p.f, p.digest, meta{Chunks: p.chunks, Name: cleanName(name)})
}

func (p *partialPackage) close() { p.f.Close() }

// diskError is a fault of this host, not of a source.
type diskError struct{ err error }

func (e *diskError) Error() string { return "write package: " + e.err.Error() }
func (e *diskError) Unwrap() error { return e.err }

// openDownload opens the file for a download of d from a URL, and returns how many bytes it already has.
func (s *partialFetchStore) openDownload(d Digest) (f *os.File, downloaded int64, err error) {
	f, err = os.OpenFile(s.disk.path(dirParts, d.hex()+".tail"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, 0, err
	}
	downloaded, err = f.Seek(0, io.SeekEnd)
	if err != nil {
		f.Close()
	}
	return f, downloaded, err
}

// drop removes the partial files of d.
func (s *partialFetchStore) drop(d Digest) {
	for _, name := range []string{d.hex(), d.hex() + ".tail"} {
		if err := os.Remove(s.disk.path(dirParts, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.log.Warn("remove part of a package", "package", d.Short(), "error", err)
		}
	}
}

// dropUnwanted removes the partly fetched packages that are neither wanted nor being fetched.
func (s *partialFetchStore) dropUnwanted(wanted map[Digest]bool) error {
	files, err := os.ReadDir(s.disk.path(dirParts))
	if err != nil {
		return err
	}
	for _, f := range files {
		hexed, _, _ := strings.Cut(f.Name(), ".")
		if d := Digest(digestPrefix + hexed); !wanted[d] && !s.isFetching(d) {
			if err := os.Remove(s.disk.path(dirParts, f.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// isFetching reports whether a fetch of the package is in progress.
func (s *partialFetchStore) isFetching(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fetching[d] != nil
}
