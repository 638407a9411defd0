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

// mirrorFileRecord is what the home knows about one path in a mirror. The zero value means that the mirror lacks the
// path.
type mirrorFileRecord struct {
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
	// Shared is the file's inode number on the holder, if that host has listed the file with several hard links.
	Shared uint64 `cbor:"8,keyasint,omitempty"`
	// Ino is the entry's inode number on the home, by which its path can be looked up (see inodeKey). It is 0 if
	// there is no such lookup key.
	Ino uint64 `cbor:"9,keyasint,omitempty"`
}

// isCurrent reports whether the mirror's entry is known to equal the source file with the attributes a.
func (r *mirrorFileRecord) isCurrent(a attr) bool {
	return r.Kind == a.Kind && r.Have != changeStamp{} && r.Have == a.changeStamp() && r.UID == a.UID && r.GID == a.GID
}

// Names of the index's bbolt buckets (b...), and the keys in the bucket bMeta (k...).
var (
	bContents = []byte("held")  // what the mirror holds: entries, checksums, the inode index and hard link claims
	bUndo     = []byte("undo")  // undo log for bContents: sequence number → key and its earlier value
	bNames    = []byte("names") // hard-linked inodes of the current pass that do not fit into memory
	bMeta     = []byte("round")

	kKey     = []byte("key")     // hash key of the checksums
	kBase    = []byte("base")    // version ID of the last snapshot that the holder has confirmed
	kPending = []byte("pending") // version ID of a snapshot that was sent, but that the holder has not confirmed
)

func numberKey(prefix byte, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{prefix}, n) }

// entryKey returns the database key of a directory entry's mirrorFileRecord. The top directory is "." in directory 0.
func entryKey(dir uint64, name string) []byte { return append(numberKey('e', dir), name...) }

// chunkChecksumsKey returns the database key of a chunk's checksums. A chunk of only zeros has none.
func chunkChecksumsKey(file uint64, chunk int64) []byte {
	return binary.BigEndian.AppendUint64(numberKey('s', file), uint64(chunk))
}

// inodeKey returns the database key that maps an inode of the home to a path. The second argument is the entryKey of
// that path.
func inodeKey(ino uint64, entry []byte) []byte { return append(numberKey('i', ino), entry...) }

// reusedInodeKey returns the database key that records that an inode on the holder is already being reused. Several
// paths there may be hard links to that inode. Only one of them may be updated in place, or their writes would overwrite
// each other.
func reusedInodeKey(mirrorInode uint64) []byte { return numberKey('c', mirrorInode) }

// mirrorIndex is the home's database of what a mirror contains: paths, metadata and block checksums. It lets a round
// find changes without asking the holder. It is never fsynced, so it is discarded after a reboot. Writes are batched
// in a transaction that is always open. After the first error, which is stored, all reads return nothing.
type mirrorIndex struct {
	db      *bbolt.DB
	tx      *bbolt.Tx
	err     error
	writes  int  // number of writes in the open transaction
	batch   int  // number of writes after which the transaction is committed
	changed bool // the records of the mirror's content (bucket bContents) have changed
	logUndo bool // writes to the bucket bContents are recorded in the undo log
}

const (
	mirrorIndexPrefix = "ledger-"
	maxWrites         = 2048
)

// openMirrorIndex opens the home's database of the mirror's contents. The file name includes the boot ID, because the data
// is not fsynced; files from earlier boots are deleted. If startEmpty is true, the current file is deleted too.
func openMirrorIndex(dir, bootID string, writesPerCommit int, startEmpty bool) (*mirrorIndex, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	name := mirrorIndexPrefix + bootID
	list, err := os.ReadDir(dir)
	for _, e := range list {
		if strings.HasPrefix(e.Name(), mirrorIndexPrefix) && (startEmpty || e.Name() != name) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	if err != nil {
		return nil, err
	}
	db, err := openUnsyncedDB(filepath.Join(dir, name), bbolt.Options{})
	if err != nil && !startEmpty {
		return openMirrorIndex(dir, bootID, writesPerCommit, true)
	}
	if err != nil {
		return nil, err
	}
	index := &mirrorIndex{db: db, batch: writesPerCommit}
	index.tx, index.err = db.Begin(true)
	return index, nil
}

// close drops the writes since the last commit.
func (i *mirrorIndex) close() {
	if i.tx != nil {
		_ = i.tx.Rollback() // Rollback fails harmlessly if the transaction has already ended
	}
	i.db.Close()
}

func (i *mirrorIndex) commit() error {
	if i.err == nil && i.writes > 0 {
		if i.writes, i.err = 0, i.tx.Commit(); i.err == nil {
			i.tx, i.err = i.db.Begin(true)
		}
	}
	return i.err
}

// bucket returns the named bbolt bucket. It returns nil if the bucket does not exist, or if an earlier database operation
// has failed.
func (i *mirrorIndex) bucket(name []byte) *bbolt.Bucket {
	if i.err != nil {
		return nil
	}
	return i.tx.Bucket(name)
}

// get returns a value that is valid until the next write.
func (i *mirrorIndex) get(bucket, key []byte) []byte {
	if b := i.bucket(bucket); b != nil {
		return b.Get(key)
	}
	return nil
}

// bucketForWrite returns a bucket for one write, or nil after an error.
func (i *mirrorIndex) bucketForWrite(name []byte) (b *bbolt.Bucket) {
	if i.writes++; i.err == nil {
		b, i.err = i.tx.CreateBucketIfNotExists(name)
	}
	return b
}

// write stores a value, or deletes the key if the value is empty. It does not commit.
func (i *mirrorIndex) write(bucket, key, value []byte) {
	switch b := i.bucketForWrite(bucket); {
	case b == nil:
	case len(value) == 0:
		i.err = b.Delete(key)
	default:
		i.err = b.Put(key, value)
	}
}

// commitIfBatchFull commits the open transaction once it has reached the batch size.
func (i *mirrorIndex) commitIfBatchFull() {
	if i.writes >= i.batch {
		_ = i.commit() // the error is stored, and later calls return it
	}
}

func (i *mirrorIndex) dropBucket(bucket []byte) {
	if i.bucket(bucket) != nil {
		i.writes++
		i.err = i.tx.DeleteBucket(bucket)
	}
}

// nextSequence returns the next number of a bucket.
func (i *mirrorIndex) nextSequence(bucket []byte) (n uint64) {
	if b := i.bucketForWrite(bucket); b != nil {
		b.FillPercent = 0.9 // sequence keys only grow, so pages can be filled densely
		n, i.err = b.NextSequence()
	}
	return n
}

// set writes a key of the bucket bContents, which describes the mirror's content. If logUndo is set, it also saves the old value
// in the undo log.
func (i *mirrorIndex) set(key, value []byte) {
	old := i.get(bContents, key)
	if bytes.Equal(old, value) {
		return
	}
	if i.logUndo {
		record := append(append(binary.BigEndian.AppendUint16(nil, uint16(len(key))), key...), old...)
		i.write(bUndo, numberKey('u', i.nextSequence(bUndo)), record)
	}
	i.changed = true
	i.write(bContents, key, value)
	i.commitIfBatchFull()
}

// hasVersion reports whether the index has the contents of the given mirror version. It covers two versions: those
// before and after the latest round.
func (i *mirrorIndex) hasVersion(versionID []byte) bool {
	return len(versionID) > 0 && (bytes.Equal(versionID, i.get(bMeta, kPending)) || bytes.Equal(versionID, i.get(bMeta, kBase)))
}

// confirmOrRollBackRound settles the previous round, given the version that the holder says it has. If that host
// committed the round, the index keeps the round's changes. Otherwise they are rolled back from the undo log.
func (i *mirrorIndex) confirmOrRollBackRound(ctx context.Context, mirrorVersion []byte, onProgress func()) error {
	if pending := i.get(bMeta, kPending); pending != nil {
		if bytes.Equal(mirrorVersion, pending) {
			i.dropBucket(bUndo)
			i.write(bMeta, kBase, mirrorVersion)
		}
		i.write(bMeta, kPending, nil)
	}

	for b := i.bucket(bUndo); b != nil && b.Sequence() > 0; b = i.bucket(bUndo) {
		n := b.Sequence()
		record := bytes.Clone(b.Get(numberKey('u', n)))
		end := 2 + int(binary.BigEndian.Uint16(record))
		i.err = b.SetSequence(n - 1)
		i.write(bContents, record[2:end], record[end:])
		i.commitIfBatchFull()
		if onProgress(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}

	i.dropBucket(bUndo)
	return i.commit()
}

func (i *mirrorIndex) decodeRecord(b []byte) (e mirrorFileRecord) {
	if b != nil && i.err == nil {
		i.err = cbor.Unmarshal(b, &e)
	}
	return e
}

func (i *mirrorIndex) entry(key []byte) mirrorFileRecord {
	return i.decodeRecord(i.get(bContents, key))
}

func (i *mirrorIndex) setEntry(key []byte, e mirrorFileRecord) {
	if i.err == nil {
		var b []byte
		b, i.err = cbor.Marshal(&e)
		i.set(key, b)
	}
}

// setEntryAndIndexInode stores the record of an entry, and indexes its path by ino, its inode number on the home.
func (i *mirrorIndex) setEntryAndIndexInode(p scanEntry, e mirrorFileRecord, ino uint64) {
	if e.Ino = ino; p.old.Ino != ino {
		if p.old.Ino != 0 {
			i.set(inodeKey(p.old.Ino, p.key), nil)
		}
		i.set(inodeKey(ino, p.key), []byte(p.path))
	}
	i.setEntry(p.key, e)
}

// eachPathOfInode calls f with the paths at which a pass has last seen an inode.
func (i *mirrorIndex) eachPathOfInode(ino uint64, f func(string)) {
	if b := i.bucket(bContents); b != nil {
		c, prefix := b.Cursor(), inodeKey(ino, nil)
		for k, v := c.Seek(prefix); bytes.HasPrefix(k, prefix); k, v = c.Next() {
			f(string(v))
		}
	}
}

// lookup returns the entry of a clean path.
func (i *mirrorIndex) lookup(path string) mirrorFileRecord {
	e := i.entry(entryKey(0, "."))
	if path == "." {
		return e
	}
	for name := range strings.SplitSeq(path, "/") {
		if e.Kind != kindDir {
			return mirrorFileRecord{}
		}
		e = i.entry(entryKey(e.ID, name))
	}
	return e
}

// indexedDirEntry is the index record of a directory entry, together with the entry's name.
type indexedDirEntry struct {
	name string
	mirrorFileRecord
}

// listDirEntries returns up to limit entries of a directory in the order of their names, starting after the given name.
func (i *mirrorIndex) listDirEntries(dirID uint64, afterName string, limit int) (list []indexedDirEntry) {
	b := i.bucket(bContents)
	if b == nil {
		return nil
	}
	c, prefix := b.Cursor(), entryKey(dirID, "")
	for k, v := c.Seek(entryKey(dirID, afterName+"\x00")); bytes.HasPrefix(k, prefix) && len(list) < limit; k, v = c.Next() {
		list = append(list, indexedDirEntry{string(k[len(prefix):]), i.decodeRecord(v)})
	}
	return list
}

// eachChild calls f with the entries of a directory in the order of their names. f may change the index.
func (i *mirrorIndex) eachChild(dir uint64, f func(indexedDirEntry) error) error {
	return i.eachChildAfter(dir, "", f)
}

func (i *mirrorIndex) eachChildAfter(dir uint64, after string, f func(indexedDirEntry) error) error {
	for {
		list := i.listDirEntries(dir, after, pathsPerTxn)
		for _, c := range list {
			if err := f(c); err != nil {
				return err
			}
			after = c.name
		}
		if len(list) < pathsPerTxn {
			return i.err
		}
	}
}

// isNonEmptyDir reports whether path is a non-empty directory in the mirror.
func (i *mirrorIndex) isNonEmptyDir(path string) bool {
	e := i.lookup(path)
	return e.Kind == kindDir && len(i.listDirEntries(e.ID, "", 1)) > 0
}

// nextChunkWithChecksums returns the number and the checksums of a file's next chunk that has checksums, starting at the given chunk. It
// returns noChunk if there is none.
func (i *mirrorIndex) nextChunkWithChecksums(file uint64, from int64) (chunk int64, sums []byte) {
	if b := i.bucket(bContents); b != nil {
		prefix := numberKey('s', file)
		if k, v := b.Cursor().Seek(chunkChecksumsKey(file, from)); bytes.HasPrefix(k, prefix) {
			return int64(binary.BigEndian.Uint64(k[len(prefix):])), bytes.Clone(v)
		}
	}
	return noChunk, nil
}

func (i *mirrorIndex) setChunkChecksums(file uint64, chunk int64, sums []byte) {
	if isZero(sums) {
		sums = nil
	}
	i.set(chunkChecksumsKey(file, chunk), sums)
}

// remove deletes a file's entry with its checksums, or a directory's entry with everything below it. It calls check for each
// entry.
func (i *mirrorIndex) remove(key []byte, e mirrorFileRecord, check func() error) error {
	switch e.Kind {
	case kindDir:
		if err := i.eachChild(e.ID, func(c indexedDirEntry) error { return i.remove(entryKey(e.ID, c.name), c.mirrorFileRecord, check) }); err != nil {
			return err
		}
	case kindFile:
		for chunk, _ := i.nextChunkWithChecksums(e.ID, 0); chunk != noChunk; chunk, _ = i.nextChunkWithChecksums(e.ID, chunk+1) {
			i.setChunkChecksums(e.ID, chunk, nil)
		}
	}
	if e.Ino != 0 {
		i.set(inodeKey(e.Ino, key), nil)
	}
	i.set(key, nil)
	return check()
}
