//go:build linux

package transfer

import (
	"context"
	"errors"
	"path"
	"strings"
)

const (
	// auditBatchBytes is the batch size, in bytes, for verifying a mirror's checksums. Batches are kept small because the mirror
	// cannot be updated while one is being verified.
	auditBatchBytes = 128 << 20
	// auditEntryCost is how many bytes each entry counts towards auditBatchBytes, in addition to its content.
	auditEntryCost = 32 << 10
)

// AuditCursor is the position in a tree at which an audit continues. Entries are ordered by name, and the zero value is the
// beginning.
type AuditCursor struct {
	Path  []byte `cbor:"1,keyasint,omitempty"`
	Chunk int64  `cbor:"2,keyasint,omitempty"` // number of the chunk at which to continue, if Path is a file
}

// auditManifestEntry describes a file, directory or symlink that a mirror should have. The home sends it during an audit.
type auditManifestEntry struct {
	Kind    entryKind `cbor:"1,keyasint"`
	Entries int64     `cbor:"2,keyasint,omitempty"` // number of entries, for a directory
	// Size is the size of a file, or -1 if the file was changing when it was read.
	Size int64 `cbor:"3,keyasint,omitempty"`
	// From and To are the range of the file's chunks that is audited, excluding To. The opSums messages that follow have all
	// checksums of that range.
	From int64 `cbor:"4,keyasint,omitempty"`
	To   int64 `cbor:"5,keyasint,omitempty"`
	// Meta is set for a symbolic link. It is a checksum over the link's target and the UID and GID fields below.
	Meta []byte `cbor:"6,keyasint,omitempty"`
	UID  uint64 `cbor:"7,keyasint,omitempty"`
	GID  uint64 `cbor:"8,keyasint,omitempty"`
}

// checksumBatchSender sends one batch of the entries and checksums that a mirror should have, so that the holder can
// verify its files. They come from the home's index of the mirror; none of the app's files is read.
type checksumBatchSender struct {
	*roundSender
	bytesLeft int64
	next      AuditCursor // where the next audit request continues; set when errBatchFull is returned
}

var errBatchFull = errors.New("the part is full")

// sendChecksumsForAudit answers an audit request. It sends the checksum key, the expected entries of one part of the mirror, and the
// cursor of the next part.
func (u *roundSender) sendChecksumsForAudit(ctx context.Context) {
	part := &checksumBatchSender{roundSender: u, bytesLeft: u.auditBatchBytes}
	last := op{Kind: opHello, Hello: &helloMessage{Audit: &part.next}}
	if err := part.sendBatch(ctx); err != nil && !errors.Is(err, errBatchFull) {
		last = op{Kind: opFail, Fail: toWireError(err)}
	}
	if u.wire.send(last) == nil {
		_ = u.wire.send(op{Kind: opEnd}) // if this fails, the holder sees an incomplete stream
	}
}

func (s *checksumBatchSender) sendBatch(ctx context.Context) error {
	if !s.mirrorIndex.hasVersion(s.hello.Token) {
		return errUnknownToken
	}
	if err := s.mirrorIndex.confirmOrRollBackRound(ctx, s.hello.Token, func() {}); err != nil {
		return err
	}
	if err := s.wire.send(op{Kind: opHello, Hello: &helloMessage{Key: s.mirrorIndex.get(bMeta, kKey)}}); err != nil {
		return err
	}

	var resume []string
	if from := s.hello.Audit.Path; len(from) > 0 {
		resume = strings.Split(string(from), "/")
	}
	return s.visit(".", s.mirrorIndex.lookup("."), resume, 0)
}

// visit sends the index entry of a file or directory, and recursively all entries below it. To continue an earlier batch,
// pass the components of the path at which that batch stopped, relative to this entry. Everything before that path is
// skipped.
func (s *checksumBatchSender) visit(name string, e mirrorFileRecord, resumePath []string, fromChunk int64) error {
	if len(resumePath) == 0 {
		if err := s.sendEntry(name, e, fromChunk); err != nil {
			return err
		}
	}
	if e.Kind != kindDir {
		return nil
	}

	after := ""
	if len(resumePath) > 0 {
		after = resumePath[0]
		if child := s.mirrorIndex.entry(entryKey(e.ID, after)); child.Kind != kindEnd {
			if err := s.visit(path.Join(name, after), child, resumePath[1:], s.hello.Audit.Chunk); err != nil {
				return err
			}
		}
	}
	return s.mirrorIndex.eachChildAfter(e.ID, after, func(c indexedDirEntry) error { return s.visit(path.Join(name, c.name), c.mirrorFileRecord, nil, 0) })
}

func (s *checksumBatchSender) sendEntry(name string, e mirrorFileRecord, fromChunk int64) error {
	if s.bytesLeft <= 0 {
		s.next = AuditCursor{Path: []byte(name)}
		return errBatchFull
	}
	s.bytesLeft -= auditEntryCost

	want := &auditManifestEntry{Kind: e.Kind}
	var sums []op
	switch e.Kind {
	case kindDir:
		if err := s.mirrorIndex.eachChild(e.ID, func(indexedDirEntry) error { want.Entries++; return nil }); err != nil {
			return err
		}
	case kindLink:
		want.Meta, want.UID, want.GID = e.Meta, e.UID, e.GID
	case kindFile:
		if want.Size, want.From = e.Have.Size, fromChunk; e.Have == (changeStamp{}) {
			want.Size = -1
		}
		sums, want.To = s.fileChecksumMessages(e.ID, fromChunk)
	}

	for _, o := range append([]op{{Kind: opExpected, Path: []byte(name), Entry: want}}, sums...) {
		if err := s.wire.send(o); err != nil {
			return err
		}
	}
	if e.Kind == kindFile && want.To != noChunk {
		s.next = AuditCursor{Path: []byte(name), Chunk: want.To}
		return errBatchFull
	}
	return s.mirrorIndex.err
}

// fileChecksumMessages returns messages with a file's stored checksums, one per chunk, starting at the given chunk. It stops
// when the batch's byte budget is used up, but not before the first message. It also returns the chunk at which to continue,
// or noChunk if the file is complete.
func (s *checksumBatchSender) fileChecksumMessages(fileID uint64, fromChunk int64) (list []op, nextChunk int64) {
	for {
		chunk, sums := s.mirrorIndex.nextChunkWithChecksums(fileID, fromChunk)
		if chunk == noChunk || s.bytesLeft <= 0 && len(list) > 0 {
			return list, chunk
		}
		list, fromChunk = append(list, op{Kind: opSums, Off: chunk, Sums: sums}), chunk+1
		s.bytesLeft -= int64(len(sums) / sumSize * blockSize)
	}
}
