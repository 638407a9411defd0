//go:build linux

package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"sync/atomic"
	"syscall"
)

// DamageError means that an audit has found a file of the mirror that differs from what the mirror's rounds have written.
type DamageError struct{ Path, Why string }

func (e *DamageError) Error() string { return fmt.Sprintf("%q %s", e.Path, e.Why) }

// ErrBusy means that the operation must be retried later, because the mirror's files are being read, for example by a
// backup. They cannot be updated or handed over until the reader is done.
var ErrBusy = errors.New("the mirror is being read")

// maxAuditOps is the maximum number of messages accepted in reply to one audit request. It is four times the number of
// entries that fit in one request's work budget, auditBatchBytes.
const maxAuditOps = 4 * auditBatchBytes / auditEntryCost

// AuditChecksums verifies one batch of the mirror's files against the checksums that the home has recorded. It starts at the
// given cursor and returns the next one, whose Path is empty after the last batch. After a *DamageError, the next round
// compares all files and repairs them. Modes, owners and attributes are not checked.
func (m *Mirror) AuditChecksums(ctx context.Context, cfg UpdateConfig, from AuditCursor) (next AuditCursor, err error) {
	ctx, stop := m.contextUntilClosed(ctx)
	defer stop()
	if err := m.roundLock.lock(ctx); err != nil {
		return from, err
	}
	defer m.roundLock.unlock()

	tree, shown, release, err := m.LockForReading(ctx)
	if err != nil {
		return from, err
	}
	defer release()
	state := m.state.Load()
	if shown != state.toMirrorState() {
		return from, ErrBusy
	}

	ops, err := m.fetchExpectedEntries(ctx, cfg, state, from)
	if err != nil {
		return from, err
	}
	root, err := os.OpenRoot(tree)
	if err != nil {
		return from, err
	}
	defer root.Close()
	a := treeAuditor{root, newHasher(ops[0].Hello.Key, new(atomic.Int64))}
	if err := a.compareAll(ctx, ops[1:len(ops)-1]); err != nil {
		m.damaged = m.damaged || errors.As(err, new(*DamageError))
		return from, err
	}
	return *ops[len(ops)-1].Hello.Audit, nil
}

// fetchExpectedEntries fetches from the home the entries and checksums that one part of the mirror should have. The
// first and the last op are of kind opHello: the first carries the checksum key, and the last carries the next cursor.
func (m *Mirror) fetchExpectedEntries(ctx context.Context, cfg UpdateConfig, state *savedState, from AuditCursor) (ops []op, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, m.cfg.Stall, errStalled)
	defer cancel()
	var body bytes.Buffer
	out := newOpWriter(&body)
	if err := errors.Join(out.send(op{Kind: opHello, Hello: &helloMessage{Token: state.Outcome.Token, Audit: &from}}), out.send(op{Kind: opEnd})); err != nil {
		return nil, err
	}

	answer, err := postToHome(ctx, UpdateConfig{Client: cfg.Client, URL: cfg.URL}, state, http.Header{HeaderAudit: {"1"}}, &body)
	if err != nil {
		return nil, err
	}
	defer answer.Close()

	err = readOps(answer, func(o op) error {
		switch {
		case o.Kind == opFail:
			return o.Fail.err()
		case o.Kind != opHello && len(ops) == 0, len(ops) == maxAuditOps:
			return errMalformed
		}
		ops = append(ops, o)
		return nil
	})
	if n := len(ops); err == nil && (n < 2 || ops[0].Hello.Key == nil || ops[n-1].Kind != opHello || ops[n-1].Hello.Audit == nil) {
		err = errMalformed
	}
	return ops, err
}

// treeAuditor compares the mirror's files with the entries that the home expects there.
type treeAuditor struct {
	root   *os.Root
	hasher *blockHasher
}

func (a treeAuditor) compareAll(ctx context.Context, ops []op) error {
	for len(ops) > 0 {
		entry, sums := ops[0], map[int64][]byte{}
		if entry.Kind != opExpected {
			return errMalformed
		}
		for ops = ops[1:]; len(ops) > 0 && ops[0].Kind == opSums; ops = ops[1:] {
			sums[ops[0].Off] = ops[0].Sums
		}

		same, err := a.matchesEntry(ctx, string(entry.Path), entry.Entry, sums)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, fs.ErrPermission): // not damage: an unprivileged agent cannot read every file that it has written
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
			return &DamageError{string(entry.Path), "is missing"}
		case err != nil:
			return &DamageError{string(entry.Path), "cannot be read: " + err.Error()}
		case !same:
			return &DamageError{string(entry.Path), "has changed"}
		}
	}
	return nil
}

func (a treeAuditor) matchesEntry(ctx context.Context, name string, want *auditManifestEntry, sums map[int64][]byte) (same bool, err error) {
	info, err := a.root.Lstat(name)
	switch {
	case err != nil:
		return false, err
	case want.Kind == kindLink && info.Mode().Type() == fs.ModeSymlink:
		target, err := a.root.Readlink(name)
		return bytes.Equal(want.Meta, metadataChecksum(a.hasher.key, attr{UID: want.UID, GID: want.GID}, nil, []byte(target))), err
	case want.Kind == kindDir && info.IsDir(), want.Kind == kindFile && info.Mode().IsRegular():
	default:
		return want.Kind == kindOther, nil // an additional hard link has no checksums of its own
	}

	f, err := a.root.Open(name)
	if err != nil {
		return false, err
	}
	defer f.Close()
	if info.IsDir() {
		var entries int64
		err := eachNameInDir(f, func(string) error { entries++; return nil })
		return entries == want.Entries, err
	}
	if want.Size >= 0 && want.Size != info.Size() {
		return false, nil
	}
	return a.sameContent(ctx, f, info.Size(), want, sums)
}

// sameContent reports whether the chunks from want.From up to want.To of a file have the expected checksums. A chunk without
// an entry in sums must be all zeros.
func (a treeAuditor) sameContent(ctx context.Context, f *os.File, size int64, want *auditManifestEntry, sums map[int64][]byte) (bool, error) {
	for chunk := nextDataChunk(f, max(want.From, 0), size); chunk < want.To; chunk = nextDataChunk(f, chunk+1, size) {
		got, err := a.hasher.hashChunk(ctx, f, chunk, size)
		if err != nil {
			return false, err
		}
		for i := range int64(chunkBlocks) {
			if sumAt(got, i) != sumAt(sums[chunk], i) {
				return false, nil
			}
		}
		delete(sums, chunk)
	}
	return len(sums) == 0, nil
}
