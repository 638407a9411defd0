//go:build linux

package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"
	"golang.org/x/sys/unix"
)

// PauseError means that the last pass of a round does not fit into the pause.
type PauseError struct {
	Limit  time.Duration
	Needed time.Duration // an estimate, or the time after which the pass was stopped
}

func (e *PauseError) Error() string {
	return fmt.Sprintf("the last pass needs a pause of %v or more, and the limit is %v", e.Needed.Round(time.Millisecond), e.Limit)
}

// EmptiedError means that a volume has entries in the mirror, and is empty or missing at the home.
type EmptiedError struct{ Volume string }

func (e *EmptiedError) Error() string {
	return fmt.Sprintf("the volume %q is empty or missing, and its mirror is not; the mirror is kept", e.Volume)
}

// ErrHomeFull means that the home lacks the disk space for the temporary files of a round.
var ErrHomeFull = errors.New("the home has no room to set changed blocks aside; free some")

// ErrAtHome wraps an error that the home reports during a round, unless the error has a type of its own.
var ErrAtHome = errors.New("at the home")

// NoRoom reports whether an error of the home comes from a full disk. It also searches the error's text, because bbolt does
// not wrap the kernel's errors.
func NoRoom(err error) bool {
	return errors.Is(err, ErrHomeFull) || err != nil && (strings.Contains(err.Error(), unix.ENOSPC.Error()) || strings.Contains(err.Error(), unix.EDQUOT.Error()))
}

// HeaderLabel is the HTTP header with the label of a state: the holder's label in a request, and the home's in the response.
const HeaderLabel = "Ganglion-Label"

// HeaderAudit is the HTTP header that marks a request as an audit, which only reads a part of the home's ledger.
const HeaderAudit = "Ganglion-Audit"

// opKind is the type of an op. The numbers are stored in journals.
type opKind uint8

const (
	// Changes of the tree. Each has the same result when it is applied again.
	opRemove  opKind = iota + 1 // Path and all below it
	opDir                       // Path is a directory
	opSymlink                   // Path is a symbolic link to Target, with the owner of Attr
	opFile                      // Path is a file of N bytes, a new one if Fresh; it becomes the open file
	opData                      // the N bytes after this message go to Off of the open file
	opHole                      // N bytes from Off of the open file are zero
	opClose                     // the open file gets Attr and Xattrs, and is closed
	opLink                      // Path is a hard link to Target; only in the last pass
	opDirMeta                   // the directory Path gets Attr and Xattrs

	opEnd      // the stream is complete, and Sum is its checksum
	opHello    // begins a request
	opListed   // the holder has Path with Attr
	opSums     // the file that was listed last has Sums in chunk number Off
	opProgress // the home has looked at Off of N bytes
	opResult   // the round is complete
	opFail     // the round has failed
	opExpected // the holder should have Path as Entry says; opSums follow for a file
)

// op is one message of the mirror protocol. Requests, responses, spools and journals are all streams of ops.
type op struct {
	Kind   opKind         `cbor:"1,keyasint"`
	Path   []byte         `cbor:"2,keyasint,omitempty"`
	Off    int64          `cbor:"3,keyasint,omitempty"`
	N      int64          `cbor:"4,keyasint,omitempty"`
	Fresh  bool           `cbor:"5,keyasint,omitempty"`
	Attr   attr           `cbor:"6,keyasint,omitzero"`
	Xattrs []xattr        `cbor:"7,keyasint,omitempty"`
	Target []byte         `cbor:"8,keyasint,omitempty"`
	Sums   []byte         `cbor:"9,keyasint,omitempty"`
	Sum    uint32         `cbor:"10,keyasint,omitempty"`
	Hello  *helloMessage  `cbor:"11,keyasint,omitempty"`
	Result *roundResult   `cbor:"12,keyasint,omitempty"`
	Fail   *wireError     `cbor:"13,keyasint,omitempty"`
	Entry  *expectedEntry `cbor:"14,keyasint,omitempty"`

	data []byte // of opData; a reader reuses it
}

// changesTree reports whether o changes the tree.
func (o *op) changesTree() bool { return o.Kind < opEnd }

// isLinkOrDirMeta reports whether o is applied after all content is in place.
func (o *op) isLinkOrDirMeta() bool { return o.Kind == opLink || o.Kind == opDirMeta }

// helloMessage is the first message of a holder's request for a round or an audit.
type helloMessage struct {
	Token []byte `cbor:"1,keyasint,omitempty"` // of the holder's last whole state
	// Key is set if a listing of the holder's tree follows. It is the key of the sums.
	Key     []byte        `cbor:"2,keyasint,omitempty"`
	Volumes [][]byte      `cbor:"3,keyasint,omitempty"` // directories that must not become empty
	Stall   time.Duration `cbor:"4,keyasint,omitempty"`
	// Partial means that the holder understands roundResult.Emptied, so a round may skip emptied volumes.
	Partial bool `cbor:"5,keyasint,omitempty"`
	// Audit asks for a part of the ledger instead of a round. In the response it is the cursor of the next part.
	Audit *AuditCursor `cbor:"6,keyasint,omitempty"`
}

// roundResult describes the mirror state that a round produces.
type roundResult struct {
	Token   []byte        `cbor:"1,keyasint"`
	Taken   int64         `cbor:"2,keyasint"` // nanoseconds
	Serial  uint64        `cbor:"3,keyasint,omitempty"`
	Bytes   int64         `cbor:"4,keyasint,omitempty"`
	Pause   time.Duration `cbor:"5,keyasint,omitempty"`
	Label   string        `cbor:"6,keyasint,omitempty"`
	Emptied string        `cbor:"7,keyasint,omitempty"`
}

// errUnknownToken makes the holder ask again, with a listing.
var errUnknownToken = errors.New("the home does not know the state of the mirror")

// wireError carries an error of the home to the holder.
type wireError struct {
	Why     string        `cbor:"1,keyasint"`
	Unknown bool          `cbor:"2,keyasint,omitempty"`
	Limit   time.Duration `cbor:"3,keyasint,omitempty"`
	Needed  time.Duration `cbor:"4,keyasint,omitempty"`
	Emptied []byte        `cbor:"5,keyasint,omitempty"`
	Full    bool          `cbor:"6,keyasint,omitempty"`
}

func toWireError(err error) *wireError {
	f := &wireError{Why: string(bytes.ToValidUTF8([]byte(err.Error()), []byte("?"))), Unknown: errors.Is(err, errUnknownToken), Full: NoRoom(err)}
	if e, ok := errors.AsType[*PauseError](err); ok {
		f.Limit, f.Needed = e.Limit, e.Needed
	}
	if e, ok := errors.AsType[*EmptiedError](err); ok {
		f.Emptied = []byte(e.Volume)
	}
	return f
}

func (f *wireError) err() error {
	switch {
	case f.Unknown:
		return errUnknownToken
	case f.Full:
		return ErrHomeFull
	case f.Limit != 0:
		return &PauseError{Limit: f.Limit, Needed: f.Needed}
	case f.Emptied != nil:
		return &EmptiedError{Volume: string(f.Emptied)}
	}
	return fmt.Errorf("%w: %.1000s", ErrAtHome, f.Why)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// opWriter writes a stream of ops. Several goroutines may use it.
type opWriter struct {
	mu  sync.Mutex
	out encoder
	sum uint32
}

func newOpWriter(w io.Writer) *opWriter { return &opWriter{out: newEncoder(w)} }

func (w *opWriter) send(o op) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if o.Kind == opEnd {
		o.Sum = w.sum
	}

	b, err := cbor.Marshal(&o)
	if err != nil {
		return err
	}
	w.sum = crc32.Update(crc32.Update(w.sum, castagnoli, b), castagnoli, o.data)

	if err := w.out.writeFrame(b); err != nil {
		return err
	}
	if _, err := w.out.w.Write(o.data); err != nil {
		return err
	}
	if o.Kind == opEnd || o.Kind == opProgress {
		return w.out.flush()
	}
	return nil
}

// errMalformed means that a stream breaks the rules of ops.
var errMalformed = errors.New("malformed stream")

// readOps calls f with each op of a stream before opEnd. It passes on only valid ops,
// and returns nil only if the stream is complete and its checksum is right.
func readOps(r io.Reader, f func(op) error) error {
	in, data := newDecoder(r), make([]byte, blockSize)
	var sum uint32
	size := int64(-1) // of the open file
	for {
		var o op
		if err := in.next(&o); err != nil {
			return eofAsUnexpected(err)
		}
		if !o.isValid(size) {
			return fmt.Errorf("%w: operation %d on %.300q", errMalformed, o.Kind, o.Path)
		}

		switch o.Kind {
		case opEnd:
			if o.Sum != sum {
				return fmt.Errorf("%w: wrong checksum", errMalformed)
			}
			return nil
		case opFile:
			size = o.N
		case opClose:
			size = -1
		case opData:
			o.data = data[:o.N]
			if _, err := io.ReadFull(in.r, o.data); err != nil {
				return eofAsUnexpected(err)
			}
		}

		sum = crc32.Update(crc32.Update(sum, castagnoli, in.buf), castagnoli, o.data)
		if err := f(o); err != nil {
			return err
		}
	}
}

func eofAsUnexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// maxSize bounds the size of a file, so that offsets do not overflow.
const maxSize = 1 << 62

// isValid reports whether o is well-formed and allowed at this point of a stream. size is that of the open file, or -1 if
// none is open.
func (o *op) isValid(size int64) bool {
	if o.Attr.UID > math.MaxUint32 || o.Attr.GID > math.MaxUint32 {
		return false
	}
	switch o.Kind {
	case opData, opHole:
		return o.Off >= 0 && o.N > 0 && o.N <= blockSize && o.Off <= size-o.N
	case opClose:
		return size >= 0
	case opProgress:
		return o.Off >= 0 && o.N >= 0 && o.N <= maxSize
	case opFail:
		return o.Fail != nil
	}

	if size >= 0 {
		return false
	}
	switch o.Kind {
	case opRemove, opDir, opListed:
		return isValidPath(o.Path)
	case opSymlink:
		return isValidPath(o.Path) && len(o.Target) > 0 && len(o.Target) < unix.PathMax && bytes.IndexByte(o.Target, 0) < 0
	case opFile:
		return isValidPath(o.Path) && o.N >= 0 && o.N <= maxSize
	case opLink:
		return isValidPath(o.Path) && isValidPath(o.Target)
	case opDirMeta:
		return isValidPath(o.Path) || string(o.Path) == "."
	case opExpected:
		return o.Entry != nil && (isValidPath(o.Path) || string(o.Path) == ".")
	case opSums:
		return o.Off >= 0 && o.Off <= maxSize/chunkSize && len(o.Sums)%sumSize == 0 && len(o.Sums) <= chunkBlocks*sumSize
	case opHello:
		return o.Hello != nil && len(o.Hello.Token) <= maxToken && (o.Hello.Key == nil || len(o.Hello.Key) == keySize)
	case opResult:
		return o.Result != nil && len(o.Result.Token) > 0 && len(o.Result.Token) <= maxToken && isValidLabel(o.Result.Label)
	}
	return o.Kind == opEnd
}

const maxToken = 64

// isValidLabel reports whether a label fits into a header.
func isValidLabel(label string) bool {
	return len(label) <= 2<<10 && !strings.ContainsFunc(label, func(r rune) bool { return r <= ' ' || r > '~' })
}

// isValidPath reports whether p names an entry below the top of a tree.
func isValidPath(p []byte) bool {
	for name := range bytes.SplitSeq(p, []byte("/")) {
		if checkName(name) != nil {
			return false
		}
	}
	return len(p) < unix.PathMax
}
