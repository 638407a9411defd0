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

// record is the index entry of one path.
type record struct {
	Pass uint64 `cbor:"1,keyasint"` // in which it was seen last
	Attr attr   `cbor:"2,keyasint"` // as it was then
	// Have is the stamp of the content that is here, zero if that is not known. It is zero
	// on the disk before the content changes.
	Have stamp `cbor:"3,keyasint,omitzero"`
	// Fresh means that the local file may be hard-linked to a file that is separate
	// at the source.
	Fresh   bool    `cbor:"4,keyasint,omitempty"`
	Primary []byte  `cbor:"5,keyasint,omitempty"` // the path that this one is a hard link to
	Target  []byte  `cbor:"6,keyasint,omitempty"`
	Xattrs  []xattr `cbor:"7,keyasint,omitempty"`
}

// current reports whether the content that is here is that of the last listing.
func (r *record) current() bool { return r.Have != stamp{} && r.Have == r.Attr.stamp() }

// index keeps the state of each file on disk, so that memory does not grow with
// the number of files. It is written without syncs, so it is valid for one boot
// only.
type index struct{ db *bbolt.DB }

// Buckets of the index. All but entries are of one pass.
var (
	bEntries = []byte("entries") // path → record
	bChanged = []byte("changed") // paths that need work
	bTodo    = []byte("todo")    // directories that were not looked at yet, by number
	bInodes  = []byte("inodes")  // of files with hard links → the path that was seen first
	bDoomed  = []byte("doomed")  // local paths that the source no longer has
	buckets  = [][]byte{bEntries, bChanged, bTodo, bInodes, bDoomed}
)

const indexPrefix = "index-"

// openIndex opens the index for the tree in a directory that was made at this boot, and
// removes all others.
func openIndex(dir, boot string, tree uint64) (*index, error) {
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
	db, err := openScratch(filepath.Join(dir, name), bbolt.Options{NoFreelistSync: true})
	if err != nil {
		return nil, err
	}
	return &index{db}, nil
}

// openScratch opens a database that is never flushed. It replaces a file whose first four pages a full
// disk has cut short, because bbolt would read past its end and crash the process.
func openScratch(path string, o bbolt.Options) (*bbolt.DB, error) {
	if st, err := os.Stat(path); err == nil && st.Size() < 4*int64(os.Getpagesize()) {
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	o.Timeout, o.NoSync, o.NoGrowSync, o.NoStatistics, o.FreelistType = time.Second, true, true, true, bbolt.FreelistMapType
	return bbolt.Open(path, 0o600, &o)
}

// begin empties the buckets of the previous pass, and also the records if forget
// is set. It returns the number of the new pass.
func (x *index) begin(forget bool) (pass uint64, err error) {
	return pass, x.db.Update(func(tx *bbolt.Tx) error {
		for i, name := range buckets {
			if tx.Bucket(name) != nil && (i > 0 || forget) {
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

func (x *index) update(f func(t txn) error) error {
	return x.db.Update(func(tx *bbolt.Tx) error { return f(txn{tx}) })
}

func (x *index) view(f func(t txn) error) error {
	return x.db.View(func(tx *bbolt.Tx) error { return f(txn{tx}) })
}

// txn is a transaction on the index.
type txn struct{ *bbolt.Tx }

// get returns the record of a path, or the zero record.
func (t txn) get(path []byte) (r record, err error) {
	b := t.Bucket(bEntries).Get(path)
	if b == nil {
		return r, nil
	}
	return r, cbor.Unmarshal(b, &r)
}

func (t txn) put(path []byte, r record) error {
	b, err := cbor.Marshal(r)
	if err != nil {
		return err
	}
	return t.Bucket(bEntries).Put(path, b)
}

// push adds a directory to those that are to be looked at.
func (t txn) push(dir []byte) error {
	todo := t.Bucket(bTodo)
	n, err := todo.NextSequence()
	if err != nil {
		return err
	}
	return todo.Put(binary.BigEndian.AppendUint64(nil, n), dir)
}

// pop takes up to n directories that are to be looked at.
func (x *index) pop(n int) (dirs [][]byte, err error) {
	return dirs, x.update(func(t txn) error {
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

// item is a path with its record.
type item struct {
	path []byte
	record
}

// step is how many paths are looked at in one transaction.
const step = 256

// each calls f with the paths of a bucket, some at a time, in their order or
// backwards. A directory comes before its entries, or after them if backwards.
func (x *index) each(bucket []byte, backwards bool, f func([]item) error) error {
	var last []byte
	for {
		var list []item
		err := x.view(func(t txn) error {
			c := t.Bucket(bucket).Cursor()
			for k := from(c, last, backwards); k != nil && len(list) < step; k = next(c, backwards) {
				r, err := t.get(k)
				if err != nil {
					return err
				}
				list = append(list, item{bytes.Clone(k), r})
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

// from moves a cursor to the first key after last.
func from(c *bbolt.Cursor, last []byte, backwards bool) []byte {
	if last == nil && backwards {
		k, _ := c.Last()
		return k
	}
	k, _ := c.Seek(last)
	switch {
	case last == nil:
		return k
	case backwards && k == nil:
		k, _ = c.Last()
		return k
	case backwards || bytes.Equal(k, last):
		return next(c, backwards)
	}
	return k
}

func next(c *bbolt.Cursor, backwards bool) []byte {
	if backwards {
		k, _ := c.Prev()
		return k
	}
	k, _ := c.Next()
	return k
}

// forget invalidates the recorded content of a path and of everything below it.
func (x *index) forget(path []byte, pass uint64) error {
	below := append(bytes.Clone(path), '/')
	key := path
	for key != nil {
		err := x.update(func(t txn) error {
			c := t.Bucket(bEntries).Cursor()
			for range step {
				k, _ := c.Seek(key)
				if bytes.Equal(key, path) && !bytes.Equal(k, path) {
					k, _ = c.Seek(below)
				}
				if k == nil || !bytes.Equal(k, path) && !bytes.HasPrefix(k, below) {
					key = nil
					return nil
				}
				k = bytes.Clone(k)
				if err := t.drop(k, pass); err != nil {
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

// drop invalidates the recorded content of one path.
func (t txn) drop(path []byte, pass uint64) error {
	r, err := t.get(path)
	if err != nil {
		return err
	}
	if r.Pass != pass {
		return t.Bucket(bEntries).Delete(path)
	}
	r.Have = stamp{}
	return t.put(path, r)
}

func (x *index) save(files []*item) error {
	return x.update(func(t txn) error {
		for _, e := range files {
			if err := t.put(e.path, e.record); err != nil {
				return err
			}
		}
		return nil
	})
}
