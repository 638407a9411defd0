//go:build linux

package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/bootclock"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// SenderConfig configures a Sender.
type SenderConfig struct {
	// Dir is the directory tree to mirror. It is only read.
	Dir string
	// Work is a private directory for the Sender's index of the mirror and for temporary files. It must be outside Dir, but
	// on the same file system. It may be deleted between rounds; the index is then rebuilt from a listing of the mirror's
	// files.
	Work string
	// DiskWatch lets rounds watch the disk, so that a pause reads only the written blocks of large files. It may be nil.
	DiskWatch DiskWatchGuard
}

// SnapshotOptions configures how one round takes a consistent snapshot of the tree.
type SnapshotOptions struct {
	// MaxPause limits how long the writers are paused. Default: 1 s.
	MaxPause time.Duration
	// Pause suspends all processes that write to the directory, for at most the given time. It is nil if nothing writes. The
	// Sender calls the Resume function in the result exactly once, from any goroutine. If that returns an error, the round
	// fails.
	Pause func(ctx context.Context, limit time.Duration) (workload.Pause, error)
	// AwaitOthers is a barrier for snapshotting several directories at the same instant; it is nil for a single one. It
	// blocks until the rounds of all directories have called it, and reports whether any wants the app paused. Each round
	// calls it after its first scan, to say whether it found changes. If any did, each calls it again, to say whether it
	// will take part in the pause.
	AwaitOthers func(ctx context.Context, wantsPause bool) (anyWantsPause bool, err error)
	// Serial is a sequence number that the caller assigns to this snapshot. The mirror stores it as MirrorState.Serial.
	Serial uint64
	// Label is the caller's name for the version of the data when the round begins. Relabel is optional. It is called after
	// the app was paused to capture changes, and returns a new name for the captured version.
	Label   string
	Relabel func() (string, error)
	// MayBeEmpty allows the round to succeed even if all volumes have become empty, which is otherwise treated as data
	// loss.
	MayBeEmpty bool
}

// Sender runs on the home, and serves the rounds of one Mirror on another host. It keeps no file open between
// rounds.
type Sender struct {
	cfg                SenderConfig
	boot               string
	granularity        time.Duration
	maxNames           int
	maxWrites          int
	auditBatchBytes    int64
	minEntriesToWatch  int
	minReadTimeToWatch time.Duration
	auditOneIn         int64
	diskWatchHook      func(*diskWatch) // lets tests disturb a new watch
	bytesRead          atomic.Int64     // bytes of file content read, over all rounds
	totalBytes         atomic.Int64     // disk space of the tree's files, as last measured

	serving            sync.Mutex    // held during a round; it guards the fields down to mu
	emptiedDuringRound []string      // volumes that made an earlier round fail by becoming empty while it ran
	exceededLimit      time.Duration // if the previous pause of the app timed out, its time limit; otherwise 0
	entryCount         int           // number of entries in the tree at the last full pass
	lastCompareTimes   compareTimes  // how long large, changing files took to read in the last round; nil if it failed
	lastSlowestReads   wholeReads    // roundSender.slowestReads of the last round
	lastPauseFlush     time.Duration // scanPass.flushTime of the last pause, for benchmarks

	mu     sync.Mutex
	cancel context.CancelCauseFunc // cancels the newest request
	closed bool
}

var (
	errClosed     = errors.New("the mirror is closed")
	errSuperseded = errors.New("the holder has begun another round")
)

// OpenSender returns a Sender. Neither directory has to exist yet.
func OpenSender(cfg SenderConfig) (*Sender, error) {
	if cfg.Dir == "" || cfg.Work == "" {
		return nil, errors.New("configure mirror: Dir or Work is missing")
	}
	boot, err := bootclock.ID()
	if err != nil {
		return nil, fmt.Errorf("open mirror: %w", err)
	}
	return &Sender{
		cfg: cfg, boot: boot, granularity: stampGranularity, maxNames: maxNames, maxWrites: maxWrites,
		auditBatchBytes: auditBatchBytes, minEntriesToWatch: minEntriesToWatch, cancel: func(error) {},
		minReadTimeToWatch: minReadTimeToWatch, auditOneIn: auditOneIn, diskWatchHook: func(*diskWatch) {},
	}, nil
}

// Close cancels any round in progress, and waits for it to stop.
func (s *Sender) Close() error {
	s.mu.Lock()
	s.closed = true
	s.cancel(errClosed)
	s.mu.Unlock()
	s.serving.Lock()
	defer s.serving.Unlock()
	return nil
}

// Serve handles one HTTP request from the holder, and reports whether it sent a complete round. The caller must
// authorize the request. It must not apply a body size limit or a timeout. A new request cancels any that is still running,
// because the holder has evidently given up on that one.
func (s *Sender) Serve(w http.ResponseWriter, r *http.Request, c SnapshotOptions) (sent bool) {
	if r.Method != http.MethodPost {
		http.Error(w, "a round of a mirror is a POST", http.StatusMethodNotAllowed)
		return false
	}

	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	s.mu.Lock()
	s.cancel(errSuperseded)
	if s.cancel = cancel; s.closed {
		cancel(errClosed)
	}
	s.mu.Unlock()

	s.serving.Lock()
	defer s.serving.Unlock()
	if ctx.Err() != nil {
		http.Error(w, context.Cause(ctx).Error(), http.StatusServiceUnavailable)
		return false
	}

	control := http.NewResponseController(w)
	defer onCancel(ctx, func() { // a request whose client has vanished must not block the next request
		_ = control.SetReadDeadline(time.Now())
		_ = control.SetWriteDeadline(time.Now())
	})()

	if c.MaxPause <= 0 {
		c.MaxPause = time.Second
	}
	w.Header().Set(HeaderLabel, c.Label)
	update := &roundSender{Sender: s, capture: c, compareTimes: compareTimes{}, wire: newOpWriter(w)}
	update.wire.out.flushBelow = func() { _ = control.Flush() } // a writer that cannot flush does not buffer
	defer update.close()
	switch err := update.openRequest(r.Body); {
	case errors.Is(err, ErrNoSource):
		http.Error(w, err.Error(), http.StatusGone)
	case IsDiskFull(err):
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	case errors.Is(err, errMalformed):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	case update.hello.Audit != nil:
		update.sendChecksumsForAudit(ctx)
	default:
		return update.tryStreamToMirror(ctx)
	}
	return false
}

// onCancel calls f when ctx ends. The returned function prevents that, or waits for f.
func onCancel(ctx context.Context, f func()) (stop func()) {
	done := make(chan struct{})
	prevent := context.AfterFunc(ctx, func() { defer close(done); f() })
	return func() {
		if !prevent() {
			<-done
		}
	}
}

// openRequest reads the request from the holder, and opens the source directory and the local index of the mirror's
// contents. If the request includes a listing of the mirror's files, the index is rebuilt from it.
func (u *roundSender) openRequest(body io.Reader) (err error) {
	if u.tree, err = openTree(u.cfg.Dir); errors.Is(err, fs.ErrNotExist) {
		return ErrNoSource
	} else if err != nil {
		return err
	}
	u.tree.granularity = u.granularity
	if u.top, err = u.tree.root.Open("."); err != nil {
		return err
	}

	var list listingLoader
	err = readOps(body, func(o op) (err error) {
		switch {
		case o.Kind == opHello && u.hello == nil:
			u.hello = o.Hello
			if u.mirrorIndex, err = openMirrorIndex(u.cfg.Work, u.boot, u.maxWrites, u.hello.Key != nil); err == nil && u.hello.Key != nil {
				list.mirrorIndex = u.mirrorIndex
				u.mirrorIndex.setEntry(entryKey(0, "."), mirrorFileRecord{Kind: kindDir, ID: u.mirrorIndex.nextSequence(bContents)})
			}
			return err
		case list.mirrorIndex != nil:
			return list.add(o)
		}
		return errMalformed
	})

	switch {
	case err != nil:
		return fmt.Errorf("read the request of the holder: %w", err)
	case u.hello == nil:
		return errMalformed
	case u.hello.Key != nil:
		u.mirrorIndex.write(bMeta, kKey, u.hello.Key)
		u.mirrorIndex.write(bMeta, kBase, u.hello.Token)
	}
	_, _ = io.CopyN(io.Discard, body, 1) // HTTP/1 notices a closed connection only after the end of the body
	return u.mirrorIndex.commit()
}

// listingLoader rebuilds the home's index of a mirror from a file listing that the holder has sent. The
// listing has checksums, but no timestamps, owners or modes. So the round must then read every source file and resend its
// metadata.
type listingLoader struct {
	*mirrorIndex
	dirPath string
	dir     mirrorFileRecord
	file    uint64
}

func (l *listingLoader) add(o op) error {
	switch {
	case o.Kind == opSums && l.file != 0:
		l.setChunkChecksums(l.file, o.Off, o.Sums)
		return l.err
	case o.Kind != opListed:
		return errMalformed
	}

	if dir := path.Dir(string(o.Path)); dir != l.dirPath {
		l.dirPath, l.dir = dir, l.lookup(dir)
	}
	e := mirrorFileRecord{Kind: kindOther, ID: l.nextSequence(bContents)}
	switch l.file = 0; {
	case l.err != nil:
		return l.err
	case l.dir.Kind != kindDir:
		return errMalformed
	case o.Attr.Kind == kindDir:
		e.Kind = kindDir
	case o.Attr.Kind == kindFile:
		e.Kind, e.Shared, l.file = kindFile, o.Attr.Ino, e.ID
	}
	l.setEntry(entryKey(l.dir.ID, path.Base(string(o.Path))), e)
	return l.err
}
