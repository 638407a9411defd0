//go:build linux

package transfer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"
	"go.etcd.io/bbolt"
)

// indexRecord is the entry of one path in the index of a Receiver.
type indexRecord struct {
	Pass uint64 `cbor:"1,keyasint"` // number of the last pass that listed the path
	Attr attr   `cbor:"2,keyasint"` // the source's metadata for the path, as last listed
	// Have identifies the version of the source file that was last copied here, by its size, times and inode. It is zero if
	// unknown, and is cleared before the local file is modified.
	Have changeStamp `cbor:"3,keyasint,omitzero"`
	// Fresh means that the path has a new inode at the source. If the local file has other hard links, it must be replaced
	// and not written in place.
	Fresh   bool    `cbor:"4,keyasint,omitempty"`
	Primary []byte  `cbor:"5,keyasint,omitempty"` // the path that this one is a hard link to
	Target  []byte  `cbor:"6,keyasint,omitempty"`
	Xattrs  []xattr `cbor:"7,keyasint,omitempty"`
}

// isCurrent reports whether the local content matches the last listing of the source.
func (r *indexRecord) isCurrent() bool {
	return r.Have != changeStamp{} && r.Have == r.Attr.changeStamp()
}

// fileIndex keeps the state of each file on disk, so that memory does not grow with
// the number of files. It is written without syncs, so it is valid for one boot
// only.
type fileIndex struct{ db *bbolt.DB }

// Buckets of the index. Every bucket except "entries" is emptied at the start of a pass.
var (
	bEntries = []byte("entries") // path → record
	bChanged = []byte("changed") // paths that need work
	bTodo    = []byte("todo")    // sequence number → directory that is still to be visited
	bInodes  = []byte("inodes")  // inode of a hard-linked file → the path that was listed first
	bStale   = []byte("doomed")  // local paths that the source no longer has
	buckets  = [][]byte{bEntries, bChanged, bTodo, bInodes, bStale}
)

const indexPrefix = "index-"

// openFileIndex opens the index file in dir that belongs to this boot and to the tree with this inode number. It removes all
// other index files.
func openFileIndex(dir, boot string, tree uint64) (*fileIndex, error) {
	name := fmt.Sprintf("%s%s-%x", indexPrefix, boot, tree)
	list, err := os.ReadDir(dir)
	for _, e := range list {
		if strings.HasPrefix(e.Name(), indexPrefix) && e.Name() != name {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	if err != nil {
		return nil, err
	}
	db, err := openUnsyncedDB(filepath.Join(dir, name), bbolt.Options{NoFreelistSync: true})
	if err != nil {
		return nil, err
	}
	return &fileIndex{db}, nil
}

// openUnsyncedDB opens a bbolt database with fsync disabled. If the file is shorter than four pages, it is recreated. A full
// disk can leave such a file, and bbolt would crash the process on opening it.
func openUnsyncedDB(path string, o bbolt.Options) (*bbolt.DB, error) {
	if st, err := os.Stat(path); err == nil && st.Size() < 4*int64(os.Getpagesize()) {
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	o.Timeout, o.NoSync, o.NoGrowSync, o.NoStatistics, o.FreelistType = time.Second, true, true, true, bbolt.FreelistMapType
	return bbolt.Open(path, 0o600, &o)
}

// beginPass clears the working state of the previous pass, and returns the number of the new one. If clearFileRecords is
// true, it also discards what is known about each file.
func (idx *fileIndex) beginPass(clearFileRecords bool) (pass uint64, err error) {
	return pass, idx.db.Update(func(tx *bbolt.Tx) error {
		for i, name := range buckets {
			if tx.Bucket(name) != nil && (i > 0 || clearFileRecords) {
				if err := tx.DeleteBucket(name); err != nil {
					return err
				}
			}
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}
		pass, err = tx.Bucket(bEntries).NextSequence()
		return err
	})
}

func (idx *fileIndex) update(f func(t indexTxn) error) error {
	return idx.db.Update(func(tx *bbolt.Tx) error { return f(indexTxn{tx}) })
}

func (idx *fileIndex) view(f func(t indexTxn) error) error {
	return idx.db.View(func(tx *bbolt.Tx) error { return f(indexTxn{tx}) })
}

// indexTxn is a transaction on the index.
type indexTxn struct{ *bbolt.Tx }

// get returns the record of a path, or the zero record.
func (t indexTxn) get(path []byte) (r indexRecord, err error) {
	b := t.Bucket(bEntries).Get(path)
	if b == nil {
		return r, nil
	}
	return r, cbor.Unmarshal(b, &r)
}

func (t indexTxn) put(path []byte, r indexRecord) error {
	b, err := cbor.Marshal(r)
	if err != nil {
		return err
	}
	return t.Bucket(bEntries).Put(path, b)
}

// pushDir adds a directory to the queue of directories to visit.
func (t indexTxn) pushDir(dir []byte) error {
	todo := t.Bucket(bTodo)
	n, err := todo.NextSequence()
	if err != nil {
		return err
	}
	return todo.Put(binary.BigEndian.AppendUint64(nil, n), dir)
}

// popDirs takes up to n directories from the queue of directories to visit.
func (idx *fileIndex) popDirs(n int) (dirs [][]byte, err error) {
	return dirs, idx.update(func(t indexTxn) error {
		c := t.Bucket(bTodo).Cursor()
		for k, v := c.First(); k != nil && len(dirs) < n; k, v = c.First() {
			dirs = append(dirs, bytes.Clone(v))
			if err := c.Delete(); err != nil {
				return err
			}
		}
		return nil
	})
}

// indexItem is a path with its record.
type indexItem struct {
	path []byte
	indexRecord
}

// pathsPerTxn is how many paths one transaction handles.
const pathsPerTxn = 256

// eachBatch calls f with batches of a bucket's paths, in key order or backwards. A directory comes before its entries, or
// after them if backwards.
func (idx *fileIndex) eachBatch(bucket []byte, backwards bool, f func([]indexItem) error) error {
	var last []byte
	for {
		var list []indexItem
		err := idx.view(func(t indexTxn) error {
			c := t.Bucket(bucket).Cursor()
			for k := seekAfter(c, last, backwards); k != nil && len(list) < pathsPerTxn; k = stepCursor(c, backwards) {
				r, err := t.get(k)
				if err != nil {
					return err
				}
				list = append(list, indexItem{bytes.Clone(k), r})
			}
			return nil
		})

		if err != nil || len(list) == 0 {
			return err
		}
		last = list[len(list)-1].path
		if err := f(list); err != nil {
			return err
		}
	}
}

// seekAfter moves the cursor one step past lastKey, forwards or backwards, and returns the key there. If lastKey is nil, it
// moves to the first key in that direction.
func seekAfter(c *bbolt.Cursor, lastKey []byte, backwards bool) []byte {
	if lastKey == nil && backwards {
		k, _ := c.Last()
		return k
	}
	k, _ := c.Seek(lastKey)
	switch {
	case lastKey == nil:
		return k
	case backwards && k == nil:
		k, _ = c.Last()
		return k
	case backwards || bytes.Equal(k, lastKey):
		return stepCursor(c, backwards)
	}
	return k
}

func stepCursor(c *bbolt.Cursor, backwards bool) []byte {
	if backwards {
		k, _ := c.Prev()
		return k
	}
	k, _ := c.Next()
	return k
}

// invalidateSubtree invalidates the recorded content of a path and of everything below it.
func (idx *fileIndex) invalidateSubtree(path []byte, pass uint64) error {
	below := append(bytes.Clone(path), '/')
	key := path

	for key != nil {
		err := idx.update(func(t indexTxn) error {
			c := t.Bucket(bEntries).Cursor()
			for range pathsPerTxn {
				k, _ := c.Seek(key)
				if bytes.Equal(key, path) && !bytes.Equal(k, path) {
					k, _ = c.Seek(below)
				}
				if k == nil || !bytes.Equal(k, path) && !bytes.HasPrefix(k, below) {
					key = nil
					return nil
				}

				k = bytes.Clone(k)
				if err := t.invalidate(k, pass); err != nil {
					return err
				}
				if key = append(k, 0); bytes.Equal(k, path) {
					key = below
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// invalidate invalidates the recorded content of one path.
func (t indexTxn) invalidate(path []byte, pass uint64) error {
	r, err := t.get(path)
	if err != nil {
		return err
	}
	if r.Pass != pass {
		return t.Bucket(bEntries).Delete(path)
	}
	r.Have = changeStamp{}
	return t.put(path, r)
}

func (idx *fileIndex) saveItems(files []*indexItem) error {
	return idx.update(func(t indexTxn) error {
		for _, e := range files {
			if err := t.put(e.path, e.indexRecord); err != nil {
				return err
			}
		}
		return nil
	})
}
