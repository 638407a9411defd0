//go:build linux

package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// hashAhead bounds how many bytes of local files are read and hashed to prepare one request.
const hashAhead = maxSums * blockSize

// fetchChangedEntries makes the directories and symbolic links that are missing, and fetches files.
func (p *receivePass) fetchChangedEntries(ctx context.Context) error {
	return p.index.eachBatch(bChanged, false, func(list []indexItem) error {
		var files []*indexItem
		for i := range list {
			e := &list[i]
			var err error
			switch {
			case e.Attr.Kind == kindDir:
				err = p.dest.makeDir(string(e.path))
			case e.Attr.Kind == kindLink:
				err = p.makeSymlink(e)
			case e.Primary == nil:
				files = append(files, e)
			}
			if err != nil {
				return p.dest.wrapDiskError("write", err)
			}
		}
		return p.fetchFiles(ctx, files)
	})
}

// makeSymlink creates or updates a symbolic link, and records it in the index. The link is never followed.
func (p *receivePass) makeSymlink(e *indexItem) error {
	name := string(e.path)
	if now, err := p.dest.root.Readlink(name); err != nil || now != string(e.Target) {
		if err := p.dest.root.Remove(name); err != nil && !isMissing(err) {
			return err
		}
		if err := p.dest.root.Symlink(string(e.Target), name); err != nil {
			return err
		}
	}
	if o, ok := p.dest.localOwner(e.Attr); ok {
		if err := p.dest.root.Lchown(name, o.UID, o.GID); err != nil {
			return err
		}
	}
	e.Have = e.Attr.changeStamp()
	return p.index.saveItems([]*indexItem{e})
}

// fetchFiles fetches the content of files, as many per request as possible.
func (p *receivePass) fetchFiles(ctx context.Context, files []*indexItem) (err error) {
	if len(files) == 0 {
		return nil
	}

	// Mark the files' content as unknown in the index before any of them changes, in case the pass is interrupted.
	for _, e := range files {
		e.Have = changeStamp{}
	}
	if err := p.index.saveItems(files); err != nil { // persist that these files are no longer known to be up to date
		return p.dest.wrapDiskError("write", err)
	}
	defer func() {
		if e := p.index.saveItems(files); e != nil && err == nil {
			err = p.dest.wrapDiskError("write", e)
		}
	}()

	var open []*incomingFile
	defer func() {
		for _, file := range open {
			file.file.Close()
		}
	}()

	ahead := int64(0)
	for _, e := range files {
		file, err := p.dest.openFile(e)
		if err != nil {
			return p.dest.wrapDiskError("write", err)
		}
		open = append(open, file)
		if ahead += min(file.size, hashAhead); ahead >= hashAhead {
			if err := p.fetchOpenFiles(ctx, open); err != nil {
				return err
			}
			open, ahead = nil, 0
		}
	}

	err = p.fetchOpenFiles(ctx, open)
	open = nil
	return err
}

// incomingFile is a file that is being fetched.
type incomingFile struct {
	*indexItem
	file          *os.File
	size          int64 // size of the local file when it was opened
	requestedUpTo int64 // offset up to which the other host has been asked
	countedBytes  int64 // bytes of the file that already count as progress
	sourceAttr    *attr
	xattr         []xattr
	racy          bool
	done          bool
}

// fetchOpenFiles requests ranges of the open files until all are complete, and closes the files.
func (p *receivePass) fetchOpenFiles(ctx context.Context, open []*incomingFile) error {
	defer func() {
		for _, file := range open {
			file.file.Close()
		}
	}()

	for {
		var wants []rangeRequest
		var asked []*incomingFile
		for _, file := range open {
			if file.done {
				continue
			}
			w, err := file.nextRequest(p.buf)
			if err != nil {
				return p.dest.wrapDiskError("read", err)
			}
			wants, asked = append(wants, w), append(asked, file)
		}

		if len(wants) == 0 {
			return nil
		}
		if err := p.requestRanges(ctx, wants, asked); err != nil {
			return err
		}
	}
}

func (p *receivePass) requestRanges(ctx context.Context, wants []rangeRequest, files []*incomingFile) error {
	resp, err := postQueries(ctx, p.cfg, readEndpoint, wants)
	if err != nil {
		return err
	}
	defer resp.close()
	for i, file := range files {
		if err := p.receiveRange(resp, wants[i], file); err != nil {
			return fmt.Errorf("fetch %q: %w", file.path, err)
		}
	}
	return resp.expectEOF()
}

// nextRequest builds the request for the next part of a file. The request describes the local content: the length of a
// leading hole, and the checksums of the blocks after it.
func (file *incomingFile) nextRequest(buf []byte) (rangeRequest, error) {
	req := rangeRequest{Path: file.path, Off: file.requestedUpTo}
	if file.requestedUpTo < file.size {
		data, _ := nextDataExtent(file.file, file.requestedUpTo, file.size)
		data = min(data-data%blockSize, file.size-file.size%blockSize)
		req.Zeros = max(data-file.requestedUpTo, 0)
	}

	pos := req.Off + req.Zeros
	for ; pos < file.size && len(req.Sums) < maxSums*sumSize; pos += blockSize {
		n, err := file.file.ReadAt(buf[:blockSize], pos)
		if err != nil && !errors.Is(err, io.EOF) {
			return req, err
		}
		sum := blockChecksum(buf[:n])
		req.Sums = append(req.Sums, sum[:]...)
	}
	file.requestedUpTo, req.Rest = pos, pos >= file.size
	return req, nil
}

// receiveRange reads the response to one range request, and writes its pieces to the local file.
func (p *receivePass) receiveRange(resp *response, req rangeRequest, file *incomingFile) error {
	for {
		var msg filePiece
		if err := resp.next(&msg); err != nil {
			return err
		}
		switch msg.Kind {
		case pieceWait:
		case pieceGone:
			p.Exact, file.done = false, true
			return nil
		case pieceFail:
			return fmt.Errorf("read the file at the other host: %s", msg.Why)
		case pieceHead:
			if msg.Attr == nil || msg.Attr.Size < 0 {
				return errors.New("an answer without the size of the file")
			}
			if file.sourceAttr != nil && file.sourceAttr.changeStamp() != msg.Attr.changeStamp() {
				file.racy, p.Exact = true, false
			}
			file.sourceAttr, file.xattr = msg.Attr, msg.Xattrs
		case pieceData, pieceHole:
			if err := p.writePiece(req, file, msg); err != nil {
				return err
			}
		case pieceTail:
			file.racy = file.racy || msg.Racy
			p.Exact = p.Exact && !msg.Changed
			if req.Rest {
				return p.completeFile(file)
			}
			return nil
		default:
			return fmt.Errorf("an answer of unknown kind %d", msg.Kind)
		}
	}
}

// writePiece writes data or a hole to the local file. It fails if the piece lies outside the requested range.
func (p *receivePass) writePiece(req rangeRequest, file *incomingFile, msg filePiece) error {
	n := max(msg.N, int64(len(msg.Data)))
	if file.sourceAttr == nil || msg.Off < req.Off || n <= 0 || msg.Off > file.sourceAttr.Size ||
		!req.Rest && (msg.Off > req.rangeEnd() || n > req.rangeEnd()-msg.Off) {
		return errors.New("an answer that was not asked for")
	}
	if msg.Kind == pieceHole {
		if err := punchHole(file.file, msg.Off, min(n, file.size-msg.Off)); err != nil {
			return p.dest.wrapDiskError("write", err)
		}
		return nil
	}
	if _, err := file.file.WriteAt(msg.Data, msg.Off); err != nil {
		return p.dest.wrapDiskError("write", err)
	}
	p.Received += n
	more := min(n, max(file.Attr.Used-file.countedBytes, 0))
	file.countedBytes += more
	p.progress.done.Add(more)
	return nil
}

// punchHole makes a range of a file zero.
func punchHole(f *os.File, off, n int64) error {
	if n <= 0 {
		return nil // beyond the end of the file everything is zero
	}
	err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, n)
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	for zeros := make([]byte, blockSize); n > 0; n, off = n-blockSize, off+blockSize {
		if _, err := f.WriteAt(zeros[:min(n, blockSize)], off); err != nil {
			return err
		}
	}
	return nil
}

// completeFile gives a fetched file the size, owner, mode and times that it has at the source.
func (p *receivePass) completeFile(file *incomingFile) error {
	file.done = true
	if file.sourceAttr == nil {
		return errors.New("an answer without the size of the file")
	}
	if err := file.file.Truncate(file.sourceAttr.Size); err != nil {
		return p.dest.wrapDiskError("write", err)
	}
	if err := p.dest.setMetadata(file.file, string(file.path), *file.sourceAttr, file.xattr); err != nil {
		return p.dest.wrapDiskError("write", err)
	}

	p.progress.done.Add(file.Attr.Used - file.countedBytes)
	if file.Fresh = false; !file.racy {
		file.Have = file.sourceAttr.changeStamp()
	}
	p.Exact = p.Exact && file.sourceAttr.changeStamp() == file.Attr.changeStamp()
	return nil
}
