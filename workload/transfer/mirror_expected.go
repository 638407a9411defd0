//go:build linux

package transfer

import (
	"context"
	"errors"
	"path"
	"strings"
)

const (
	// auditSize bounds the bytes that a holder reads for one part of an audit. No round runs meanwhile.
	auditSize = 128 << 20
	// auditEntryCost is how many bytes each entry counts towards auditSize, in addition to its content.
	auditEntryCost = 32 << 10
)

// AuditCursor is the position in a tree at which an audit continues. Entries are ordered by name, and the zero value is the
// beginning.
type AuditCursor struct {
	Path  []byte `cbor:"1,keyasint,omitempty"`
	Chunk int64  `cbor:"2,keyasint,omitempty"` // of a file
}

// expectedEntry is the part of a ledger entry that a holder can compare with its own tree in an audit.
type expectedEntry struct {
	Kind    entryKind `cbor:"1,keyasint"`
	Entries int64     `cbor:"2,keyasint,omitempty"` // of a directory
	// Size is the size of a file, or -1 if the file was changing when it was read.
	Size int64 `cbor:"3,keyasint,omitempty"`
	// From and To are the range of chunks, excluding To, for which the following opSums are complete.
	From int64 `cbor:"4,keyasint,omitempty"`
	To   int64 `cbor:"5,keyasint,omitempty"`
	// Meta is the checksum of a symbolic link's target and owner, which is given by UID and GID.
	Meta []byte `cbor:"6,keyasint,omitempty"`
	UID  uint64 `cbor:"7,keyasint,omitempty"`
	GID  uint64 `cbor:"8,keyasint,omitempty"`
}

// auditPageSender sends the entries of the ledger from a cursor on. It reads no file of the home.
type auditPageSender struct {
	*round
	bytesLeft int64
	next      AuditCursor // set with errPartFull
}

var errPartFull = errors.New("the part is full")

// serveAudit sends the key of the sums, one part of the ledger, and the cursor of the next part.
func (r *round) serveAudit(ctx context.Context) {
	part := &auditPageSender{round: r, bytesLeft: r.auditSize}
	last := op{Kind: opHello, Hello: &helloMessage{Audit: &part.next}}
	if err := part.run(ctx); err != nil && !errors.Is(err, errPartFull) {
		last = op{Kind: opFail, Fail: toWireError(err)}
	}
	if r.wire.send(last) == nil {
		_ = r.wire.send(op{Kind: opEnd}) // if this fails, the holder sees an incomplete stream
	}
}

func (p *auditPageSender) run(ctx context.Context) error {
	if !p.ledger.knowsToken(p.hello.Token) {
		return errUnknownToken
	}
	if err := p.ledger.syncToHolderState(ctx, p.hello.Token, func() {}); err != nil {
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

// visit sends an entry and all below it. If resume has names, it begins at that path below the entry.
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
		sums, want.To = p.sumsOf(e.ID, fromChunk)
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

// sumsOf returns opSums for a file's chunks, starting at from: at least one, and as many as fit into this part. It also
// returns the chunk that follows them.
func (p *auditPageSender) sumsOf(file uint64, from int64) (list []op, next int64) {
	for {
		chunk, sums := p.ledger.nextSums(file, from)
		if chunk == noChunk || p.bytesLeft <= 0 && len(list) > 0 {
			return list, chunk
		}
		list, from = append(list, op{Kind: opSums, Off: chunk, Sums: sums}), chunk+1
		p.bytesLeft -= int64(len(sums) / sumSize * blockSize)
	}
}
