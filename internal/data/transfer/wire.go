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
	// maxSums bounds the block checksums in one range request, and maxQueries bounds the queries in one HTTP request.
	maxSums    = 1024
	maxQueries = 512
	// maxFrame bounds one message, maxRequest all of a request.
	maxFrame   = 1 << 20
	maxRequest = 16 << 20
)

// entryKind is the type of a directory entry.
type entryKind uint8

const (
	kindEnd   entryKind = iota // not a file: marks the end of a directory's listing, or a missing entry
	kindGone                   // ends a listing: the requested directory no longer exists
	kindFile                   // a regular file
	kindDir                    // a directory
	kindLink                   // a symbolic link
	kindOther                  // a socket, pipe or device
)

// attr is the metadata of a file.
type attr struct {
	Kind  entryKind `cbor:"1,keyasint,omitempty"`
	Mode  uint32    `cbor:"2,keyasint,omitempty"` // permissions, setuid, setgid and sticky bit
	Size  int64     `cbor:"3,keyasint,omitempty"`
	Used  int64     `cbor:"4,keyasint,omitempty"` // bytes on the disk
	Mtime int64     `cbor:"5,keyasint,omitempty"` // modification time in Unix nanoseconds, by the clock of the file's host
	Ctime int64     `cbor:"6,keyasint,omitempty"`
	Dev   uint64    `cbor:"7,keyasint,omitempty"`
	Ino   uint64    `cbor:"8,keyasint,omitempty"`
	Links uint64    `cbor:"9,keyasint,omitempty"`
	// UID and GID are 0 if they equal those of the tree's top directory, and otherwise the numeric ID plus 1.
	UID uint64 `cbor:"10,keyasint,omitempty"`
	GID uint64 `cbor:"11,keyasint,omitempty"`
}

// changeStamp is the metadata that changes whenever the content of a file does. The zero stamp matches no file.
type changeStamp struct {
	Size  int64  `cbor:"1,keyasint,omitempty"`
	Mtime int64  `cbor:"2,keyasint,omitempty"`
	Ctime int64  `cbor:"3,keyasint,omitempty"`
	Ino   uint64 `cbor:"4,keyasint,omitempty"`
}

func (a attr) changeStamp() changeStamp { return changeStamp{a.Size, a.Mtime, a.Ctime, a.Ino} }

// xattr is an extended attribute.
type xattr struct {
	Name  string `cbor:"1,keyasint"`
	Value []byte `cbor:"2,keyasint"`
}

// listedEntry is one message in the response to a list request. A directory's entries are followed by one of kindEnd or
// kindGone.
type listedEntry struct {
	Name   []byte  `cbor:"1,keyasint,omitempty"`
	Attr   attr    `cbor:"2,keyasint"`
	Target []byte  `cbor:"3,keyasint,omitempty"` // link target, if the entry is a symbolic link
	Xattrs []xattr `cbor:"4,keyasint,omitempty"` // extended attributes, if the entry is a directory
	Why    string  `cbor:"5,keyasint,omitempty"` // why the directory cannot be read
}

// rangeRequest asks for the blocks of a file that differ from those that the receiving host has.
type rangeRequest struct {
	Path  []byte `cbor:"1,keyasint"`
	Off   int64  `cbor:"2,keyasint,omitempty"` // file offset of the first requested block
	Zeros int64  `cbor:"3,keyasint,omitempty"` // length of the run of zeros that the receiver's file has at Off
	Sums  []byte `cbor:"4,keyasint,omitempty"` // checksums of the receiver's blocks, starting at offset Off+Zeros
	Rest  bool   `cbor:"5,keyasint,omitempty"` // send also all that follows, to the end of the file
}

// rangeEnd returns the file offset just past the last block that the request describes. It does not take the Rest flag into
// account.
func (r rangeRequest) rangeEnd() int64 { return r.Off + r.Zeros + int64(len(r.Sums))/sumSize*blockSize }

// sumAt returns the checksum of the receiver's block at the offset off.
func (r rangeRequest) sumAt(off int64) (s [sumSize]byte) {
	if i := (off - r.Off - r.Zeros) / blockSize * sumSize; off >= r.Off+r.Zeros && i < int64(len(r.Sums)) {
		copy(s[:], r.Sums[i:])
	}
	return s
}

func (r rangeRequest) validate() error {
	const most = 1 << 60
	if r.Off < 0 || r.Off > most || r.Off%blockSize != 0 || r.Zeros < 0 || r.Zeros > most || r.Zeros%blockSize != 0 ||
		len(r.Sums)%sumSize != 0 || len(r.Sums) > maxSums*sumSize {
		return fmt.Errorf("request for %q: a range that is not made of blocks", r.Path)
	}
	return nil
}

// pieceKind is the type of a filePiece, one message in the response to a range request.
type pieceKind uint8

const (
	pieceHead pieceKind = iota + 1 // first message: the file's attributes before it was read
	pieceData                      // bytes at an offset
	pieceHole                      // zeros at an offset
	pieceTail                      // last message: the whole range was sent
	pieceGone                      // the file was removed
	pieceFail                      // the file cannot be read
	pieceWait                      // keepalive: the source host is still reading
)

// filePiece is one message in the response to a range request. The response is a head, data and holes, and a tail, or else one
// piece that says why the file cannot be sent.
type filePiece struct {
	Kind   pieceKind `cbor:"1,keyasint"`
	Off    int64     `cbor:"2,keyasint,omitempty"`
	N      int64     `cbor:"3,keyasint,omitempty"` // bytes of a hole
	Data   []byte    `cbor:"4,keyasint,omitempty"`
	Attr   *attr     `cbor:"5,keyasint,omitempty"`
	Xattrs []xattr   `cbor:"6,keyasint,omitempty"`
	// Changed means that the file was written while it was read. Racy means that it may have been, or that a later write may
	// leave its timestamps unchanged.
	Changed bool   `cbor:"7,keyasint,omitempty"`
	Racy    bool   `cbor:"8,keyasint,omitempty"`
	Why     string `cbor:"9,keyasint,omitempty"`
}

// blockChecksum returns a block's checksum. A block of only zeros has the zero checksum.
func blockChecksum(block []byte) (s [sumSize]byte) {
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

// decodeMode bounds the content of a message. Fields that a later release adds are
// ignored.
var decodeMode = func() cbor.DecMode {
	m, err := cbor.DecOptions{MaxNestedLevels: 6, MaxArrayElements: 4096, MaxMapPairs: 64, IndefLength: cbor.IndefLengthForbidden}.DecMode()
	if err != nil {
		panic(err) // the options are constants
	}
	return m
}()

// encoder writes messages: their length in four bytes, then CBOR.
type encoder struct {
	w          *bufio.Writer
	flushBelow func() // flushes the writer that w wraps; nil if that writer does not buffer
}

func newEncoder(w io.Writer) encoder { return encoder{w: bufio.NewWriterSize(w, 2*blockSize)} }

// flush sends the buffered messages.
func (e encoder) flush() error {
	err := e.w.Flush()
	if e.flushBelow != nil {
		e.flushBelow()
	}
	return err
}

func (e encoder) send(v any) error {
	b, err := cbor.Marshal(v)
	if err != nil {
		return err
	}
	return e.writeFrame(b)
}

// writeFrame writes an encoded message.
func (e encoder) writeFrame(b []byte) error {
	if len(b) > maxFrame {
		return fmt.Errorf("a message of %d bytes; at most %d are allowed", len(b), maxFrame)
	}
	var n [4]byte
	binary.BigEndian.PutUint32(n[:], uint32(len(b)))
	if _, err := e.w.Write(n[:]); err != nil {
		return err
	}
	_, err := e.w.Write(b)
	return err
}

// decoder reads the messages of an encoder.
type decoder struct {
	r   *bufio.Reader
	buf []byte // the last message
}

func newDecoder(r io.Reader) *decoder { return &decoder{r: bufio.NewReaderSize(r, 2*blockSize)} }

// next reads one message. It returns io.EOF only if the stream ends between two messages.
func (d *decoder) next(v any) error {
	var n [4]byte
	if _, err := io.ReadFull(d.r, n[:]); err != nil {
		return err
	}
	size := int(binary.BigEndian.Uint32(n[:]))
	if size > maxFrame {
		return fmt.Errorf("a message of %d bytes; at most %d are allowed", size, maxFrame)
	}
	if cap(d.buf) < size {
		d.buf = make([]byte, size)
	}
	d.buf = d.buf[:size]
	if _, err := io.ReadFull(d.r, d.buf); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return err
	}
	return decodeMode.Unmarshal(d.buf, v)
}

// checkName refuses a name that no directory entry can have.
func checkName(name []byte) error {
	s := string(name)
	if s == "" || s == "." || s == ".." || len(s) > 255 || strings.ContainsAny(s, "/\x00") {
		return fmt.Errorf("%.300q is not a file name", s)
	}
	return nil
}
