//go:build linux

package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/minio/highwayhash"
	"golang.org/x/sys/unix"
)

const (
	// A chunk is the part of a file whose sums are stored and sent together.
	chunkBlocks = 256
	chunkSize   = chunkBlocks * blockSize
	// noChunk means that there is no further chunk. It is greater than every chunk number.
	noChunk = math.MaxInt64
	// runBlocks is how many blocks in a row one core reads.
	runBlocks = 16
	maxCores  = 8
	keySize   = highwayhash.Size
)

// blockHasher computes the keyed sums of blocks. One goroutine uses it.
type blockHasher struct {
	key  []byte
	bufs [][]byte      // one block buffer for each core
	read *atomic.Int64 // counts the bytes that were read
}

// newHasher returns a hasher with a buffer for each core. It uses NumCPU, because an idle agent lowers GOMAXPROCS until it
// gets work.
func newHasher(key []byte, read *atomic.Int64) *blockHasher {
	h := &blockHasher{key: key, read: read, bufs: make([][]byte, min(runtime.NumCPU(), maxCores))}
	for i := range h.bufs {
		h.bufs[i] = make([]byte, blockSize)
	}
	return h
}

// hashBlock reads the block at off into the buffer of a core, and returns it with its checksum. size is the size of the
// file. A block of zeros has a zero checksum, and bytes that were truncated meanwhile count as zeros.
func (h *blockHasher) hashBlock(core int, f *os.File, off, size int64) (data []byte, sum [sumSize]byte, err error) {
	data = h.bufs[core][:min(blockSize, size-off)]
	n, err := f.ReadAt(data, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, sum, err
	}
	h.read.Add(int64(n))
	if clear(data[n:]); !isZero(data) {
		sum = highwayhash.Sum128(data, h.key)
	}
	return data, sum, nil
}

// blocksInChunk returns how many blocks a file of that size has in a chunk.
func blocksInChunk(chunk, size int64) int64 {
	return min(max(size-chunk*chunkSize+blockSize-1, 0)/blockSize, chunkBlocks)
}

// hashChunk returns the sums of the blocks of a chunk. It uses several cores.
func (h *blockHasher) hashChunk(ctx context.Context, f *os.File, chunk, size int64) ([]byte, error) {
	sums := make([]byte, blocksInChunk(chunk, size)*sumSize)
	return sums, h.updateSums(ctx, f, chunk, size, sums, nil)
}

// updateSums is hashChunk for the selected blocks, or for all if only is nil. It leaves the other sums as they are.
func (h *blockHasher) updateSums(ctx context.Context, f *os.File, chunk, size int64, sums []byte, only *blockSet) error {
	n := blocksInChunk(chunk, size)
	var next atomic.Int64
	work := func(core int) error {
		for ctx.Err() == nil {
			first := next.Add(runBlocks) - runBlocks
			if first >= n {
				return nil
			}
			for i := first; i < min(first+runBlocks, n); i++ {
				if only != nil && !only[i] {
					continue
				}
				_, sum, err := h.hashBlock(core, f, chunk*chunkSize+i*blockSize, size)
				if err != nil {
					return err
				}
				copy(sums[i*sumSize:], sum[:])
			}
		}
		return context.Cause(ctx)
	}

	var errs [maxCores]error
	var others sync.WaitGroup
	for core := 1; core < len(h.bufs) && int64(core)*runBlocks < n; core++ {
		others.Go(func() { errs[core] = work(core) })
	}
	errs[0] = work(0)
	others.Wait()
	return cmp.Or(errs[:]...)
}

// nextDataChunk skips the holes in a sparse file. It returns the first chunk that contains data, searching from startChunk
// on, or noChunk if there is none.
func nextDataChunk(f *os.File, startChunk, fileSize int64) int64 {
	if startChunk*chunkSize >= fileSize {
		return noChunk
	}
	switch data, err := f.Seek(startChunk*chunkSize, unix.SEEK_DATA); {
	case errors.Is(err, unix.ENXIO), err == nil && data >= fileSize:
		return noChunk
	case err != nil:
		return startChunk
	default:
		return data / chunkSize
	}
}

// sumAt returns the sum of block i of a chunk. Blocks without a sum are zeros.
func sumAt(sums []byte, i int64) (sum [sumSize]byte) {
	if i*sumSize < int64(len(sums)) {
		copy(sum[:], sums[i*sumSize:])
	}
	return sum
}
