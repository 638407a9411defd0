//go:build linux

package transfer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/workload"
)

// round is the sending side of one mirror update: the passes that scan the source tree and send its changes to the mirror's
// host.
type round struct {
	*Sender
	capture      Capture
	hello        *helloMessage
	tree         *sourceTree
	top          *os.File
	ledger       *ledger
	hasher       *blockHasher
	wire         *opWriter
	canClone     bool
	guarded      map[string]*volumeGuard // volumes that have files in the mirror, by path; skipped if now empty at the source
	watch        *changeWatch
	walkCost     time.Duration // duration of the last full pass, without the time for reading files
	compareTimes compareTimes

	waiting   atomic.Bool  // waiting for other directories that are to be snapshotted at the same instant
	ticks     atomic.Int64 // activity counter, by which keepAlive detects that the update is making progress
	doneBytes atomic.Int64 // progress to report: the most bytes that any scan has covered so far
}

func (r *round) close() {
	r.stopWatch()
	if r.ledger != nil {
		r.ledger.close()
	}
	if r.top != nil {
		r.top.Close()
	}
	if r.tree != nil {
		r.tree.root.Close()
	}
}

func (r *round) advanceProgress(done int64) { r.doneBytes.Store(max(r.doneBytes.Load(), done)) }

// serve performs the mirror update, sends its result or error to the mirror's host, and reports whether it succeeded. If the
// connection fails, that host notices because the end marker is missing.
func (r *round) serve(ctx context.Context) bool {
	alive, stop := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	reporting.Go(func() { r.keepAlive(alive) })
	res, err := r.run(ctx)
	stop()
	reporting.Wait()
	last := op{Kind: opResult, Result: &res}
	if err != nil {
		last = op{Kind: opFail, Fail: toWireError(err)}
	}
	return r.wire.send(last) == nil && r.wire.send(op{Kind: opEnd}) == nil && err == nil
}

// keepAlive sends periodic progress messages, so that the mirror's host does not time out. It sends them only while this
// update is doing work, or is waiting for the updates of other directories. A hung disk on this host therefore does cause a
// timeout.
func (r *round) keepAlive(ctx context.Context) {
	t := time.NewTicker(min(max(r.hello.Stall/4, time.Millisecond), time.Second))
	defer t.Stop()
	for seen := int64(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if now := r.ticks.Load() + r.bytesRead.Load(); now != seen || r.waiting.Load() {
			seen = now
			_ = r.sendProgress() // the scan gets the same error at its next send
		}
	}
}

func (r *round) sendProgress() error {
	total := r.totalBytes.Load()
	return r.wire.send(op{Kind: opProgress, Off: min(r.doneBytes.Load(), total), N: total})
}

func (r *round) run(ctx context.Context) (res roundResult, err error) {
	ledger, token := r.ledger, r.hello.Token
	if r.hello.Key == nil && !ledger.knowsMirrorState(token) {
		return res, errUnknownToken
	}
	if err := ledger.syncToMirrorState(ctx, token, func() { r.ticks.Add(1) }); err != nil {
		return res, err
	}
	ledger.logUndo, ledger.changed = len(token) > 0, false
	r.hasher = newHasher(bytes.Clone(ledger.get(bRound, kKey)), &r.bytesRead)

	if err := r.guardAgainstEmptiedVolumes(); err != nil {
		return res, err
	}
	if r.hello.Key != nil {
		r.totalBytes.Store(r.estimateSize(ctx, int(r.top.Fd()), "."))
	}
	if err := r.sendProgress(); err != nil {
		return res, err
	}

	res, changed, err := r.runPasses(ctx)
	if r.lastCompareTimes = nil; err != nil {
		return res, err
	}
	r.lastCompareTimes = r.compareTimes
	if res.Emptied, err = r.emptiedVolumes(); err != nil {
		return res, err
	}

	// Fill in the result. Token is the mirror's version ID, which stays the same unless some file has changed.
	res.Label = cmp.Or(res.Label, r.capture.Label)
	res.Token, res.Serial, res.Bytes = token, r.capture.Serial, r.totalBytes.Load()
	if changed {
		res.Token = []byte(rand.Text())
	}
	if changed || ledger.changed {
		ledger.write(bRound, kPending, res.Token)
	}
	return res, ledger.commit()
}

// estimateSize estimates the bytes of the files in a directory and below it.
func (r *round) estimateSize(ctx context.Context, parent int, name string) (n int64) {
	dir, err := openAt(parent, name, unix.O_DIRECTORY)
	if err != nil {
		return 0 // the scan reports the error later
	}
	defer dir.Close()
	_ = eachNameInDir(dir, func(name string) error {
		var st unix.Stat_t
		if r.ticks.Add(1); unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil {
			switch a := r.tree.toAttr(&st); a.Kind {
			case kindDir:
				n += r.estimateSize(ctx, int(dir.Fd()), name)
			case kindFile:
				n += a.Used / int64(max(a.Links, 1))
			}
		}
		return ctx.Err()
	})
	return n
}

const maxLivePasses = 3

// needsAnotherLivePass reports whether to scan once more while the app is still running, before pausing it for the final
// scan. Each scan reads only what changed during the previous one, so repeating it shortens the pause. It is worthwhile if
// the predicted pause is over half of the maximum, or if the first scan was slow.
func needsAnotherLivePass(n int, took, cost, limit time.Duration) bool {
	return n < maxLivePasses && (cost > limit/2 || n == 1 && took > limit)
}

// mayFitPause reports whether pausing the app is worth a try. The predicted duration tends to be too high, because it was
// measured while the app was running. So a prediction of up to twice maxPause is accepted. That tolerance is withdrawn if
// the previous pause timed out with at least as much time allowed.
func mayFitPause(cost, limit, overran time.Duration) bool {
	return cost <= limit || cost <= 2*limit && overran < limit
}

// runPasses scans the tree until the mirror can get a consistent snapshot: first while the writers run, and then once while
// they are paused. It reports whether any ops were sent.
func (r *round) runPasses(ctx context.Context) (res roundResult, changed bool, err error) {
	res.Taken = time.Now().UnixNano()
	if r.capture.Pause == nil {
		s := &scanPass{round: r, ctx: ctx, out: r.wire, isLast: true}
		err := s.run()
		return res, s.opCount > 0, err
	}

	r.canClone = supportsClone(r.cfg.Work)
	limit := r.capture.MaxPause
	for n := 1; ; n++ {
		s := &scanPass{round: r, ctx: ctx, out: r.wire, only: r.pathsForLivePass()}
		begun := time.Now()
		if err := s.run(); err != nil {
			return res, false, err
		}
		changed = changed || s.opCount+s.deferred > 0

		// Predict how long the writers would have to pause.
		took := time.Since(begun)
		cost := took - s.liveOnlyTime + s.postponedTime
		if s.only == nil {
			r.walkCost = took - s.fileTime
		} else if !r.watch.isComplete() {
			cost += r.walkCost
		}

		if n == 1 {
			if anyChanged, err := r.awaitOtherRounds(ctx, changed); err != nil || !anyChanged {
				return res, false, err
			}
			took = time.Since(begun) // include the time spent waiting above, during which the app kept changing files
		}

		switch {
		// That was a full scan, but the final scan will visit only changed paths. Run one such scan first, to estimate how
		// long the app must be paused.
		case s.only == nil && r.watch.isComplete() && n <= maxLivePasses:
		case needsAnotherLivePass(n, took, cost, limit):
		case mayFitPause(cost, limit, r.exceededLimit):
			if _, err := r.awaitOtherRounds(ctx, true); err != nil {
				return res, false, err
			}
			res, err = r.runLastPass(ctx, cost)
			return res, true, err
		case changed:
			return res, false, &PauseError{Limit: limit, Needed: cost}
		// This directory has no changes, but others that share its snapshot have. Scanning it would take longer than the app
		// may be paused, so let the others go on without it.
		default:
			_, err := r.awaitOtherRounds(ctx, false)
			return res, false, err
		}
	}
}

// awaitOtherRounds synchronizes the mirror updates of several directories that must be snapshotted at the same instant. It
// blocks until all have called it, and reports whether any of them needs the app to be paused. For a single directory it
// returns its argument at once.
func (r *round) awaitOtherRounds(ctx context.Context, wantsPause bool) (anyWantsPause bool, err error) {
	if r.capture.AwaitOthers == nil {
		return wantsPause, nil
	}
	r.waiting.Store(true)
	defer r.waiting.Store(false)
	return r.capture.AwaitOthers(ctx, wantsPause)
}

// runLastPass pauses the app and writes the remaining changes to a temporary file. It sends that file after the app has
// resumed.
func (r *round) runLastPass(ctx context.Context, predicted time.Duration) (res roundResult, err error) {
	spool, err := createUnlinkedTempFile(r.cfg.Work)
	if err != nil {
		return res, err
	}
	defer spool.Close()
	free, _, err := freeSpace(spool)
	if err != nil {
		return res, err
	}
	if err := errors.Join(r.ledger.commit(), r.sendProgress()); err != nil {
		return res, err
	}

	s := &scanPass{round: r, out: newOpWriter(&limitedWriter{spool, free / 2}), isLast: true, paused: true}
	defer func() {
		for _, c := range s.clones {
			c.Close()
		}
	}()
	if res, err = r.scanPaused(ctx, s, predicted); err != nil {
		return res, err
	}

	// The app is running again, so the slow work can now be done. Send the changes that were buffered during the pause, and
	// then those in the copy-on-write clones of large files.
	if r.stopWatch(); r.capture.Relabel != nil {
		if res.Label, err = r.capture.Relabel(); err != nil {
			return res, err
		}
	}
	if err := s.out.send(op{Kind: opEnd}); err != nil {
		return res, err
	}
	if err := readOps(io.NewSectionReader(spool, 0, maxSize), r.wire.send); err != nil {
		return res, err
	}
	s.ctx, s.out = ctx, r.wire
	return res, s.compareClones()
}

// scanPaused runs a scan while the writers are paused. It resumes them at the time limit even if the scan hangs in a read.
func (r *round) scanPaused(ctx context.Context, s *scanPass, predicted time.Duration) (res roundResult, err error) {
	limit, called := r.capture.MaxPause, time.Now()
	p, err := r.capture.Pause(ctx, limit)
	if errors.Is(err, workload.ErrPauseLimit) {
		return res, &PauseError{Limit: limit, Needed: limit}
	} else if err != nil {
		return res, fmt.Errorf("pause the writers: %w", err)
	}

	begun, resume := cmp.Or(p.Began, called), sync.OnceValue(p.Resume)
	res.Taken = time.Now().UnixNano()
	var cancel context.CancelFunc
	s.ctx, cancel = context.WithDeadline(ctx, begun.Add(limit))
	defer cancel()
	stop := onCancel(s.ctx, func() { _ = resume() }) // resume runs only once, and its later call below returns the error

	// The estimate of the pause assumed that only changed paths need scanning. If a full scan turns out to be necessary and
	// would exceed MaxPause, resume the app and give up at once.
	quick := r.watch.isComplete()
	if s.only = r.pathsForPausedPass(p.Pids); quick && s.only == nil && !mayFitPause(predicted+r.walkCost, limit, r.exceededLimit) {
		stop()
		_ = resume() // ignore this error, because another one is returned below
		return res, &PauseError{Limit: limit, Needed: predicted + r.walkCost}
	}

	err = s.run()
	stop()
	late, scanned := s.ctx.Err() != nil, time.Since(begun)
	resumed := resume()
	// When several directories share a pause, resuming blocks until all have been scanned. Report only the time that this
	// directory needed.
	if res.Pause = time.Since(begun); r.capture.AwaitOthers != nil {
		res.Pause = scanned
	}

	switch {
	case ctx.Err() != nil:
		return res, context.Cause(ctx)
	case late || errors.Is(resumed, workload.ErrPauseLimit):
		r.exceededLimit = limit
		return res, &PauseError{Limit: limit, Needed: max(res.Pause, predicted)}
	case resumed != nil:
		return res, fmt.Errorf("the pause of the writers did not hold: %w", resumed)
	}
	r.exceededLimit = 0
	return res, err
}

// limitedWriter writes to a temporary file, and returns a disk-full error once a byte limit is exceeded. This keeps buffered
// changes from filling the disk that the app writes to.
type limitedWriter struct {
	file *os.File
	left int64
}

func (b *limitedWriter) Write(p []byte) (int, error) {
	if b.left -= int64(len(p)); b.left < 0 {
		return 0, ErrHomeFull
	}
	return b.file.Write(p)
}

// freeSpace returns the free bytes and inodes on the file system of f.
func freeSpace(f *os.File) (size, inodes int64, err error) {
	var vol unix.Statfs_t
	err = unix.Fstatfs(int(f.Fd()), &vol)
	if inodes = int64(min(vol.Ffree, maxSize)); vol.Files == 0 { // the file system has no fixed number of inodes
		inodes = maxSize
	}
	return int64(vol.Bavail) * int64(vol.Bsize), inodes, err //nolint:unconvert // its type depends on the processor
}
