//go:build linux

package transfer

import (
	"context"
	"errors"
	"path"
	"strings"
)

const (
	// auditSize is the batch size, in bytes, for verifying a mirror's checksums. Batches are kept small because the mirror
	// cannot be updated while one is being verified.
	auditSize = 128 << 20
	// auditEntryCost is how many bytes each entry counts towards auditSize, in addition to its content.
	auditEntryCost = 32 << 10
)

// AuditCursor is the position in a tree at which an audit continues. Entries are ordered by name, and the zero value is the
// beginning.
type AuditCursor struct {
	Path  []byte `cbor:"1,keyasint,omitempty"`
	Chunk int64  `cbor:"2,keyasint,omitempty"` // number of the chunk at which to continue, if Path is a file
}

// expectedEntry describes a file, directory or symlink that a mirror should have. The source host sends it during an audit.
type expectedEntry struct {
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

// auditPageSender sends one batch of the entries and checksums that a mirror should have, so that the mirror's host can
// verify its files. They come from the source host's index of the mirror; none of the app's files is read.
type auditPageSender struct {
	*round
	bytesLeft int64
	next      AuditCursor // where the next audit request continues; set when errPartFull is returned
}

var errPartFull = errors.New("the part is full")

// serveAudit answers an audit request. It sends the checksum key, the expected entries of one part of the mirror, and the
// cursor of the next part.
func (r *round) serveAudit(ctx context.Context) {
	part := &auditPageSender{round: r, bytesLeft: r.auditSize}
	last := op{Kind: opHello, Hello: &helloMessage{Audit: &part.next}}
	if err := part.run(ctx); err != nil && !errors.Is(err, errPartFull) {
		last = op{Kind: opFail, Fail: toWireError(err)}
	}
	if r.wire.send(last) == nil {
		_ = r.wire.send(op{Kind: opEnd}) // if this fails, the mirror's host sees an incomplete stream
	}
}

func (p *auditPageSender) run(ctx context.Context) error {
	if !p.ledger.knowsMirrorState(p.hello.Token) {
		return errUnknownToken
	}
	if err := p.ledger.syncToMirrorState(ctx, p.hello.Token, func() {}); err != nil {
		return err
	}
	if err := p.wire.send(op{Kind: opHello, Hello: &helloMessage{Key: p.ledger.get(bRound, kKey)}}); err != nil {
		return err
	}

	var resume []string
	if from := p.hello.Audit.Path; len(from) > 0 {
		resume = strings.Split(string(from), "/")
	}
	return p.visit(".", p.ledger.lookup("."), resume, 0)
}

// visit sends the index entry of a file or directory, and recursively all entries below it. To continue an earlier batch,
// pass the components of the path at which that batch stopped, relative to this entry. Everything before that path is
// skipped.
func (p *auditPageSender) visit(name string, e ledgerRecord, resume []string, fromChunk int64) error {
	if len(resume) == 0 {
		if err := p.sendEntry(name, e, fromChunk); err != nil {
			return err
		}
	}
	if e.Kind != kindDir {
		return nil
	}

	after := ""
	if len(resume) > 0 {
		after = resume[0]
		if child := p.ledger.entry(entryKey(e.ID, after)); child.Kind != kindEnd {
			if err := p.visit(path.Join(name, after), child, resume[1:], p.hello.Audit.Chunk); err != nil {
				return err
			}
		}
	}
	return p.ledger.eachChildAfter(e.ID, after, func(c namedEntry) error { return p.visit(path.Join(name, c.name), c.ledgerRecord, nil, 0) })
}

func (p *auditPageSender) sendEntry(name string, e ledgerRecord, fromChunk int64) error {
	if p.bytesLeft <= 0 {
		p.next = AuditCursor{Path: []byte(name)}
		return errPartFull
	}
	p.bytesLeft -= auditEntryCost

	want := &expectedEntry{Kind: e.Kind}
	var sums []op
	switch e.Kind {
	case kindDir:
		if err := p.ledger.eachChild(e.ID, func(namedEntry) error { want.Entries++; return nil }); err != nil {
			return err
		}
	case kindLink:
		want.Meta, want.UID, want.GID = e.Meta, e.UID, e.GID
	case kindFile:
		if want.Size, want.From = e.Have.Size, fromChunk; e.Have == (changeStamp{}) {
			want.Size = -1
		}
		sums, want.To = p.checksumOpsOfFile(e.ID, fromChunk)
	}

	for _, o := range append([]op{{Kind: opExpected, Path: []byte(name), Entry: want}}, sums...) {
		if err := p.wire.send(o); err != nil {
			return err
		}
	}
	if e.Kind == kindFile && want.To != noChunk {
		p.next = AuditCursor{Path: []byte(name), Chunk: want.To}
		return errPartFull
	}
	return p.ledger.err
}

// checksumOpsOfFile returns messages with a file's stored checksums, one per chunk, starting at the given chunk. It stops
// when the batch's byte budget is used up, but not before the first message. It also returns the chunk at which to continue,
// or noChunk if the file is complete.
func (p *auditPageSender) checksumOpsOfFile(file uint64, from int64) (list []op, next int64) {
	for {
		chunk, sums := p.ledger.nextChunkWithChecksums(file, from)
		if chunk == noChunk || p.bytesLeft <= 0 && len(list) > 0 {
			return list, chunk
		}
		list, from = append(list, op{Kind: opSums, Off: chunk, Sums: sums}), chunk+1
		p.bytesLeft -= int64(len(sums) / sumSize * blockSize)
	}
}
