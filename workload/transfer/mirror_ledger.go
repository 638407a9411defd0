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

// ledgerRecord is what the source host knows about one path in a mirror. The zero value means that the mirror lacks the
// path.
type ledgerRecord struct {
	// Kind is the entry's file type. It is kindOther for an entry that must be replaced in the mirror, and for an additional
	// hard link to a file.
	Kind entryKind `cbor:"1,keyasint"`
	// ID is the number under which the index stores this directory's children, or this file's checksums. IDs are never
	// reused.
	ID uint64 `cbor:"2,keyasint,omitempty"`
	// Have holds the size, timestamps and inode that the source file had when it was last sent to the mirror. While they
	// still match, the file need not be read. It is left zero if that test would be unreliable, as for a file that had only
	// just been modified.
	Have changeStamp `cbor:"3,keyasint,omitzero"`
	Meta []byte      `cbor:"4,keyasint,omitempty"` // checksum of the entry's metadata, from metadataChecksum
	// UID and GID are the file's owner, where 0 means "same as the top directory" (see attr). A chown of the top directory
	// can therefore change them, even though the file itself is untouched.
	UID uint64 `cbor:"5,keyasint,omitempty"`
	GID uint64 `cbor:"6,keyasint,omitempty"`
	// Primary is set only for the second and further names of a hard-linked file. It is the file's first path, whose record
	// holds the checksums. Both records have the same ID.
	Primary []byte `cbor:"7,keyasint,omitempty"`
	// Shared is the file's inode number on the mirror's host, if that host has listed the file with several hard links.
	Shared uint64 `cbor:"8,keyasint,omitempty"`
	// Ino is the entry's inode number on the source host, by which its path can be looked up (see inodeKey). It is 0 if
	// there is no such lookup key.
	Ino uint64 `cbor:"9,keyasint,omitempty"`
}

// isCurrent reports whether the mirror's entry is known to equal the source file with the attributes a.
func (e *ledgerRecord) isCurrent(a attr) bool {
	return e.Kind == a.Kind && e.Have != changeStamp{} && e.Have == a.changeStamp() && e.UID == a.UID && e.GID == a.GID
}

// Names of the index's bbolt buckets (b...), and the keys in the bucket bRound (k...).
var (
	bHeld  = []byte("held")  // what the mirror holds: entries, checksums, the inode index and hard link claims
	bUndo  = []byte("undo")  // undo log for bHeld: sequence number → key and its earlier value
	bNames = []byte("names") // hard-linked inodes of the current pass that do not fit into memory
	bRound = []byte("round")

	kKey     = []byte("key")     // hash key of the checksums
	kBase    = []byte("base")    // version ID of the last snapshot that the mirror's host has confirmed
	kPending = []byte("pending") // version ID of a snapshot that was sent, but that the mirror's host has not confirmed
)

func numberKey(prefix byte, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{prefix}, n) }

// entryKey returns the database key of a directory entry's ledgerRecord. The top directory is "." in directory 0.
func entryKey(dir uint64, name string) []byte { return append(numberKey('e', dir), name...) }

// chunkChecksumsKey returns the database key of a chunk's checksums. A chunk of only zeros has none.
func chunkChecksumsKey(file uint64, chunk int64) []byte {
	return binary.BigEndian.AppendUint64(numberKey('s', file), uint64(chunk))
}

// inodeKey returns the database key that maps an inode of the source host to a path. The second argument is the entryKey of
// that path.
func inodeKey(ino uint64, entry []byte) []byte { return append(numberKey('i', ino), entry...) }

// inodeClaimKey returns the database key that records that an inode on the mirror's host is already being reused. Several
// paths there may be hard links to that inode. Only one of them may be updated in place, or their writes would overwrite
// each other.
func inodeClaimKey(shared uint64) []byte { return numberKey('c', shared) }

// ledger is the source host's database of what a mirror contains: paths, metadata and block checksums. It lets an update
// find changes without asking the mirror's host. It is never fsynced, so it is discarded after a reboot. Writes are batched
// in a transaction that is always open. After the first error, which is stored, all reads return nothing.
type ledger struct {
	db      *bbolt.DB
	tx      *bbolt.Tx
	err     error
	writes  int  // number of writes in the open transaction
	batch   int  // number of writes after which the transaction is committed
	changed bool // the records of the mirror's content (bucket bHeld) have changed
	logUndo bool // writes to the bucket bHeld are recorded in the undo log
}

const (
	ledgerPrefix = "ledger-"
	maxWrites    = 2048
)

// openLedger opens the source host's database of the mirror's contents. The file name includes the boot ID, because the data
// is not fsynced; files from earlier boots are deleted. If startEmpty is true, the current file is deleted too.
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
	db, err := openUnsyncedDB(filepath.Join(dir, name), bbolt.Options{})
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
func (l *ledger) close() {
	if l.tx != nil {
		_ = l.tx.Rollback() // Rollback fails harmlessly if the transaction has already ended
	}
	l.db.Close()
}

func (l *ledger) commit() error {
	if l.err == nil && l.writes > 0 {
		if l.writes, l.err = 0, l.tx.Commit(); l.err == nil {
			l.tx, l.err = l.db.Begin(true)
		}
	}
	return l.err
}

// bucket returns the named bbolt bucket. It returns nil if the bucket does not exist, or if an earlier database operation
// has failed.
func (l *ledger) bucket(name []byte) *bbolt.Bucket {
	if l.err != nil {
		return nil
	}
	return l.tx.Bucket(name)
}

// get returns a value that is valid until the next write.
func (l *ledger) get(bucket, key []byte) []byte {
	if b := l.bucket(bucket); b != nil {
		return b.Get(key)
	}
	return nil
}

// bucketForWrite returns a bucket for one write, or nil after an error.
func (l *ledger) bucketForWrite(name []byte) (b *bbolt.Bucket) {
	if l.writes++; l.err == nil {
		b, l.err = l.tx.CreateBucketIfNotExists(name)
	}
	return b
}

// write stores a value, or deletes the key if the value is empty. It does not commit.
func (l *ledger) write(bucket, key, value []byte) {
	switch b := l.bucketForWrite(bucket); {
	case b == nil:
	case len(value) == 0:
		l.err = b.Delete(key)
	default:
		l.err = b.Put(key, value)
	}
}

// commitIfLarge commits the open transaction once it has reached the batch size.
func (l *ledger) commitIfLarge() {
	if l.writes >= l.batch {
		_ = l.commit() // the error is stored, and later calls return it
	}
}

func (l *ledger) dropBucket(bucket []byte) {
	if l.bucket(bucket) != nil {
		l.writes++
		l.err = l.tx.DeleteBucket(bucket)
	}
}

// nextSequence returns the next number of a bucket.
func (l *ledger) nextSequence(bucket []byte) (n uint64) {
	if b := l.bucketForWrite(bucket); b != nil {
		b.FillPercent = 0.9 // sequence keys only grow, so pages can be filled densely
		n, l.err = b.NextSequence()
	}
	return n
}

// set writes a key of the bucket bHeld, which describes the mirror's content. If logUndo is set, it also saves the old value
// in the undo log.
func (l *ledger) set(key, value []byte) {
	old := l.get(bHeld, key)
	if bytes.Equal(old, value) {
		return
	}
	if l.logUndo {
		record := append(append(binary.BigEndian.AppendUint16(nil, uint16(len(key))), key...), old...)
		l.write(bUndo, numberKey('u', l.nextSequence(bUndo)), record)
	}
	l.changed = true
	l.write(bHeld, key, value)
	l.commitIfLarge()
}

// knowsMirrorState reports whether the index has the contents of the given mirror version. It covers two versions: those
// before and after the latest update.
func (l *ledger) knowsMirrorState(token []byte) bool {
	return len(token) > 0 && (bytes.Equal(token, l.get(bRound, kPending)) || bytes.Equal(token, l.get(bRound, kBase)))
}

// syncToMirrorState settles the previous update, given the version that the mirror's host says it has. If that host
// committed the update, the index keeps the update's changes. Otherwise they are rolled back from the undo log.
func (l *ledger) syncToMirrorState(ctx context.Context, token []byte, tick func()) error {
	if pending := l.get(bRound, kPending); pending != nil {
		if bytes.Equal(token, pending) {
			l.dropBucket(bUndo)
			l.write(bRound, kBase, token)
		}
		l.write(bRound, kPending, nil)
	}

	for b := l.bucket(bUndo); b != nil && b.Sequence() > 0; b = l.bucket(bUndo) {
		n := b.Sequence()
		record := bytes.Clone(b.Get(numberKey('u', n)))
		end := 2 + int(binary.BigEndian.Uint16(record))
		l.err = b.SetSequence(n - 1)
		l.write(bHeld, record[2:end], record[end:])
		l.commitIfLarge()
		if tick(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}

	l.dropBucket(bUndo)
	return l.commit()
}

func (l *ledger) decode(b []byte) (e ledgerRecord) {
	if b != nil && l.err == nil {
		l.err = cbor.Unmarshal(b, &e)
	}
	return e
}

func (l *ledger) entry(key []byte) ledgerRecord { return l.decode(l.get(bHeld, key)) }

func (l *ledger) setEntry(key []byte, e ledgerRecord) {
	if l.err == nil {
		var b []byte
		b, l.err = cbor.Marshal(&e)
		l.set(key, b)
	}
}

// setEntryAndIndexInode stores the record of an entry, and indexes its path by ino, its inode number on the source host.
func (l *ledger) setEntryAndIndexInode(p scanEntry, e ledgerRecord, ino uint64) {
	if e.Ino = ino; p.old.Ino != ino {
		if p.old.Ino != 0 {
			l.set(inodeKey(p.old.Ino, p.key), nil)
		}
		l.set(inodeKey(ino, p.key), []byte(p.path))
	}
	l.setEntry(p.key, e)
}

// eachPathOfInode calls f with the paths at which a pass has last seen an inode.
func (l *ledger) eachPathOfInode(ino uint64, f func(string)) {
	if b := l.bucket(bHeld); b != nil {
		c, prefix := b.Cursor(), inodeKey(ino, nil)
		for k, v := c.Seek(prefix); bytes.HasPrefix(k, prefix); k, v = c.Next() {
			f(string(v))
		}
	}
}

// lookup returns the entry of a clean path.
func (l *ledger) lookup(path string) ledgerRecord {
	e := l.entry(entryKey(0, "."))
	if path == "." {
		return e
	}
	for name := range strings.SplitSeq(path, "/") {
		if e.Kind != kindDir {
			return ledgerRecord{}
		}
		e = l.entry(entryKey(e.ID, name))
	}
	return e
}

// namedEntry is the index record of a directory entry, together with the entry's name.
type namedEntry struct {
	name string
	ledgerRecord
}

// children returns up to n entries of a directory in the order of their names, starting after the given name.
func (l *ledger) children(dir uint64, after string, n int) (list []namedEntry) {
	b := l.bucket(bHeld)
	if b == nil {
		return nil
	}
	c, prefix := b.Cursor(), entryKey(dir, "")
	for k, v := c.Seek(entryKey(dir, after+"\x00")); bytes.HasPrefix(k, prefix) && len(list) < n; k, v = c.Next() {
		list = append(list, namedEntry{string(k[len(prefix):]), l.decode(v)})
	}
	return list
}

// eachChild calls f with the entries of a directory in the order of their names. f may change the index.
func (l *ledger) eachChild(dir uint64, f func(namedEntry) error) error {
	return l.eachChildAfter(dir, "", f)
}

func (l *ledger) eachChildAfter(dir uint64, after string, f func(namedEntry) error) error {
	for {
		list := l.children(dir, after, pathsPerTxn)
		for _, c := range list {
			if err := f(c); err != nil {
				return err
			}
			after = c.name
		}
		if len(list) < pathsPerTxn {
			return l.err
		}
	}
}

// isNonEmptyDir reports whether path is a non-empty directory in the mirror.
func (l *ledger) isNonEmptyDir(path string) bool {
	e := l.lookup(path)
	return e.Kind == kindDir && len(l.children(e.ID, "", 1)) > 0
}

// nextChunkWithChecksums returns the number and the checksums of a file's next chunk that has checksums, starting at the given chunk. It
// returns noChunk if there is none.
func (l *ledger) nextChunkWithChecksums(file uint64, from int64) (chunk int64, sums []byte) {
	if b := l.bucket(bHeld); b != nil {
		prefix := numberKey('s', file)
		if k, v := b.Cursor().Seek(chunkChecksumsKey(file, from)); bytes.HasPrefix(k, prefix) {
			return int64(binary.BigEndian.Uint64(k[len(prefix):])), bytes.Clone(v)
		}
	}
	return noChunk, nil
}

func (l *ledger) setChunkChecksums(file uint64, chunk int64, sums []byte) {
	if isZero(sums) {
		sums = nil
	}
	l.set(chunkChecksumsKey(file, chunk), sums)
}

// remove deletes a file's entry with its checksums, or a directory's entry with everything below it. It calls check for each
// entry.
func (l *ledger) remove(key []byte, e ledgerRecord, check func() error) error {
	switch e.Kind {
	case kindDir:
		if err := l.eachChild(e.ID, func(c namedEntry) error { return l.remove(entryKey(e.ID, c.name), c.ledgerRecord, check) }); err != nil {
			return err
		}
	case kindFile:
		for chunk, _ := l.nextChunkWithChecksums(e.ID, 0); chunk != noChunk; chunk, _ = l.nextChunkWithChecksums(e.ID, chunk+1) {
			l.setChunkChecksums(e.ID, chunk, nil)
		}
	}
	if e.Ino != 0 {
		l.set(inodeKey(e.Ino, key), nil)
	}
	l.set(key, nil)
	return check()
}
