//go:build linux

package transfer

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/fxamacker/cbor/v2"
	"go.etcd.io/bbolt"
)

// held is the ledger's entry for one path of the holder's tree. The zero value means none.
type held struct {
	// Kind is kindOther for an entry that cannot be kept, and for a further name of a file.
	Kind kind `cbor:"1,keyasint"`
	// ID identifies the holder's directory or inode, and is never used again.
	ID uint64 `cbor:"2,keyasint,omitempty"`
	// Have is the stamp at the home of what the holder has; zero if a change may not show in it.
	Have stamp  `cbor:"3,keyasint,omitzero"`
	Meta []byte `cbor:"4,keyasint,omitempty"` // the sum of the metadata
	// UID and GID are those of attr. They also change with the owner of the top directory.
	UID uint64 `cbor:"5,keyasint,omitempty"`
	GID uint64 `cbor:"6,keyasint,omitempty"`
	// Primary is set for a further name of the file ID: it is the name through which that file is written.
	Primary []byte `cbor:"7,keyasint,omitempty"`
	// Shared is the holder's inode number of a listed file that has several names.
	Shared uint64 `cbor:"8,keyasint,omitempty"`
	// Ino is the home's inode number, under which inodeKey finds the entry; 0: it is not indexed.
	Ino uint64 `cbor:"9,keyasint,omitempty"`
}

// current reports whether the holder's entry is known to equal the one with these attributes.
func (e *held) current(a attr) bool {
	return e.Kind == a.Kind && e.Have != stamp{} && e.Have == a.stamp() && e.UID == a.UID && e.GID == a.GID
}

// Buckets of a ledger, and the keys of bRound.
var (
	bHeld  = []byte("held")  // see entryKey, sumsKey, inodeKey and claimKey
	bUndo  = []byte("undo")  // number → key and earlier value in bHeld
	bNames = []byte("names") // the inodes of one pass that do not fit into memory
	bRound = []byte("round")

	kKey     = []byte("key")     // of the sums
	kBase    = []byte("base")    // token of the state to which bUndo leads back
	kPending = []byte("pending") // token of the state in bHeld, if its round was completed
)

func numberKey(prefix byte, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{prefix}, n) }

// entryKey leads to a held. The top directory is "." in directory 0.
func entryKey(dir uint64, name string) []byte { return append(numberKey('e', dir), name...) }

// sumsKey leads to the sums of a chunk that is not all zeros.
func sumsKey(file uint64, chunk int64) []byte {
	return binary.BigEndian.AppendUint64(numberKey('s', file), uint64(chunk))
}

// inodeKey leads to the path of the entry with that key.
func inodeKey(ino uint64, entry []byte) []byte { return append(numberKey('i', ino), entry...) }

// claimKey is present once a name has taken over the holder's inode held.Shared.
func claimKey(shared uint64) []byte { return numberKey('c', shared) }

// ledger is the home's index of a holder's tree. It is written without syncs, so it is valid
// for one boot. One transaction is always open, and is committed after a bounded number of
// writes. After the first error, which err keeps, the ledger appears empty.
type ledger struct {
	db      *bbolt.DB
	tx      *bbolt.Tx
	err     error
	writes  int  // in the open transaction
	batch   int  // writes after which it is committed
	changed bool // bHeld was written
	undo    bool // writes to bHeld are logged
}

const (
	ledgerPrefix = "ledger-"
	maxWrites    = 2048
)

// openLedger opens the ledger of this boot in dir, or an empty one if fresh. It removes all others.
func openLedger(dir, boot string, batch int, fresh bool) (*ledger, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	name := ledgerPrefix + boot
	list, err := os.ReadDir(dir)
	for _, e := range list {
		if strings.HasPrefix(e.Name(), ledgerPrefix) && (fresh || e.Name() != name) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	if err != nil {
		return nil, err
	}
	db, err := openScratch(filepath.Join(dir, name), bbolt.Options{})
	if err != nil && !fresh {
		return openLedger(dir, boot, batch, true)
	}
	if err != nil {
		return nil, err
	}
	x := &ledger{db: db, batch: batch}
	x.tx, x.err = db.Begin(true)
	return x, nil
}

// close drops the writes since the last commit.
func (x *ledger) close() {
	if x.tx != nil {
		_ = x.tx.Rollback() // it fails if the transaction has ended
	}
	x.db.Close()
}

func (x *ledger) commit() error {
	if x.err == nil && x.writes > 0 {
		if x.writes, x.err = 0, x.tx.Commit(); x.err == nil {
			x.tx, x.err = x.db.Begin(true)
		}
	}
	return x.err
}

// bucket returns nil if the bucket is missing.
func (x *ledger) bucket(name []byte) *bbolt.Bucket {
	if x.err != nil {
		return nil
	}
	return x.tx.Bucket(name)
}

// get returns a value that is valid until the next write.
func (x *ledger) get(bucket, key []byte) []byte {
	if b := x.bucket(bucket); b != nil {
		return b.Get(key)
	}
	return nil
}

// writable returns a bucket for one write, or nil after an error.
func (x *ledger) writable(name []byte) (b *bbolt.Bucket) {
	if x.writes++; x.err == nil {
		b, x.err = x.tx.CreateBucketIfNotExists(name)
	}
	return b
}

// write stores a value, or deletes the key if the value is empty. It does not commit.
func (x *ledger) write(bucket, key, value []byte) {
	switch b := x.writable(bucket); {
	case b == nil:
	case len(value) == 0:
		x.err = b.Delete(key)
	default:
		x.err = b.Put(key, value)
	}
}

// limit commits a transaction that has grown large.
func (x *ledger) limit() {
	if x.writes >= x.batch {
		_ = x.commit() // x.err keeps the error
	}
}

func (x *ledger) drop(bucket []byte) {
	if x.bucket(bucket) != nil {
		x.writes++
		x.err = x.tx.DeleteBucket(bucket)
	}
}

// next returns the next number of a bucket.
func (x *ledger) next(bucket []byte) (n uint64) {
	if b := x.writable(bucket); b != nil {
		b.FillPercent = 0.9 // numbers only grow
		n, x.err = b.NextSequence()
	}
	return n
}

// set changes bHeld, and logs how to undo that.
func (x *ledger) set(key, value []byte) {
	old := x.get(bHeld, key)
	if bytes.Equal(old, value) {
		return
	}
	if x.undo {
		record := append(append(binary.BigEndian.AppendUint16(nil, uint16(len(key))), key...), old...)
		x.write(bUndo, numberKey('u', x.next(bUndo)), record)
	}
	x.changed = true
	x.write(bHeld, key, value)
	x.limit()
}

// knows reports whether rewind can reach the state with this token.
func (x *ledger) knows(token []byte) bool {
	return len(token) > 0 && (bytes.Equal(token, x.get(bRound, kPending)) || bytes.Equal(token, x.get(bRound, kBase)))
}

// rewind keeps the last round if the holder has its token, and undoes it otherwise.
func (x *ledger) rewind(ctx context.Context, token []byte, tick func()) error {
	if pending := x.get(bRound, kPending); pending != nil {
		if bytes.Equal(token, pending) {
			x.drop(bUndo)
			x.write(bRound, kBase, token)
		}
		x.write(bRound, kPending, nil)
	}
	for b := x.bucket(bUndo); b != nil && b.Sequence() > 0; b = x.bucket(bUndo) {
		n := b.Sequence()
		record := bytes.Clone(b.Get(numberKey('u', n)))
		end := 2 + int(binary.BigEndian.Uint16(record))
		x.err = b.SetSequence(n - 1)
		x.write(bHeld, record[2:end], record[end:])
		x.limit()
		if tick(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	x.drop(bUndo)
	return x.commit()
}

func (x *ledger) decode(b []byte) (e held) {
	if b != nil && x.err == nil {
		x.err = cbor.Unmarshal(b, &e)
	}
	return e
}

func (x *ledger) entry(key []byte) held { return x.decode(x.get(bHeld, key)) }

func (x *ledger) setEntry(key []byte, e held) {
	if x.err == nil {
		var b []byte
		b, x.err = cbor.Marshal(&e)
		x.set(key, b)
	}
}

// setInode is setEntry for an entry that has the inode number ino at the home.
func (x *ledger) setInode(p place, e held, ino uint64) {
	if e.Ino = ino; p.old.Ino != ino {
		if p.old.Ino != 0 {
			x.set(inodeKey(p.old.Ino, p.key), nil)
		}
		x.set(inodeKey(ino, p.key), []byte(p.path))
	}
	x.setEntry(p.key, e)
}

// eachPath calls f with the paths at which a pass has last seen an inode.
func (x *ledger) eachPath(ino uint64, f func(string)) {
	if b := x.bucket(bHeld); b != nil {
		c, prefix := b.Cursor(), inodeKey(ino, nil)
		for k, v := c.Seek(prefix); bytes.HasPrefix(k, prefix); k, v = c.Next() {
			f(string(v))
		}
	}
}

// lookup returns the entry of a clean path.
func (x *ledger) lookup(path string) held {
	e := x.entry(entryKey(0, "."))
	if path == "." {
		return e
	}
	for name := range strings.SplitSeq(path, "/") {
		if e.Kind != kindDir {
			return held{}
		}
		e = x.entry(entryKey(e.ID, name))
	}
	return e
}

// heldName is an entry of a directory.
type heldName struct {
	name string
	held
}

// children returns up to n entries of a directory whose names follow after.
func (x *ledger) children(dir uint64, after string, n int) (list []heldName) {
	b := x.bucket(bHeld)
	if b == nil {
		return nil
	}
	c, prefix := b.Cursor(), entryKey(dir, "")
	for k, v := c.Seek(entryKey(dir, after+"\x00")); bytes.HasPrefix(k, prefix) && len(list) < n; k, v = c.Next() {
		list = append(list, heldName{string(k[len(prefix):]), x.decode(v)})
	}
	return list
}

// eachChild calls f with the entries of a directory in the order of their names. f may change the ledger.
func (x *ledger) eachChild(dir uint64, f func(heldName) error) error {
	for after := ""; ; {
		list := x.children(dir, after, step)
		for _, c := range list {
			if err := f(c); err != nil {
				return err
			}
			after = c.name
		}
		if len(list) < step {
			return x.err
		}
	}
}

// filled reports whether path is a directory with entries.
func (x *ledger) filled(path string) bool {
	e := x.lookup(path)
	return e.Kind == kindDir && len(x.children(e.ID, "", 1)) > 0
}

// nextSums returns the first chunk of a file, from one on, that has sums.
func (x *ledger) nextSums(file uint64, from int64) (chunk int64, sums []byte) {
	if b := x.bucket(bHeld); b != nil {
		prefix := numberKey('s', file)
		if k, v := b.Cursor().Seek(sumsKey(file, from)); bytes.HasPrefix(k, prefix) {
			return int64(binary.BigEndian.Uint64(k[len(prefix):])), bytes.Clone(v)
		}
	}
	return noChunk, nil
}

func (x *ledger) setSums(file uint64, chunk int64, sums []byte) {
	if isZero(sums) {
		sums = nil
	}
	x.set(sumsKey(file, chunk), sums)
}

// remove deletes an entry with its sums, or with all below it. It calls check for each entry.
func (x *ledger) remove(key []byte, e held, check func() error) error {
	switch e.Kind {
	case kindDir:
		if err := x.eachChild(e.ID, func(c heldName) error { return x.remove(entryKey(e.ID, c.name), c.held, check) }); err != nil {
			return err
		}
	case kindFile:
		for chunk, _ := x.nextSums(e.ID, 0); chunk != noChunk; chunk, _ = x.nextSums(e.ID, chunk+1) {
			x.setSums(e.ID, chunk, nil)
		}
	}
	if e.Ino != 0 {
		x.set(inodeKey(e.Ino, key), nil)
	}
	x.set(key, nil)
	return check()
}
