//go:build linux

package transfer

import (
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// stampGranularity is the coarsest resolution of file timestamps on any file system. Two writes that are closer together
// than this may leave the same timestamp, so timestamps cannot detect changes to a file that was modified so recently.
const stampGranularity = 2 * time.Second

// serveRead answers a read request with the blocks that differ from the receiver's.
func (t *sourceTree) serveRead(in *decoder, out encoder) error {
	requests, err := readQueries[rangeRequest](in)
	if err != nil {
		return err
	}
	for _, req := range requests {
		if err := req.validate(); err != nil {
			return badRequest{err}
		}
	}

	if err := out.flush(); err != nil { // send the headers, so that the other host sees progress
		return err
	}
	for _, req := range requests {
		t.startWriteback(req)
	}

	for _, req := range requests {
		err := t.readFile(req, out)
		switch {
		case errors.As(err, new(sendError)):
			return err
		case isGone(err):
			err = out.send(filePiece{Kind: pieceGone})
		case err != nil:
			err = out.send(filePiece{Kind: pieceFail, Why: causeWithoutPath(err)})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// startWriteback starts the writeback of a file's dirty pages, so that readFile need not
// wait for one file after the other.
func (t *sourceTree) startWriteback(req rangeRequest) {
	if f, err := t.root.OpenFile(string(req.Path), os.O_RDONLY|unix.O_NONBLOCK, 0); err == nil {
		_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE)
		f.Close()
	}
}

func (t *sourceTree) readFile(req rangeRequest, out encoder) error {
	// A pipe may have taken the place of the file: do not wait for its writer.
	f, err := t.root.OpenFile(string(req.Path), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()

	begun := time.Now()
	// A write to mapped memory changes the file's times only if the page is clean. So all pages are written out first, or
	// writes after this read would be overlooked.
	clean := flushDirtyPages(int(f.Fd()))
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	before := t.toAttr(&st)
	if before.Kind != kindFile {
		return unix.ENOTDIR // another type of file has replaced the regular file
	}

	if err := out.send(filePiece{Kind: pieceHead, Attr: &before, Xattrs: readXattrs(int(f.Fd()))}); err != nil {
		return sendError{err}
	}
	d := &blockDiffer{rangeRequest: req, file: f, size: before.Size, out: out}
	if err := d.run(); err != nil {
		return err
	}

	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	tail := filePiece{Kind: pieceTail, Changed: t.toAttr(&st).changeStamp() != before.changeStamp()}
	tail.Racy = tail.Changed || t.volatile || !clean || max(before.Mtime, before.Ctime) > begun.Add(-t.granularity).UnixNano()
	if err := out.send(tail); err != nil {
		return sendError{err}
	}
	return nil
}

// blockDiffer sends the blocks of a file that differ from the other host's.
type blockDiffer struct {
	rangeRequest
	file         *os.File
	size         int64
	out          encoder
	hole         filePiece // the pending hole, which the next block may extend
	silentBlocks int       // blocks that were read since something was sent
}

// maxSilentBlocks is how many blocks may be read before the other host gets a keepalive.
const maxSilentBlocks = 1024

func (d *blockDiffer) run() error {
	end := d.size
	if !d.Rest {
		end = min(end, d.rangeEnd())
	}
	buf := make([]byte, blockSize)
	var extent int64 // end of the current data extent

	for pos := d.Off; pos < end; {
		if pos >= extent {
			var data int64
			data, extent = nextDataExtent(d.file, pos, d.size)
			if data -= data % blockSize; data > pos {
				if err := d.sendHoles(pos, min(data, end)); err != nil {
					return err
				}
				pos = data
				continue
			}
		}

		n, err := d.file.ReadAt(buf[:min(blockSize, d.size-pos)], pos)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if n == 0 {
			break // truncated meanwhile; the file's times show that
		}
		if err := d.sendIfDifferent(pos, buf[:n]); err != nil {
			return err
		}
		if d.silentBlocks++; d.silentBlocks >= maxSilentBlocks {
			if err := d.keepAlive(); err != nil {
				return err
			}
		}
		pos += blockSize
	}
	return d.flushHole()
}

// nextDataExtent returns the offset of the first data at or after pos, and of the hole that follows it. If the file system cannot
// report holes, the whole file counts as data.
func nextDataExtent(f *os.File, pos, size int64) (data, hole int64) {
	data, err := f.Seek(pos, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return size + blockSize, size + blockSize // no data between pos and the end of the file
	}
	if err != nil {
		return pos, size
	}
	hole, err = f.Seek(data, unix.SEEK_HOLE)
	if err != nil || hole <= data {
		hole = size
	}
	return data, hole
}

// sendIfDifferent sends a block if it differs.
func (d *blockDiffer) sendIfDifferent(pos int64, data []byte) error {
	sum := blockChecksum(data)
	if sum == d.sumAt(pos) {
		return nil
	}
	if sum == [sumSize]byte{} {
		return d.extendHole(pos)
	}
	d.silentBlocks = 0
	if err := d.out.send(filePiece{Kind: pieceData, Off: pos, Data: data}); err != nil {
		return sendError{err}
	}
	return nil
}

// keepAlive sends a keepalive to the other host.
func (d *blockDiffer) keepAlive() error {
	d.silentBlocks = 0
	if err := errors.Join(d.out.send(filePiece{Kind: pieceWait}), d.out.flush()); err != nil {
		return sendError{err}
	}
	return nil
}

// sendHoles handles a range that is a hole in the source file. It tells the receiver to zero each block in the range where
// the receiver still has data.
func (d *blockDiffer) sendHoles(from, to int64) error {
	for pos := max(from, d.Off+d.Zeros); pos < min(to, d.rangeEnd()); pos += blockSize {
		if d.sumAt(pos) == [sumSize]byte{} {
			continue
		}
		if err := d.extendHole(pos); err != nil {
			return err
		}
	}
	return nil
}

// extendHole adds a block to the hole that is sent next.
func (d *blockDiffer) extendHole(pos int64) error {
	if d.hole.N > 0 && d.hole.Off+d.hole.N == pos {
		d.hole.N += blockSize
		return nil
	}
	err := d.flushHole()
	d.hole = filePiece{Kind: pieceHole, Off: pos, N: blockSize}
	return err
}

func (d *blockDiffer) flushHole() error {
	if d.hole.N == 0 {
		return nil
	}
	h := d.hole
	d.hole = filePiece{}
	if err := d.out.send(h); err != nil {
		return sendError{err}
	}
	return nil
}
