package artifact

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/fxamacker/cbor/v2"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// Suffixes for the unpacked directories of images and layers, appended to the package's digest. They cannot clash with the
// directory of a single-file package. Only root may enter the directories, because images hold setuid programs.
const (
	suffixList  = ".@list"  // holds only the list of a layer's files, without their content
	suffixLayer = ".@layer" // holds a layer's file list, and the files' content under numeric names (0, 1, …)
	suffixImage = ".@image" // an unpacked image with its root file system; see image.Unpacked

	fileListing = "listing" // file with a layer's entries in CBOR, followed by the SHA-256 of those bytes
)

// LayersAtOnce is how many layers are listed, and how many of one image are unpacked, at a time.
const LayersAtOnce = 2

// Images lists and unpacks the container images of a store. Its methods may be called from any goroutine.
type Images struct {
	store   *Store
	listing chan struct{} // has a slot for each layer that is being listed
}

// Read reads and decodes the description of the image d from the store.
func (images *Images) Read(d Digest) (image.Image, error) {
	f, err := images.store.Open(d)
	if err != nil {
		return image.Image{}, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, image.MaxEncoded+1))
	if err != nil {
		return image.Image{}, fmt.Errorf("read image %s: %w", d.Short(), err)
	}
	if sum := sha256.Sum256(b); len(b) <= image.MaxEncoded && digestOf(sum[:]) != d {
		return image.Image{}, fmt.Errorf("read image %s: %w", d.Short(), errors.Join(ErrCorrupt, images.store.removeCorrupt(d)))
	}
	im, err := image.Decode(b)
	if err != nil {
		return im, fmt.Errorf("read image %s: %w", d.Short(), refused("%v", err))
	}
	return im, nil
}

// HasLayerFileList reports whether the list of a layer's files is cached on disk. If so, the image's file tree can be built
// without the layer's archive.
func (images *Images) HasLayerFileList(d Digest) bool {
	_, unpacked := images.treeDir(d, suffixLayer)
	_, listed := images.treeDir(d, suffixList)
	return unpacked || listed
}

// FileTree returns the file tree of an image's platform, whose layers must be in the store. It unpacks nothing, and reads
// each layer only the first time.
func (images *Images) FileTree(ctx context.Context, p image.Platform) (*image.Tree, error) {
	t, _, err := images.applyLayers(p, func(d Digest) (string, error) { return images.ListLayer(ctx, d) })
	return t, err
}

// ListLayer lists the files of a stored layer, unless that is already done, and returns the directory with the list.
func (images *Images) ListLayer(ctx context.Context, d Digest) (string, error) {
	if dir, ok := images.treeDir(d, suffixLayer); ok {
		return dir, nil
	}
	return images.ensureUnpackedDir(ctx, d, suffixList, func(temp string) (int64, error) {
		select {
		case images.listing <- struct{}{}:
			defer func() { <-images.listing }()
			return images.scanLayer(ctx, d, temp, func(int64) {}, nil)
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	})
}

// applyLayers builds an image's file tree from the listings of its layers. dirOf returns the directory with a layer's listing.
func (images *Images) applyLayers(p image.Platform, dirOf func(Digest) (string, error)) (t *image.Tree, dirs []string, err error) {
	t = image.NewTree()
	for i, l := range p.Layers {
		d := Digest(l.Digest)
		var entries []image.Entry
		dir, err := dirOf(d)
		if err == nil {
			entries, err = images.readListing(d, dir)
		}
		if err == nil {
			err = asDamagedLayer(t.Apply(entries))
		}
		if err != nil {
			return nil, nil, fmt.Errorf("layer %d of %d, %s: %w", i+1, len(p.Layers), d.Short(), err)
		}
		dirs = append(dirs, dir)
	}
	return t, dirs, nil
}

// readListing reads the file listing of a layer from dir. If the listing is damaged, it removes dir, so that the next
// try makes it again.
func (images *Images) readListing(d Digest, dir string) (entries []image.Entry, err error) {
	mode, err := cbor.DecOptions{MaxArrayElements: image.MaxFiles, UTF8: cbor.UTF8DecodeInvalid}.DecMode()
	if err != nil {
		return nil, err
	}
	b, err := os.ReadFile(filepath.Join(dir, fileListing))
	if err == nil {
		n := max(0, len(b)-sha256.Size)
		if sum := sha256.Sum256(b[:n]); bytes.Equal(sum[:], b[n:]) {
			err = mode.Unmarshal(b[:n], &entries)
		} else {
			err = errors.New("it has changed on disk")
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read its listing: %w", err), images.discardUnpackedDir(d, dir))
	}
	return entries, nil
}

func (images *Images) discardUnpackedDir(d Digest, dir string) error {
	images.store.mu.Lock()
	defer images.store.mu.Unlock()
	delete(images.store.entries.entry(d).trees, filepath.Base(dir))
	return images.store.disk.removeUnpackedDir(filepath.Base(dir))
}

// treeDir returns the path of the unpacked directory of d with the given suffix, and whether it exists.
func (images *Images) treeDir(d Digest, suffix string) (string, bool) {
	return images.store.findTree(d, d.hex()+suffix)
}

// ensureUnpackedDir returns the unpacked directory of d with the given suffix. If there is none, the fill callback writes its
// content and returns its size. Images share layers, so only one caller fills a directory, and the others wait.
func (images *Images) ensureUnpackedDir(ctx context.Context, d Digest, suffix string, fill func(temp string) (int64, error)) (string, error) {
	done, err := images.store.lockTree(ctx, d.hex()+suffix)
	if err != nil {
		return "", err
	}
	defer done()
	dir, ok := images.treeDir(d, suffix)
	if ok {
		return dir, nil
	}

	temp, err := os.MkdirTemp(images.store.disk.path(dirTemp), "tree-")
	if err != nil {
		return "", err
	}
	defer removeTree(temp) //nolint:errcheck // the next start removes any rest
	size, err := fill(temp)
	if err != nil {
		return "", err
	}
	return dir, images.store.commitUnpackedDir(temp, dir, d, treeMeta{Bytes: size}, modeUnfinished)
}

// scanLayer reads a stored layer, passes each of its files to the store callback, and writes the list of its entries into
// dir. It returns the size of that list.
func (images *Images) scanLayer(ctx context.Context, d Digest, dir string, progress func(int64), store func(int, image.Entry, io.Reader) error) (int64, error) {
	f, err := images.store.Open(d)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}

	sum := sha256.New()
	r := io.TeeReader(contextReader{ctx, &progressReader{r: f, progress: progress}}, sum)
	data := &nonZeroByteLimiter{left: info.Size()*images.store.cfg.Limits.Ratio + ratioExemptBytes, next: store}
	entries, err := scanLayer(r, min(images.store.cfg.Limits.Bytes, data.left+exemptZeroBytes), data.store)
	if err == nil && digestOf(sum.Sum(nil)) != d || errors.Is(err, ErrRefused) && !matchesDigest(f, d) {
		return 0, errors.Join(ErrCorrupt, images.store.removeCorrupt(d))
	}
	if err != nil {
		return 0, err
	}

	b, err := cbor.Marshal(entries)
	if err != nil {
		return 0, err
	}
	check := sha256.Sum256(b)
	b = append(b, check[:]...)
	return int64(len(b)), os.WriteFile(filepath.Join(dir, fileListing), b, 0o600)
}

// progressReader calls progress with the bytes read so far.
type progressReader struct {
	r        io.Reader
	done     int64
	progress func(int64)
}

func (p *progressReader) Read(b []byte) (int, error) {
	n, err := p.r.Read(b)
	p.done += int64(n)
	p.progress(p.done)
	return n, err
}

// scanLayer decompresses a layer and lists its entries. It reads to the end of the stream, where the checksums are.
func scanLayer(r io.Reader, maxBytes int64, store func(int, image.Entry, io.Reader) error) ([]image.Entry, error) {
	buf := bufio.NewReaderSize(r, 256<<10)
	plain, closePlain, err := Decompress(buf)
	if err != nil {
		return nil, asDamagedLayer(err)
	}
	defer closePlain()
	bounded := &cappedReader{plain, maxBytes + image.MaxFiles*headerAllowance}
	entries, err := image.Scan(bounded, maxBytes, store)
	for _, rest := range []io.Reader{bounded, buf} {
		if err == nil {
			_, err = io.Copy(io.Discard, rest)
		}
	}
	return entries, asDamagedLayer(err)
}

// Decompress returns the content of a stream that is plain, or compressed with gzip or zstd.
func Decompress(r *bufio.Reader) (plain io.Reader, done func(), err error) {
	head, _ := r.Peek(4)
	switch form, _ := formatOf(head); form {
	case formatGzip:
		z, err := gzip.NewReader(r)
		return z, func() {}, err
	case formatZstd:
		z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderLowmem(true))
		if err != nil {
			return nil, nil, err
		}
		return z, z.Close, nil
	default:
		return r, func() {}, nil
	}
}

func asDamagedLayer(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, image.ErrRefused):
		return refused("%v", err)
	}
	return asDamagedArchive(err)
}
