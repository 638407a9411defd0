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

// mirrorRoundReceiver is the receiving side of one mirror update. It sends the request, and stores and commits the ops that
// come back.
type mirrorRoundReceiver struct {
	*Mirror
	last        *savedState // the mirror's previous complete snapshot; nil if it has none yet
	next        savedState
	sendListing bool // the request includes a listing of the mirror's files

	dir     *os.File   // the mirror's directory, MirrorConfig.Dir, opened
	direct  *opApplier // for the initial sync only: writes files directly, bypassing the journal
	journal *os.File   // this update's journal file; nil until an op is written to it
	out     *opWriter

	listedBytes     int64 // disk usage of the mirror's existing files, if a listing of them was sent
	announced       bool  // the source host has announced the tree's size, in its first opProgress
	neededBytes     int64 // bytes that applying the journal may take
	neededInodes    int64 // inodes that applying the journal may take
	largestFile     int64 // size of the largest file in the journal
	untilSpaceCheck int64 // bytes that may still be written before the next check of the free space
}

// begin gets the mirror ready to receive an update. If the mirror's files must be listed, all earlier updates have to be
// applied first. That can mean waiting for a backup to finish reading the files.
func (in *mirrorRoundReceiver) begin(ctx context.Context) error {
	for {
		if err := in.diskLock.lock(ctx); err != nil {
			return err
		}
		ready, err := in.prepare(ctx)
		in.diskLock.unlock()
		if ready || err != nil {
			return err
		}
		if awake := in.readersDone(); awake != nil {
			select {
			case <-awake:
			case <-ctx.Done():
			}
		}
	}
}

// prepare opens or creates the mirror's directory, and determines the snapshot on which the update builds. It returns false
// if the caller must wait and retry: a file listing is needed, but a reader keeps earlier updates from being applied.
func (in *mirrorRoundReceiver) prepare(ctx context.Context) (ready bool, err error) {
	if err := in.applyQueuedJournals(ctx); err != nil {
		return false, err
	}

	in.last = in.state.Load()
	list := in.sendListing || in.last == nil || in.last.Owner != in.next.Owner
	if list && len(in.queuedJournals) > 0 {
		return false, nil
	}
	in.sendListing = list

	if in.last != nil {
		in.next.Tree, in.next.Journal = in.last.Tree, in.last.Journal
	} else if err := in.makeTree(); err != nil {
		return false, in.wrapDiskError("make the mirror", err)
	}
	if in.dir, err = os.Open(in.cfg.Dir); err == nil {
		err = in.removeUncommittedJournals()
	}
	return true, in.wrapDiskError("open the mirror", err)
}

func (in *mirrorRoundReceiver) makeTree() (err error) {
	// An earlier change to the state file may not have reached the disk. Delete the file durably now, or after a crash it
	// could make the half-filled directory look like a complete snapshot.
	if in.stateFileUncertain {
		if err := in.saveState(nil); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(in.treeDir(), 0o700); err != nil {
		return err
	}
	if in.next.Tree, err = identifyDir(in.treeDir()); err != nil {
		return err
	}
	a, err := newApplier(in.treeDir(), in.next.Owner)
	if err == nil {
		in.direct = a
	}
	return err
}

// close removes the journal if it was not committed.
func (in *mirrorRoundReceiver) close() {
	if in.direct != nil {
		in.direct.close()
	}
	if in.dir != nil {
		in.dir.Close()
	}
	if in.journal != nil {
		in.journal.Close()
		in.diskLock <- struct{}{}
		defer in.diskLock.unlock()
		_ = in.removeUncommittedJournals() // on failure, the next update removes the journal
	}
}

// receive requests a mirror update from the source host, and handles all ops of the response.
func (in *mirrorRoundReceiver) receive(ctx context.Context, cfg RoundConfig) (err error) {
	h := &helloMessage{Stall: in.cfg.Stall, Partial: true}
	if in.last != nil {
		h.Token = in.last.Outcome.Token
		for _, v := range cfg.Volumes {
			h.Volumes = append(h.Volumes, []byte(path.Clean(filepath.ToSlash(v))))
		}
	}

	ctx, cancel := context.WithCancelCause(ctx)
	watch := time.AfterFunc(in.cfg.Stall, func() { cancel(errStalled) })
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
	if in.sendListing {
		r, w := io.Pipe()
		defer r.Close()
		body = r
		l := &treeLister{ctx: ctx, out: newOpWriter(w), tick: func() { watch.Reset(in.cfg.Stall) }}
		listing.Go(func() {
			err := l.run(in.treeDir(), h)
			if in.listedBytes = l.bytes; err != nil && !errors.Is(err, io.ErrClosedPipe) {
				cancel(in.wrapDiskError("list the mirror", err))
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

	resp, err := postToSourceHost(ctx, cfg, in.last, http.Header{}, body)
	if err != nil {
		return err
	}
	defer resp.Close()
	listing.Wait()

	answer := &stallReader{resp, watch, in.cfg.Stall}
	var failed error
	err = readOps(answer, func(o op) error { failed = in.handleOp(o); return failed })
	if err == nil && in.next.Outcome.Token == nil {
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

// postToSourceHost posts a request to the host with the original data, and returns the body of a successful response. last
// is the mirror's latest complete snapshot, or nil.
func postToSourceHost(ctx context.Context, cfg RoundConfig, last *savedState, header http.Header, body io.Reader) (io.ReadCloser, error) {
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
	case http.StatusInsufficientStorage:
		return nil, ErrHomeFull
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

func (w *stallReader) Read(p []byte) (int, error) {
	w.timer.Reset(w.limit)
	defer w.timer.Stop()
	return w.r.Read(p)
}

// opOverhead is the disk space that one op is assumed to need in addition to its data.
const opOverhead = 4 << 10

func (in *mirrorRoundReceiver) handleOp(o op) error {
	switch {
	case o.Kind == opFail:
		return o.Fail.err()
	case o.Kind == opResult:
		in.next.Outcome = *o.Result
		return nil
	case o.Kind == opProgress:
		in.progress.total.Store(o.N)
		in.progress.done.Store(o.Off)
		if first := !in.announced; first && in.direct != nil {
			in.announced = true
			return in.checkFreeSpace(max(o.N-in.listedBytes, 0))
		}
		return nil
	case !o.changesTree():
		return fmt.Errorf("receive a round: %w", errMalformed)
	}

	size := int64(len(o.data))
	in.next.Received += size
	if in.untilSpaceCheck -= size + opOverhead; in.untilSpaceCheck < 0 {
		in.untilSpaceCheck = min(in.cfg.Reserve/4, 4<<20)
		if err := in.checkFreeSpace(size); err != nil {
			return err
		}
	}

	// If there is no earlier snapshot to protect, content bypasses the journal and goes straight into the tree.
	if in.direct != nil && !o.isLinkOrDirMeta() {
		return in.wrapWriteError(in.direct.applyContentOp(o))
	}

	// Estimate the bytes and inodes that applying the journal will need.
	if o.Kind == opFile {
		in.largestFile = max(in.largestFile, o.N)
	}
	if o.Fresh || o.Kind == opDir || o.Kind == opSymlink {
		in.neededInodes++
	}
	if o.Kind != opClose && o.Kind != opDirMeta && o.Kind != opRemove || o.Xattrs != nil {
		in.neededBytes += size + opOverhead
	}
	return in.wrapWriteError(in.appendToJournal(o))
}

// appendToJournal appends an op to the journal.
func (in *mirrorRoundReceiver) appendToJournal(o op) (err error) {
	if in.journal == nil {
		in.next.Journal++
		if in.journal, err = os.OpenFile(in.journalPath(journalFile, in.next.Journal), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
			return err
		}
		in.out = newOpWriter(in.journal)
	}
	return in.out.send(o)
}

// checkFreeSpace returns an error if the disk is too full to continue. The free space must cover the given number of bytes,
// the changes that wait in the journal, and the configured reserve.
func (in *mirrorRoundReceiver) checkFreeSpace(more int64) error {
	free, inodes, err := freeSpace(in.dir)
	switch need := more + in.neededBytes + in.cfg.Reserve; {
	case err != nil:
		return in.wrapDiskError("look for room", err)
	case need > free:
		return &RoomError{Dir: in.cfg.Dir, Need: need, Free: free}
	case in.neededInodes > inodes:
		return fmt.Errorf("no room on the disk of %s: %d inodes are needed and %d are free", in.cfg.Dir, in.neededInodes, inodes)
	}
	return nil
}

// wrapWriteError turns the error of a write into a RoomError if the disk is full, and otherwise adds context. It returns nil
// for nil.
func (in *mirrorRoundReceiver) wrapWriteError(err error) error {
	if errors.Is(err, unix.ENOSPC) {
		if full := in.checkFreeSpace(2 * blockSize); full != nil {
			return full
		}
	}
	return in.wrapDiskError("write", err)
}

// commit makes the received update durable, and then applies it from the journal to the mirror's files. If a backup is
// reading those files, applying is left for later.
func (in *mirrorRoundReceiver) commit(ctx context.Context) error {
	if in.journal != nil {
		if err := in.wrapWriteError(in.appendToJournal(op{Kind: opEnd})); err != nil {
			return err
		}
		if err := in.checkFreeSpace(0); err != nil {
			return err
		}
		if err := in.wrapWriteError(errors.Join(in.reserveSpace(), in.runStep("flush journal", in.journal.Sync), durable.SyncDir(in.cfg.Dir))); err != nil {
			return err
		}
	}
	if in.direct != nil {
		if err := in.wrapWriteError(in.runStep("flush tree", func() error { return unix.Syncfs(int(in.dir.Fd())) })); err != nil {
			return err
		}
	}

	// Replacing the state file is the commit point.
	if err := in.diskLock.lock(ctx); err != nil {
		return err
	}
	defer in.diskLock.unlock()
	if in.state.Load() != in.last {
		return in.wrapDiskError("commit a round", errBroken)
	}
	if err := in.wrapWriteError(in.runStep("commit", func() error { return in.saveState(&in.next) })); err != nil {
		return err
	}

	if in.journal != nil {
		in.queuedJournals, in.freshJournal = append(in.queuedJournals, in.next.Journal), in.next.Journal
		in.journal.Close()
		in.journal = nil
	}
	return in.applyQueuedJournals(ctx)
}

// reserveSpace makes sure that the journal can be applied. It checks that the file system allows the largest file, and
// allocates a placeholder file of the size that applying needs.
func (in *mirrorRoundReceiver) reserveSpace() error {
	f, err := os.OpenFile(in.journalPath(reserveFile, in.next.Journal), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := errors.Join(f.Truncate(in.largestFile), f.Truncate(0)); err != nil || in.neededBytes == 0 {
		return err
	}
	if err := unix.Fallocate(int(f.Fd()), 0, 0, in.neededBytes); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil
}
