package artifact

import (
	"bytes"
	"io"
	"os"

	"github.com/ganglion-mesh/ganglion/workload/image"
)

// freeZeros is how many zeros a layer may hold beyond its ratio. useradd with a high user number
// leaves hundreds of megabytes of them in lastlog, and tar stores no holes.
const freeZeros = 1 << 30

func zeros(p []byte) int { return bytes.Count(p, []byte{0}) }

// dataBound refuses a layer whose files hold too many bytes other than zeros.
type dataBound struct {
	left int64
	next func(int, image.Entry, io.Reader) error // stores a file; nil: none is stored

	name    string // of the present file
	content io.Reader
}

func (b *dataBound) store(i int, e image.Entry, content io.Reader) error {
	if b.name, b.content = e.Name, content; b.next != nil {
		return b.next(i, e, b)
	}
	_, err := io.Copy(io.Discard, b)
	return err
}

func (b *dataBound) Read(p []byte) (int, error) {
	n, err := b.content.Read(p)
	if b.left -= int64(n - zeros(p[:n])); b.left < 0 {
		return 0, refused("it unpacks to much more than its size, at %.80q", b.name)
	}
	return n, err
}

// holeWriter appends to a new file, and leaves holes for writes of zeros.
type holeWriter struct{ file *os.File }

func (w holeWriter) Write(p []byte) (int, error) {
	if len(p) < os.Getpagesize() || zeros(p) < len(p) {
		return w.file.Write(p)
	}
	end, err := w.file.Seek(int64(len(p)), io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	return len(p), w.file.Truncate(end)
}
