//go:build linux

package transfer

import (
	"context"
	"encoding/binary"
	"fmt"
	"path"
)

// maxSkipped bounds the names in Result.Skipped.
const maxSkipped = 10

// listTree asks for all directories of the tree, many at a time, and records their
// entries.
func (p *receivePass) listTree(ctx context.Context) error {
	top := [][]byte{[]byte(".")}
	for dirs := top; len(dirs) > 0; {
		if err := p.listDirs(ctx, dirs); err != nil {
			return err
		}
		var err error
		if dirs, err = p.index.popDirs(maxQueries); err != nil {
			return p.dest.wrapDiskError("list", err)
		}
	}
	p.progress.done.Store(p.currentBytes)
	p.progress.total.Store(p.totalBytes)
	return nil
}

// listedPath is a listed directory entry with its path in the tree.
type listedPath struct {
	path []byte
	listedEntry
}

func (p *receivePass) listDirs(ctx context.Context, dirs [][]byte) error {
	resp, err := postQueries(ctx, p.cfg, listEndpoint, dirs)
	if err != nil {
		return err
	}
	defer resp.close()

	var batch []listedPath
	for len(dirs) > 0 {
		var e listedEntry
		if err := resp.next(&e); err != nil {
			return err
		}
		switch {
		case e.Why != "":
			return fmt.Errorf("list %q at the other host: %s", dirs[0], e.Why)
		case e.Attr.Kind == kindGone:
			p.Exact = false
			dirs = dirs[1:]
		case e.Attr.Kind == kindEnd:
			dirs = dirs[1:]
		default:
			if err := checkName(e.Name); err != nil {
				return fmt.Errorf("list %q: %w", dirs[0], err)
			}
			batch = append(batch, listedPath{[]byte(path.Join(string(dirs[0]), string(e.Name))), e})
		}

		if len(batch) == 4*pathsPerTxn || len(dirs) == 0 {
			if err := p.recordListed(batch); err != nil {
				return p.dest.wrapDiskError("list", err)
			}
			batch = batch[:0]
		}
	}
	return resp.expectEOF()
}

// recordListed adds listed entries to the index. Sockets, pipes and devices are only counted as skipped.
func (p *receivePass) recordListed(batch []listedPath) error {
	return p.index.update(func(t indexTxn) error {
		for _, e := range batch {
			if e.Attr.Kind > kindLink {
				if p.SkippedAll++; len(p.Skipped) < maxSkipped {
					p.Skipped = append(p.Skipped, string(e.path))
				}
				continue
			}
			if err := p.recordEntry(t, e); err != nil {
				return err
			}
		}
		return nil
	})
}

func (p *receivePass) recordEntry(t indexTxn, e listedPath) error {
	old, err := t.get(e.path)
	if err != nil {
		return err
	}
	r := indexRecord{
		Pass: p.number, Attr: e.Attr, Target: e.Target, Xattrs: e.Xattrs, Have: old.Have,
		Fresh: old.Fresh || old.Attr.Kind != e.Attr.Kind || old.Attr.Ino != e.Attr.Ino,
	}

	if e.Attr.Kind == kindFile && e.Attr.Links > 1 {
		if r.Primary, err = t.firstPathOfInode(e); err != nil {
			return err
		}
	}
	if r.Primary != nil || e.Attr.Kind == kindDir {
		r.Have = changeStamp{}
	}
	if e.Attr.Kind == kindDir {
		if err := t.pushDir(e.path); err != nil {
			return err
		}
	}

	if old.Pass == p.number { // a directory that changes may list an entry twice
		p.addToTotals(&old, -1)
	}
	p.addToTotals(&r, 1)
	if !r.isCurrent() {
		if err := t.Bucket(bChanged).Put(e.path, nil); err != nil {
			return err
		}
	}
	return t.put(e.path, r)
}

// addToTotals adds a listed file to the byte and file totals of the pass. A sign of -1 subtracts the file.
func (p *receivePass) addToTotals(r *indexRecord, sign int64) {
	if r.Primary != nil || r.Attr.Kind == kindDir {
		return
	}
	p.totalBytes += sign * r.Attr.Used
	if r.isCurrent() {
		p.currentFiles += int(sign)
		p.currentBytes += sign * r.Attr.Used
	} else {
		p.neededBytes += sign * r.Attr.Used
	}
}

// firstPathOfInode returns the path under which this pass first listed a hard-linked file, or nil if e has that path.
func (t indexTxn) firstPathOfInode(e listedPath) ([]byte, error) {
	key := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, e.Attr.Dev), e.Attr.Ino)
	b := t.Bucket(bInodes)
	if first := b.Get(key); first != nil && string(first) != string(e.path) {
		return append([]byte{}, first...), nil
	}
	return nil, b.Put(key, e.path)
}
