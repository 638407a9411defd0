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

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// roundSender is the sending side of one round: the passes that scan the source tree and send its changes to the mirror's
// host.
type roundSender struct {
	*Sender
	capture      SnapshotOptions
	hello        *helloMessage
	tree         *sourceTree
	top          *os.File
	mirrorIndex  *mirrorIndex
	hasher       *blockHasher
	wire         *opWriter
	canClone     bool
	guarded      map[string]*volumeScanState // volumes that have files in the mirror, by path; skipped if now empty at the source
	watch        *changeWatch
	walkCost     time.Duration // duration of the last full pass, without the time for reading files
	compareTimes compareTimes

	blocks          *blockWatch
	triedBlockWatch bool
	slowestReads    wholeReads // of the pass in which they took longest

	waiting   atomic.Bool  // waiting for other directories that are to be snapshotted at the same instant
	ticks     atomic.Int64 // activity counter, by which keepAlive detects that the round is making progress
	doneBytes atomic.Int64 // progress to report: the most bytes that any scan has covered so far
}

func (u *roundSender) close() {
	u.stopWatchingFiles()
	u.stopWatchingBlocks()
	if u.mirrorIndex != nil {
		u.mirrorIndex.close()
	}
	if u.top != nil {
		u.top.Close()
	}
	if u.tree != nil {
		u.tree.root.Close()
	}
}

func (u *roundSender) advanceProgress(done int64) { u.doneBytes.Store(max(u.doneBytes.Load(), done)) }

// tryStreamToMirror performs the round, sends its result or error to the holder, and reports whether it succeeded. If the
// connection fails, that host notices because the end marker is missing.
func (u *roundSender) tryStreamToMirror(ctx context.Context) bool {
	alive, stop := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	reporting.Go(func() { u.keepAlive(alive) })
	res, err := u.run(ctx)
	stop()
	reporting.Wait()
	last := op{Kind: opResult, Result: &res}
	if err != nil {
		last = op{Kind: opFail, Fail: toWireError(err)}
	}
	return u.wire.send(last) == nil && u.wire.send(op{Kind: opEnd}) == nil && err == nil
}

// keepAlive sends periodic progress messages, so that the holder does not time out. It sends them only while this
// round is doing work, or is waiting for the rounds of other directories. A hung disk on this host therefore does cause a
// timeout.
func (u *roundSender) keepAlive(ctx context.Context) {
	t := time.NewTicker(min(max(u.hello.Stall/4, time.Millisecond), time.Second))
	defer t.Stop()
	for seen := int64(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if now := u.ticks.Load() + u.bytesRead.Load(); now != seen || u.waiting.Load() {
			seen = now
			_ = u.sendProgress() // the scan gets the same error at its next send
		}
	}
}

func (u *roundSender) sendProgress() error {
	total := u.totalBytes.Load()
	return u.wire.send(op{Kind: opProgress, Off: min(u.doneBytes.Load(), total), N: total})
}

func (u *roundSender) run(ctx context.Context) (res roundResult, err error) {
	index, token := u.mirrorIndex, u.hello.Token
	if u.hello.Key == nil && !index.hasVersion(token) {
		return res, errUnknownToken
	}
	if err := index.confirmOrRollBackRound(ctx, token, func() { u.ticks.Add(1) }); err != nil {
		return res, err
	}
	index.logUndo, index.changed = len(token) > 0, false
	u.hasher = newHasher(bytes.Clone(index.get(bMeta, kKey)), &u.bytesRead)

	if err := u.guardAgainstEmptiedVolumes(); err != nil {
		return res, err
	}
	if u.hello.Key != nil {
		u.totalBytes.Store(u.estimateSize(ctx, int(u.top.Fd()), "."))
	}
	if err := u.sendProgress(); err != nil {
		return res, err
	}

	res, changed, err := u.runPasses(ctx)
	u.lastSlowestReads = u.slowestReads
	if u.lastCompareTimes = nil; err != nil {
		return res, err
	}
	u.lastCompareTimes = u.compareTimes
	if res.Emptied, err = u.joinSkippedVolumeNames(); err != nil {
		return res, err
	}

	// Fill in the result. Token is the mirror's version ID, which stays the same unless some file has changed.
	res.Label = cmp.Or(res.Label, u.capture.Label)
	res.Token, res.Serial, res.Bytes = token, u.capture.Serial, u.totalBytes.Load()
	if changed {
		res.Token = []byte(rand.Text())
	}
	if changed || index.changed {
		index.write(bMeta, kPending, res.Token)
	}
	return res, index.commit()
}

// estimateSize estimates the bytes of the files in a directory and below it.
func (u *roundSender) estimateSize(ctx context.Context, parent int, name string) (n int64) {
	dir, err := openAt(parent, name, unix.O_DIRECTORY)
	if err != nil {
		return 0 // the scan reports the error later
	}
	defer dir.Close()
	_ = eachNameInDir(dir, func(name string) error {
		var st unix.Stat_t
		if u.ticks.Add(1); unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil {
			switch a := u.tree.toAttr(&st); a.Kind {
			case kindDir:
				n += u.estimateSize(ctx, int(dir.Fd()), name)
			case kindFile:
				n += a.Used / int64(max(a.Links, 1))
			}
		}
		return ctx.Err()
	})
	return n
}

const maxLivePasses = 3

// shouldRescanBeforePause reports whether to scan once more while the app is still running, before pausing it for the final
// scan. Each scan reads only what changed during the previous one, so repeating it shortens the pause. It is worthwhile if
// the predicted pause is over half of the maximum, or if the first scan was slow.
func shouldRescanBeforePause(scansDone int, lastScanTime, predictedPause, maxPause time.Duration) bool {
	return scansDone < maxLivePasses && (predictedPause > maxPause/2 || scansDone == 1 && lastScanTime > maxPause)
}

// shouldAttemptPause reports whether pausing the app is worth a try. The predicted duration tends to be too high, because it was
// measured while the app was running. So a prediction of up to twice maxPause is accepted. That tolerance is withdrawn if
// the previous pause timed out with at least as much time allowed.
func shouldAttemptPause(predictedPause, maxPause, lastExceededLimit time.Duration) bool {
	return predictedPause <= maxPause || predictedPause <= 2*maxPause && lastExceededLimit < maxPause
}

// runPasses scans the tree until the mirror can get a consistent snapshot: first while the writers run, and then once while
// they are paused. It reports whether any ops were sent.
func (u *roundSender) runPasses(ctx context.Context) (res roundResult, changed bool, err error) {
	res.Taken = time.Now().UnixNano()
	if u.capture.Pause == nil {
		s := &scanPass{roundSender: u, ctx: ctx, out: u.wire, isLast: true}
		err := s.run()
		return res, s.opCount > 0, err
	}

	u.canClone = supportsClone(u.cfg.Work)
	limit := u.capture.MaxPause
	u.tryWatchBlocks(ctx, u.lastSlowestReads)
	for n := 1; ; n++ {
		s := &scanPass{roundSender: u, ctx: ctx, out: u.wire, only: u.pathsToScanWhileAppRuns()}
		begun := time.Now()
		if err := s.run(); err != nil {
			return res, false, err
		}
		changed = changed || s.opCount+s.deferred > 0

		// Predict how long the writers would have to pause.
		took := time.Since(begun)
		predictedPause := took - s.liveOnlyTime + s.postponedTime
		if s.only == nil {
			u.walkCost = took - s.fileTime
		} else if !u.watch.sawAllChanges() {
			predictedPause += u.walkCost
		}
		predictedPause += s.reviewBlockWatch()

		if n == 1 {
			if anyChanged, err := u.awaitOtherRounds(ctx, changed); err != nil || !anyChanged {
				return res, false, err
			}
			took = time.Since(begun) // include the time spent waiting above, during which the app kept changing files
		}

		switch {
		case u.tryWatchBlocks(ctx, s.wholeReads):
		case u.blocks.wantsAnotherPass():
		// That was a full scan, but the final scan will visit only changed paths. Run one such scan first, to estimate how
		// long the app must be paused.
		case s.only == nil && u.watch.sawAllChanges() && n <= maxLivePasses:
		case shouldRescanBeforePause(n, took, predictedPause, limit):
		case shouldAttemptPause(predictedPause, limit, u.exceededLimit):
			if _, err := u.awaitOtherRounds(ctx, true); err != nil {
				return res, false, err
			}
			res, err = u.runFinalScan(ctx, predictedPause)
			return res, true, err
		case changed:
			return res, false, &PauseError{Limit: limit, Needed: predictedPause}
		// This directory has no changes, but others that share its snapshot have. Scanning it would take longer than the app
		// may be paused, so let the others go on without it.
		default:
			_, err := u.awaitOtherRounds(ctx, false)
			return res, false, err
		}
	}
}

// awaitOtherRounds synchronizes the rounds of several directories that must be snapshotted at the same instant. It
// blocks until all have called it, and reports whether any of them needs the app to be paused. For a single directory it
// returns its argument at once.
func (u *roundSender) awaitOtherRounds(ctx context.Context, wantsPause bool) (anyWantsPause bool, err error) {
	if u.capture.AwaitOthers == nil {
		return wantsPause, nil
	}
	u.waiting.Store(true)
	defer u.waiting.Store(false)
	return u.capture.AwaitOthers(ctx, wantsPause)
}

// runFinalScan pauses the app and writes the remaining changes to a temporary file. It sends that file after the app has
// resumed.
func (u *roundSender) runFinalScan(ctx context.Context, predictedPause time.Duration) (res roundResult, err error) {
	spool, err := createUnlinkedTempFile(u.cfg.Work)
	if err != nil {
		return res, err
	}
	defer spool.Close()
	free, _, err := freeSpace(spool)
	if err != nil {
		return res, err
	}
	if err := errors.Join(u.mirrorIndex.commit(), u.sendProgress()); err != nil {
		return res, err
	}

	s := &scanPass{roundSender: u, out: newOpWriter(&limitedWriter{spool, free / 2}), isLast: true, paused: true}
	defer func() {
		for _, c := range s.clones {
			c.Close()
		}
	}()
	if res, err = u.pauseAppAndScan(ctx, s, predictedPause); err != nil {
		return res, err
	}

	// The app is running again, so the slow work can now be done. Send the changes that were buffered during the pause, and
	// then those in the copy-on-write clones of large files.
	u.stopWatchingBlocks()
	if u.stopWatchingFiles(); u.capture.Relabel != nil {
		if res.Label, err = u.capture.Relabel(); err != nil {
			return res, err
		}
	}
	if err := s.out.send(op{Kind: opEnd}); err != nil {
		return res, err
	}
	if err := readOps(io.NewSectionReader(spool, 0, maxSize), u.wire.send); err != nil {
		return res, err
	}
	s.ctx, s.out = ctx, u.wire
	return res, s.sendReflinkedFileChanges()
}

// pauseAppAndScan runs a scan while the writers are paused. It resumes them at the time limit even if the scan hangs in a read.
func (u *roundSender) pauseAppAndScan(ctx context.Context, s *scanPass, predictedPause time.Duration) (res roundResult, err error) {
	limit, called := u.capture.MaxPause, time.Now()
	p, err := u.capture.Pause(ctx, limit)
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

	// The estimate of the pause assumed that only changed paths and blocks need reading. If more turns out to be necessary
	// and would exceed MaxPause, resume the app and give up at once.
	needed, quick := predictedPause, u.watch.sawAllChanges()
	if s.only = u.pathsToScanWhileAppPaused(p.Pids); quick && s.only == nil {
		needed += u.walkCost
	}
	if u.blocks != nil && u.blocks.proveByTestWrite() != nil {
		needed += u.blocks.wholeReadTime
	}
	if needed > predictedPause && !shouldAttemptPause(needed, limit, u.exceededLimit) {
		stop()
		_ = resume() // ignore this error, because another one is returned below
		return res, &PauseError{Limit: limit, Needed: needed}
	}

	err = s.run()
	u.lastPauseFlush = s.flushTime
	stop()
	late, scanned := s.ctx.Err() != nil, time.Since(begun)
	resumed := resume()
	// When several directories share a pause, resuming blocks until all have been scanned. Report only the time that this
	// directory needed.
	if res.Pause = time.Since(begun); u.capture.AwaitOthers != nil {
		res.Pause = scanned
	}

	switch {
	case ctx.Err() != nil:
		return res, context.Cause(ctx)
	case late || errors.Is(resumed, workload.ErrPauseLimit):
		u.exceededLimit = limit
		return res, &PauseError{Limit: limit, Needed: max(res.Pause, predictedPause)}
	case resumed != nil:
		return res, fmt.Errorf("the pause of the writers did not hold: %w", resumed)
	}
	u.exceededLimit = 0
	return res, err
}

// limitedWriter writes to a temporary file, and returns a disk-full error once a byte limit is exceeded. This keeps buffered
// changes from filling the disk that the app writes to.
type limitedWriter struct {
	file *os.File
	left int64
}

func (w *limitedWriter) Write(p []byte) (int, error) {
	if w.left -= int64(len(p)); w.left < 0 {
		return 0, ErrSourceDiskFull
	}
	return w.file.Write(p)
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
