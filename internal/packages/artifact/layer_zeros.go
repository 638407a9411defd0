package artifact

import (
	"bytes"
	"io"
	"os"

	"github.com/ganglion-mesh/ganglion/internal/packages/image"
)

// exemptZeroBytes is how many zero bytes a layer may hold beyond the limit on its compression ratio (Limits.Ratio). With a
// high UID, useradd makes lastlog a sparse file of hundreds of megabytes, which tar stores as zeros.
const exemptZeroBytes = 1 << 30

func countZeros(p []byte) int { return bytes.Count(p, []byte{0}) }

// nonZeroByteLimiter guards against decompression bombs: it refuses a layer whose files hold too many non-zero bytes.
type nonZeroByteLimiter struct {
	left int64
	next func(int, image.Entry, io.Reader) error // callback that stores each file; if nil, the content is only counted

	name    string // name of the current file
	content io.Reader
}

func (b *nonZeroByteLimiter) store(i int, e image.Entry, content io.Reader) error {
	if b.name, b.content = e.Name, content; b.next != nil {
		return b.next(i, e, b)
	}
	_, err := io.Copy(io.Discard, b)
	return err
}

func (b *nonZeroByteLimiter) Read(p []byte) (int, error) {
	n, err := b.content.Read(p)
	if b.left -= int64(n - countZeros(p[:n])); b.left < 0 {
		return 0, refused("it unpacks to much more than its size, at %.80q", b.name)
	}
	return n, err
}

// sparseFileWriter appends to a new file, and leaves holes for writes of zeros.
type sparseFileWriter struct{ file *os.File }

func (w sparseFileWriter) Write(p []byte) (int, error) {
	if len(p) < os.Getpagesize() || countZeros(p) < len(p) {
		return w.file.Write(p)
	}
	end, err := w.file.Seek(int64(len(p)), io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	return len(p), w.file.Truncate(end)
}
