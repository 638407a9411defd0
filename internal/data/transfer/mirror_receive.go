//go:build linux

package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// roundReceiver is the receiving side of one round. It sends the request, and stores and commits the ops that
// come back.
type roundReceiver struct {
	*Mirror
	last        *savedState // the mirror's previous complete snapshot; nil if it has none yet
	next        savedState
	sendListing bool // the request includes a listing of the mirror's files

	dir     *os.File   // the mirror's directory, MirrorConfig.Dir, opened
	direct  *opApplier // for the initial sync only: writes files directly, bypassing the journal
	journal *os.File   // this round's journal file; nil until an op is written to it
	out     *opWriter

	listedBytes     int64 // disk usage of the mirror's existing files, if a listing of them was sent
	announced       bool  // the home has announced the tree's size, in its first opProgress
	neededBytes     int64 // bytes that applying the journal may take
	neededInodes    int64 // inodes that applying the journal may take
	largestFile     int64 // size of the largest file in the journal
	untilSpaceCheck int64 // bytes that may still be written before the next check of the free space
}

// begin gets the mirror ready to receive a round. If the mirror's files must be listed, all earlier rounds have to be
// applied first. That can mean waiting for a backup to finish reading the files.
func (u *roundReceiver) begin(ctx context.Context) error {
	for {
		if err := u.diskLock.lock(ctx); err != nil {
			return err
		}
		ready, err := u.prepare(ctx)
		u.diskLock.unlock()
		if ready || err != nil {
			return err
		}
		if awake := u.readersDone(); awake != nil {
			select {
			case <-awake:
			case <-ctx.Done():
			}
		}
	}
}

// prepare opens or creates the mirror's directory, and determines the snapshot on which the round builds. It returns false
// if the caller must wait and retry: a file listing is needed, but a reader keeps earlier rounds from being applied.
func (u *roundReceiver) prepare(ctx context.Context) (ready bool, err error) {
	if err := u.applyQueuedJournals(ctx); err != nil {
		return false, err
	}

	u.last = u.state.Load()
	list := u.sendListing || u.last == nil || u.last.Owner != u.next.Owner
	if list && len(u.queuedJournals) > 0 {
		return false, nil
	}
	u.sendListing = list

	if u.last != nil {
		u.next.Tree, u.next.Journal = u.last.Tree, u.last.Journal
	} else if err := u.makeTree(); err != nil {
		return false, u.wrapDiskError("make the mirror", err)
	}
	if u.dir, err = os.Open(u.cfg.Dir); err == nil {
		err = u.removeUncommittedJournals()
	}
	return true, u.wrapDiskError("open the mirror", err)
}

func (u *roundReceiver) makeTree() (err error) {
	// An earlier change to the state file may not have reached the disk. Delete the file durably now, or after a crash it
	// could make the half-filled directory look like a complete snapshot.
	if u.stateFileUncertain {
		if err := u.saveState(nil); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(u.treeDir(), 0o700); err != nil {
		return err
	}
	if u.next.Tree, err = identifyDir(u.treeDir()); err != nil {
		return err
	}
	a, err := newApplier(u.treeDir(), u.next.Owner)
	if err == nil {
		u.direct = a
	}
	return err
}

// close removes the journal if it was not committed.
func (u *roundReceiver) close() {
	if u.direct != nil {
		u.direct.close()
	}
	if u.dir != nil {
		u.dir.Close()
	}
	if u.journal != nil {
		u.journal.Close()
		u.diskLock <- struct{}{}
		defer u.diskLock.unlock()
		_ = u.removeUncommittedJournals() // on failure, the next round removes the journal
	}
}

// receive requests a round from the home, and handles all ops of the response.
func (u *roundReceiver) receive(ctx context.Context, cfg UpdateConfig) (err error) {
	h := &helloMessage{Stall: u.cfg.Stall, Partial: true}
	if u.last != nil {
		h.Token = u.last.Outcome.Token
		for _, v := range cfg.Volumes {
			h.Volumes = append(h.Volumes, []byte(path.Clean(filepath.ToSlash(v))))
		}
	}

	ctx, cancel := context.WithCancelCause(ctx)
	watch := time.AfterFunc(u.cfg.Stall, func() { cancel(errStalled) })
	var listing sync.WaitGroup
	defer func() {
		if cause := context.Cause(ctx); err != nil && cause != nil {
			err = cause
		}
		cancel(nil)
		listing.Wait()
		watch.Stop()
	}()

	// A listing can be large, so it is streamed while it is being made.
	var body io.Reader
	if u.sendListing {
		r, w := io.Pipe()
		defer r.Close()
		body = r
		l := &treeLister{ctx: ctx, out: newOpWriter(w), tick: func() { watch.Reset(u.cfg.Stall) }}
		listing.Go(func() {
			err := l.run(u.treeDir(), h)
			if u.listedBytes = l.bytes; err != nil && !errors.Is(err, io.ErrClosedPipe) {
				cancel(u.wrapDiskError("list the mirror", err))
			}
			w.CloseWithError(err)
		})
	} else {
		var b bytes.Buffer
		out := newOpWriter(&b)
		if err := errors.Join(out.send(op{Kind: opHello, Hello: h}), out.send(op{Kind: opEnd})); err != nil {
			return err
		}
		body = &b
	}

	resp, err := postToHome(ctx, cfg, u.last, http.Header{}, body)
	if err != nil {
		return err
	}
	defer resp.Close()
	listing.Wait()

	answer := &stallReader{resp, watch, u.cfg.Stall}
	var failed error
	err = readOps(answer, func(o op) error { failed = u.handleOp(o); return failed })
	if err == nil && u.next.Outcome.Token == nil {
		err = errMalformed
	}
	if err != nil && failed == nil {
		return fmt.Errorf("receive a round: %w", err)
	}
	if err == nil {
		_, _ = io.CopyN(io.Discard, answer, 1) // read to the end of the body, so that the connection can be reused
	}
	return err
}

// postToHome posts a request to the host with the original data, and returns the body of a successful response. last
// is the mirror's latest complete snapshot, or nil.
func postToHome(ctx context.Context, cfg UpdateConfig, last *savedState, header http.Header, body io.Reader) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, cfg.URL, body)
	if err != nil {
		return nil, err
	}
	req.Header = header
	maps.Copy(req.Header, cfg.Header)
	req.Header.Set("Content-Type", "application/octet-stream")
	if last != nil {
		req.Header.Set(HeaderLabel, last.Outcome.Label)
	}

	resp, err := cfg.Client.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK && last != nil && cfg.Accept != nil {
		err = cfg.Accept(last.toMirrorState(), resp.Header.Get(HeaderLabel))
	}
	if resp.StatusCode == http.StatusOK && err == nil {
		return resp.Body, nil
	}

	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return nil, err
	case http.StatusGone:
		return nil, ErrNoSource
	case http.StatusForbidden:
		return nil, ErrNotAssigned
	case http.StatusInsufficientStorage:
		return nil, ErrSourceDiskFull
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	return nil, fmt.Errorf("the other host answers %s: %s", resp.Status, strings.TrimSpace(string(text)))
}

// stallReader runs a stall timer while each read is blocked.
type stallReader struct {
	r     io.Reader
	timer *time.Timer
	limit time.Duration
}

func (r *stallReader) Read(p []byte) (int, error) {
	r.timer.Reset(r.limit)
	defer r.timer.Stop()
	return r.r.Read(p)
}

// opOverhead is the disk space that one op is assumed to need in addition to its data.
const opOverhead = 4 << 10

func (u *roundReceiver) handleOp(o op) error {
	switch {
	case o.Kind == opFail:
		return o.Fail.err()
	case o.Kind == opResult:
		u.next.Outcome = *o.Result
		return nil
	case o.Kind == opProgress:
		u.progress.total.Store(o.N)
		u.progress.done.Store(o.Off)
		if first := !u.announced; first && u.direct != nil {
			u.announced = true
			return u.checkFreeSpace(max(o.N-u.listedBytes, 0))
		}
		return nil
	case !o.changesTree():
		return fmt.Errorf("receive a round: %w", errMalformed)
	}

	size := int64(len(o.data))
	u.next.Received += size
	if u.untilSpaceCheck -= size + opOverhead; u.untilSpaceCheck < 0 {
		u.untilSpaceCheck = min(u.cfg.Reserve/4, 4<<20)
		if err := u.checkFreeSpace(size); err != nil {
			return err
		}
	}

	// If there is no earlier snapshot to protect, content bypasses the journal and goes straight into the tree.
	if u.direct != nil && !o.isLinkOrDirMeta() {
		return u.wrapWriteError(u.direct.applyContentOp(o))
	}

	// Estimate the bytes and inodes that applying the journal will need.
	if o.Kind == opFile {
		u.largestFile = max(u.largestFile, o.N)
	}
	if o.Fresh || o.Kind == opDir || o.Kind == opSymlink {
		u.neededInodes++
	}
	if o.Kind != opClose && o.Kind != opDirMeta && o.Kind != opRemove || o.Xattrs != nil {
		u.neededBytes += size + opOverhead
	}
	return u.wrapWriteError(u.appendToJournal(o))
}

// appendToJournal appends an op to the journal.
func (u *roundReceiver) appendToJournal(o op) (err error) {
	if u.journal == nil {
		u.next.Journal++
		if u.journal, err = os.OpenFile(u.journalPath(journalFile, u.next.Journal), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
			return err
		}
		u.out = newOpWriter(u.journal)
	}
	return u.out.send(o)
}

// checkFreeSpace returns an error if the disk is too full to continue. The free space must cover the given number of bytes,
// the changes that wait in the journal, and the configured reserve.
func (u *roundReceiver) checkFreeSpace(extraBytes int64) error {
	free, inodes, err := freeSpace(u.dir)
	switch need := extraBytes + u.neededBytes + u.cfg.Reserve; {
	case err != nil:
		return u.wrapDiskError("look for room", err)
	case need > free:
		return &FreeSpaceError{Dir: u.cfg.Dir, Need: need, Free: free}
	case u.neededInodes > inodes:
		return fmt.Errorf("no room on the disk of %s: %d inodes are needed and %d are free", u.cfg.Dir, u.neededInodes, inodes)
	}
	return nil
}

// wrapWriteError turns the error of a write into a FreeSpaceError if the disk is full, and otherwise adds context. It returns nil
// for nil.
func (u *roundReceiver) wrapWriteError(err error) error {
	if errors.Is(err, unix.ENOSPC) {
		if full := u.checkFreeSpace(2 * blockSize); full != nil {
			return full
		}
	}
	return u.wrapDiskError("write", err)
}

// commit makes the received round durable, and then applies it from the journal to the mirror's files. If a backup is
// reading those files, applying is left for later.
func (u *roundReceiver) commit(ctx context.Context) error {
	if u.journal != nil {
		if err := u.wrapWriteError(u.appendToJournal(op{Kind: opEnd})); err != nil {
			return err
		}
		if err := u.checkFreeSpace(0); err != nil {
			return err
		}
		if err := u.wrapWriteError(errors.Join(u.reserveSpace(), u.runStep("flush journal", u.journal.Sync), durable.SyncDir(u.cfg.Dir))); err != nil {
			return err
		}
	}
	if u.direct != nil {
		if err := u.wrapWriteError(u.runStep("flush tree", func() error { return unix.Syncfs(int(u.dir.Fd())) })); err != nil {
			return err
		}
	}

	// Replacing the state file is the commit point.
	if err := u.diskLock.lock(ctx); err != nil {
		return err
	}
	defer u.diskLock.unlock()
	if u.state.Load() != u.last {
		return u.wrapDiskError("commit a round", errBroken)
	}
	if err := u.wrapWriteError(u.runStep("commit", func() error { return u.saveState(&u.next) })); err != nil {
		return err
	}

	if u.journal != nil {
		u.queuedJournals, u.freshJournal = append(u.queuedJournals, u.next.Journal), u.next.Journal
		u.journal.Close()
		u.journal = nil
	}
	return u.applyQueuedJournals(ctx)
}

// reserveSpace makes sure that the journal can be applied. It checks that the file system allows the largest file, and
// allocates a placeholder file of the size that applying needs.
func (u *roundReceiver) reserveSpace() error {
	f, err := os.OpenFile(u.journalPath(reserveFile, u.next.Journal), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := errors.Join(f.Truncate(u.largestFile), f.Truncate(0)); err != nil || u.neededBytes == 0 {
		return err
	}
	if err := unix.Fallocate(int(f.Fd()), 0, 0, u.neededBytes); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil
}
