//go:build linux

package transfer

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/fxamacker/cbor/v2"
)

const (
	// blockSize is the unit in which files are compared and sent.
	blockSize = 64 << 10
	sumSize   = 16
	// maxSums bounds the blocks that one question is about, and maxAsk the questions of one
	// request.
	maxSums = 1024
	maxAsk  = 512
	// maxFrame bounds one message, maxRequest all of a request.
	maxFrame   = 1 << 20
	maxRequest = 16 << 20
)

// kind is the type of a directory entry.
type kind uint8

const (
	kindEnd   kind = iota // no entry: the directory is complete
	kindGone              // no entry: the directory was removed
	kindFile              // a regular file
	kindDir               // a directory
	kindLink              // a symbolic link
	kindOther             // a socket, pipe or device
)

// attr is the metadata of a file.
type attr struct {
	Kind  kind   `cbor:"1,keyasint,omitempty"`
	Mode  uint32 `cbor:"2,keyasint,omitempty"` // permissions, setuid, setgid and sticky bit
	Size  int64  `cbor:"3,keyasint,omitempty"`
	Used  int64  `cbor:"4,keyasint,omitempty"` // bytes on the disk
	Mtime int64  `cbor:"5,keyasint,omitempty"` // nanoseconds, by the clock of the host that has it
	Ctime int64  `cbor:"6,keyasint,omitempty"`
	Dev   uint64 `cbor:"7,keyasint,omitempty"`
	Ino   uint64 `cbor:"8,keyasint,omitempty"`
	Links uint64 `cbor:"9,keyasint,omitempty"`
	// UID and GID are 1 + the number of an owner other than the tree's own; 0: it is the
	// tree's own.
	UID uint64 `cbor:"10,keyasint,omitempty"`
	GID uint64 `cbor:"11,keyasint,omitempty"`
}

// stamp changes whenever the content of a file does. The zero stamp equals none.
type stamp struct {
	Size  int64  `cbor:"1,keyasint,omitempty"`
	Mtime int64  `cbor:"2,keyasint,omitempty"`
	Ctime int64  `cbor:"3,keyasint,omitempty"`
	Ino   uint64 `cbor:"4,keyasint,omitempty"`
}

func (a attr) stamp() stamp { return stamp{a.Size, a.Mtime, a.Ctime, a.Ino} }

// xattr is an extended attribute.
type xattr struct {
	Name  string `cbor:"1,keyasint"`
	Value []byte `cbor:"2,keyasint"`
}

// listed answers a question about a directory: its entries, then one of kindEnd or
// kindGone.
type listed struct {
	Name   []byte  `cbor:"1,keyasint,omitempty"`
	Attr   attr    `cbor:"2,keyasint"`
	Target []byte  `cbor:"3,keyasint,omitempty"` // of a symbolic link
	Xattrs []xattr `cbor:"4,keyasint,omitempty"` // of a directory
	Why    string  `cbor:"5,keyasint,omitempty"` // why the directory cannot be read
}

// want asks for the blocks of a file that differ from those that the asking host has.
type want struct {
	Path  []byte `cbor:"1,keyasint"`
	Off   int64  `cbor:"2,keyasint,omitempty"` // of the first block
	Zeros int64  `cbor:"3,keyasint,omitempty"` // bytes from Off on that are zero there
	Sums  []byte `cbor:"4,keyasint,omitempty"` // of the blocks after them
	Rest  bool   `cbor:"5,keyasint,omitempty"` // send also all that follows, to the end of the file
}

// end returns where the range of w ends, without the rest of the file.
func (w want) end() int64 { return w.Off + w.Zeros + int64(len(w.Sums))/sumSize*blockSize }

// sum returns the sum of the block at off as the asking host has it.
func (w want) sum(off int64) (s [sumSize]byte) {
	if i := (off - w.Off - w.Zeros) / blockSize * sumSize; off >= w.Off+w.Zeros && i < int64(len(w.Sums)) {
		copy(s[:], w.Sums[i:])
	}
	return s
}

func (w want) check() error {
	const most = 1 << 60
	if w.Off < 0 || w.Off > most || w.Off%blockSize != 0 || w.Zeros < 0 || w.Zeros > most || w.Zeros%blockSize != 0 ||
		len(w.Sums)%sumSize != 0 || len(w.Sums) > maxSums*sumSize {
		return fmt.Errorf("request for %q: a range that is not made of blocks", w.Path)
	}
	return nil
}

// pieceKind is the type of a piece.
type pieceKind uint8

const (
	pieceHead pieceKind = iota + 1 // the file as it was before it was read
	pieceData                      // bytes at an offset
	pieceHole                      // zeros at an offset
	pieceTail                      // all was sent
	pieceGone                      // the file was removed
	pieceFail                      // it cannot be read
	pieceWait                      // nothing yet: the host goes on reading
)

// piece answers a want: a head, data and holes, and a tail; or why there is none.
type piece struct {
	Kind   pieceKind `cbor:"1,keyasint"`
	Off    int64     `cbor:"2,keyasint,omitempty"`
	N      int64     `cbor:"3,keyasint,omitempty"` // bytes of a hole
	Data   []byte    `cbor:"4,keyasint,omitempty"`
	Attr   *attr     `cbor:"5,keyasint,omitempty"`
	Xattrs []xattr   `cbor:"6,keyasint,omitempty"`
	// Changed: the file was written while it was read. Racy: it may have been, or a later
	// write may leave its times as they are.
	Changed bool   `cbor:"7,keyasint,omitempty"`
	Racy    bool   `cbor:"8,keyasint,omitempty"`
	Why     string `cbor:"9,keyasint,omitempty"`
}

// sumOf returns a block's sum: zero if all of the block is.
func sumOf(block []byte) (s [sumSize]byte) {
	if isZero(block) {
		return s
	}
	whole := sha256.Sum256(block)
	copy(s[:], whole[:])
	return s
}

func isZero(b []byte) bool {
	for ; len(b) >= 8; b = b[8:] {
		if binary.NativeEndian.Uint64(b) != 0 {
			return false
		}
	}
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}

// decoding bounds the content of a message. Fields that a later release adds are
// ignored.
var decoding = func() cbor.DecMode {
	m, err := cbor.DecOptions{MaxNestedLevels: 6, MaxArrayElements: 4096, MaxMapPairs: 64, IndefLength: cbor.IndefLengthForbidden}.DecMode()
	if err != nil {
		panic(err) // the options are constants
	}
	return m
}()

// encoder writes messages: their length in four bytes, then CBOR.
type encoder struct {
	w    *bufio.Writer
	push func() // flushes the writer below w; nil: that one does not buffer
}

func newEncoder(w io.Writer) encoder { return encoder{w: bufio.NewWriterSize(w, 2*blockSize)} }

// flush sends the buffered messages.
func (s encoder) flush() error {
	err := s.w.Flush()
	if s.push != nil {
		s.push()
	}
	return err
}

func (s encoder) send(v any) error {
	b, err := cbor.Marshal(v)
	if err != nil {
		return err
	}
	return s.frame(b)
}

// frame writes an encoded message.
func (s encoder) frame(b []byte) error {
	if len(b) > maxFrame {
		return fmt.Errorf("a message of %d bytes; at most %d are allowed", len(b), maxFrame)
	}
	var n [4]byte
	binary.BigEndian.PutUint32(n[:], uint32(len(b)))
	if _, err := s.w.Write(n[:]); err != nil {
		return err
	}
	_, err := s.w.Write(b)
	return err
}

// decoder reads the messages of an encoder.
type decoder struct {
	r   *bufio.Reader
	buf []byte // the last message
}

func newDecoder(r io.Reader) *decoder { return &decoder{r: bufio.NewReaderSize(r, 2*blockSize)} }

// next reads one message. It returns io.EOF only where a message may end.
func (r *decoder) next(v any) error {
	var n [4]byte
	if _, err := io.ReadFull(r.r, n[:]); err != nil {
		return err
	}
	size := int(binary.BigEndian.Uint32(n[:]))
	if size > maxFrame {
		return fmt.Errorf("a message of %d bytes; at most %d are allowed", size, maxFrame)
	}
	if cap(r.buf) < size {
		r.buf = make([]byte, size)
	}
	r.buf = r.buf[:size]
	if _, err := io.ReadFull(r.r, r.buf); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return err
	}
	return decoding.Unmarshal(r.buf, v)
}

// checkName refuses a name that no directory entry can have.
func checkName(name []byte) error {
	s := string(name)
	if s == "" || s == "." || s == ".." || len(s) > 255 || strings.ContainsAny(s, "/\x00") {
		return fmt.Errorf("%.300q is not a file name", s)
	}
	return nil
}
