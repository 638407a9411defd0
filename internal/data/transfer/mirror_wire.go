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

// PauseError means that a round would have to pause the writers for longer than the limit.
type PauseError struct {
	Limit  time.Duration
	Needed time.Duration // estimate of how long the app would have to be paused; may be too low
}

func (e *PauseError) Error() string {
	return fmt.Sprintf("the last pass needs a pause of %v or more, and the limit is %v", e.Needed.Round(time.Millisecond), e.Limit)
}

// EmptiedError means that a volume has entries in the mirror, but is empty or missing on the home.
type EmptiedError struct{ Volume string }

func (e *EmptiedError) Error() string {
	return fmt.Sprintf("the volume %q is empty or missing, and its mirror is not; the mirror is kept", e.Volume)
}

// ErrSourceDiskFull means that the home lacks the disk space for the temporary files of a round.
var ErrSourceDiskFull = errors.New("the home has no room to set changed blocks aside; free some")

// ErrOnSourceHost marks a failure that happened on the home during a round. It is used when no more specific error,
// such as PauseError, applies.
var ErrOnSourceHost = errors.New("at the home")

// IsDiskFull reports whether an error of a mirror's home comes from a full disk. It also searches the error's text,
// because bbolt does not wrap the kernel's errors.
func IsDiskFull(err error) bool {
	return errors.Is(err, ErrSourceDiskFull) || err != nil &&
		(strings.Contains(err.Error(), unix.ENOSPC.Error()) || strings.Contains(err.Error(), unix.EDQUOT.Error()))
}

// HeaderLabel is the HTTP header that names a state of the data (see SnapshotOptions.Label). A request has the label of the mirror's
// snapshot, and the response has that of the source tree.
const HeaderLabel = "Ganglion-Label"

// HeaderAudit is the HTTP header that marks a request as an audit, which only fetches the checksums that a part of the
// mirror should have.
const HeaderAudit = "Ganglion-Audit"

// opKind is the type of an op. The numbers are stored in journals.
type opKind uint8

const (
	// These ops change the mirror's tree. Each is idempotent.
	opRemove  opKind = iota + 1 // remove Path and everything below it
	opDir                       // make Path a directory
	opSymlink                   // make Path a symbolic link to Target, with the owner in Attr
	opFile                      // open the file Path for the next ops and set its size to N; recreate it if Fresh
	opData                      // write the N bytes that follow this message at offset Off of the open file
	opHole                      // zero N bytes at offset Off of the open file
	opClose                     // the open file gets Attr and Xattrs, and is closed
	opLink                      // make Path a hard link to Target; sent only in the last pass
	opDirMeta                   // the directory Path gets Attr and Xattrs

	opEnd      // the stream is complete, and Sum is its checksum
	opHello    // begins a request
	opListed   // entry of a listing: the mirror has Path, with the attributes Attr
	opSums     // block checksums for one chunk of the preceding file; uses Off (chunk number) and Sums
	opProgress // progress of the scan; uses Off (bytes done) and N (bytes in total)
	opResult   // the round has succeeded
	opFail     // the round has failed
	opExpected // describes an entry that the mirror should have, for verification; uses Path and Entry
)

// op is one message of the mirror protocol. Requests, responses, spools and journals are all streams of ops.
type op struct {
	Kind   opKind              `cbor:"1,keyasint"`
	Path   []byte              `cbor:"2,keyasint,omitempty"`
	Off    int64               `cbor:"3,keyasint,omitempty"`
	N      int64               `cbor:"4,keyasint,omitempty"`
	Fresh  bool                `cbor:"5,keyasint,omitempty"`
	Attr   attr                `cbor:"6,keyasint,omitzero"`
	Xattrs []xattr             `cbor:"7,keyasint,omitempty"`
	Target []byte              `cbor:"8,keyasint,omitempty"`
	Sums   []byte              `cbor:"9,keyasint,omitempty"`
	Sum    uint32              `cbor:"10,keyasint,omitempty"`
	Hello  *helloMessage       `cbor:"11,keyasint,omitempty"`
	Result *roundResult        `cbor:"12,keyasint,omitempty"`
	Fail   *wireError          `cbor:"13,keyasint,omitempty"`
	Entry  *auditManifestEntry `cbor:"14,keyasint,omitempty"`

	data []byte // payload of an opData; readOps reuses the buffer for the next op
}

// changesTree reports whether o changes the tree.
func (o *op) changesTree() bool { return o.Kind < opEnd }

// isLinkOrDirMeta reports whether o makes a hard link or sets a directory's metadata. Such ops are applied after all content
// is in place.
func (o *op) isLinkOrDirMeta() bool { return o.Kind == opLink || o.Kind == opDirMeta }

// helloMessage is the first message of the request with which a holder asks for a round or an audit.
type helloMessage struct {
	Token []byte `cbor:"1,keyasint,omitempty"` // identifies the mirror's latest complete snapshot
	// Key is the hash key of the block checksums. A request has it only if a listing of the mirror's files follows.
	Key     []byte        `cbor:"2,keyasint,omitempty"`
	Volumes [][]byte      `cbor:"3,keyasint,omitempty"` // directories that must not become empty
	Stall   time.Duration `cbor:"4,keyasint,omitempty"`
	// Partial means that the holder accepts a round that leaves out some volumes. A volume is left out if all its
	// files have vanished at the source, so that the mirror keeps them.
	Partial bool `cbor:"5,keyasint,omitempty"`
	// Audit, if set, requests a batch of checksums for verifying the mirror, instead of a round. It gives the position in
	// the tree at which the batch starts. In the response, it gives the start of the next batch.
	Audit *AuditCursor `cbor:"6,keyasint,omitempty"`
}

// roundResult describes the snapshot that the mirror holds after a successful round.
type roundResult struct {
	Token   []byte        `cbor:"1,keyasint"`
	Taken   int64         `cbor:"2,keyasint"` // time of the snapshot, in Unix nanoseconds
	Serial  uint64        `cbor:"3,keyasint,omitempty"`
	Bytes   int64         `cbor:"4,keyasint,omitempty"`
	Pause   time.Duration `cbor:"5,keyasint,omitempty"`
	Label   string        `cbor:"6,keyasint,omitempty"`
	Emptied string        `cbor:"7,keyasint,omitempty"`
}

// errUnknownToken means that the home does not know the mirror's state. The holder then asks again, with a
// listing of its files.
var errUnknownToken = errors.New("the home does not know the state of the mirror")

// wireError carries an error from the home to the holder.
type wireError struct {
	Why     string        `cbor:"1,keyasint"`
	Unknown bool          `cbor:"2,keyasint,omitempty"`
	Limit   time.Duration `cbor:"3,keyasint,omitempty"`
	Needed  time.Duration `cbor:"4,keyasint,omitempty"`
	Emptied []byte        `cbor:"5,keyasint,omitempty"`
	Full    bool          `cbor:"6,keyasint,omitempty"`
}

func toWireError(err error) *wireError {
	f := &wireError{Why: string(bytes.ToValidUTF8([]byte(err.Error()), []byte("?"))), Unknown: errors.Is(err, errUnknownToken), Full: IsDiskFull(err)}
	if e, ok := errors.AsType[*PauseError](err); ok {
		f.Limit, f.Needed = e.Limit, e.Needed
	}
	if e, ok := errors.AsType[*EmptiedError](err); ok {
		f.Emptied = []byte(e.Volume)
	}
	return f
}

func (e *wireError) err() error {
	switch {
	case e.Unknown:
		return errUnknownToken
	case e.Full:
		return ErrSourceDiskFull
	case e.Limit != 0:
		return &PauseError{Limit: e.Limit, Needed: e.Needed}
	case e.Emptied != nil:
		return &EmptiedError{Volume: string(e.Emptied)}
	}
	return fmt.Errorf("%w: %.1000s", ErrOnSourceHost, e.Why)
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

// errMalformed means that a stream of ops violates the mirror protocol.
var errMalformed = errors.New("malformed stream")

// readOps calls f with each op of a stream before opEnd. It passes on only valid ops,
// and returns nil only if the stream is complete and its checksum is right.
func readOps(r io.Reader, f func(op) error) error {
	in, data := newDecoder(r), make([]byte, blockSize)
	var sum uint32
	size := int64(-1) // size of the file that opFile has opened; -1 if none is open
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

// isValidLabel reports whether a snapshot's label can be sent as an HTTP header: at most 2 KiB of printable ASCII without
// spaces.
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
