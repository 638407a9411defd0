package consensus

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"go.etcd.io/bbolt"
)

// Parts of the file format of bbolt, which is fixed.
const (
	boltPageHeader   = 16 // size in bytes of a page header: id, flags, count, overflow
	boltElement      = 16 // bytes per element (branch: pos, key size, page; leaf: flags, pos, key size, value size)
	boltBranch       = 0x01
	boltLeaf         = 0x02
	boltBucketFlag   = 0x01
	boltBucketHeader = 16 // size in bytes of a bucket header: root page, sequence
)

var boltOrder = binary.NativeEndian

// checkBolt validates the structure of a bbolt file before the log store uses it. bbolt maps the file and follows its
// pointers, so on a damaged file it panics in its own goroutines, reads beyond the mapping, or never returns.
func checkBolt(path string) error {
	db, err := bbolt.Open(path, fileMode, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if err != nil {
		return err
	}
	defer db.Close()

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	return db.View(func(tx *bbolt.Tx) error { // View itself reads only the file's header, which a checksum protects
		size := int64(db.Info().PageSize)
		if st, err := f.Stat(); err != nil || st.Size() < tx.Size() {
			return errors.Join(err, fmt.Errorf("the file ends before page %d", tx.Size()/size))
		}
		c := boltChecker{file: f, pageSize: size, pages: uint64(tx.Size() / size), seen: map[uint64]bool{}}
		return c.checkTree(uint64(tx.Cursor().Bucket().Root()), &boltKeyOrder{})
	})
}

// boltChecker walks the pages of a bbolt file, and visits each page at most once.
type boltChecker struct {
	file     io.ReaderAt
	pageSize int64 // size of one page in bytes
	pages    uint64
	seen     map[uint64]bool
}

// boltKeyOrder tracks the keys seen in the walk through one bucket, to check that they are in ascending order.
type boltKeyOrder struct {
	least []byte // lower bound for the keys of the current page
	last  []byte // the last key seen in a leaf
}

func (k *boltKeyOrder) acceptIfAscending(key []byte, leaf bool) bool {
	if k.last != nil && bytes.Compare(key, k.last) <= 0 || bytes.Compare(key, k.least) < 0 {
		return false
	}
	if leaf {
		k.last = key
	} else {
		k.least = key
	}
	return true
}

func (c *boltChecker) checkTree(id uint64, keys *boltKeyOrder) error {
	page, err := c.readPage(id)
	if err == nil {
		err = c.checkPage(page, keys)
	}
	if err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	return nil
}

// readPage returns the contents of a page, including its overflow pages.
func (c *boltChecker) readPage(id uint64) ([]byte, error) {
	head := make([]byte, boltPageHeader)
	if id < 2 || id >= c.pages {
		return nil, errors.New("out of range")
	}
	if _, err := c.file.ReadAt(head, int64(id)*c.pageSize); err != nil {
		return nil, err
	}

	overflow := uint64(boltOrder.Uint32(head[12:]))
	if boltOrder.Uint64(head) != id || overflow >= c.pages-id {
		return nil, errors.New("has a wrong header")
	}
	for i := id; i <= id+overflow; i++ {
		if c.seen[i] {
			return nil, errors.New("is used twice")
		}
		c.seen[i] = true
	}

	page := make([]byte, int64(overflow+1)*c.pageSize)
	_, err := c.file.ReadAt(page, int64(id)*c.pageSize)
	return page, err
}

func (c *boltChecker) checkPage(page []byte, keys *boltKeyOrder) error {
	flags, count := boltOrder.Uint16(page[8:]), int(boltOrder.Uint16(page[10:]))
	if flags != boltBranch && flags != boltLeaf || boltPageHeader+count*boltElement > len(page) || flags == boltBranch && count == 0 {
		return errors.New("has a wrong header")
	}
	for i := range count {
		if err := c.checkElement(page, boltPageHeader+i*boltElement, flags == boltLeaf, keys); err != nil {
			return err
		}
	}
	return nil
}

func (c *boltChecker) checkElement(page []byte, offset int, leaf bool, keys *boltKeyOrder) error {
	word := func(i int) int { return int(boltOrder.Uint32(page[offset+4*i:])) }
	pos, keySize, valueSize := word(0), word(1), 0
	if leaf {
		pos, keySize, valueSize = word(1), word(2), word(3)
	}
	if offset+pos+keySize+valueSize > len(page) {
		return errors.New("has an entry that is too long")
	}

	key, value := page[offset+pos:offset+pos+keySize], page[offset+pos+keySize:offset+pos+keySize+valueSize]
	switch {
	case !keys.acceptIfAscending(key, leaf):
		return errors.New("has keys out of order")
	case !leaf:
		return c.checkTree(boltOrder.Uint64(page[offset+8:]), keys)
	case word(0) == 0:
		return nil
	case word(0) != boltBucketFlag || len(value) < boltBucketHeader:
		return errors.New("has an entry of no known kind")
	}

	if root := boltOrder.Uint64(value); root != 0 {
		return c.checkTree(root, &boltKeyOrder{})
	}
	if len(value) < boltBucketHeader+boltPageHeader {
		return errors.New("has a bucket that is too short")
	}
	return c.checkPage(value[boltBucketHeader:], &boltKeyOrder{})
}
