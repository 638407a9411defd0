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

	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/bootclock"
)

// SenderConfig configures a Sender.
type SenderConfig struct {
	// Dir is the directory tree to mirror. It is only read.
	Dir string
	// Work is a directory for this Sender's ledger and temporary files, outside of Dir and on the same file system. Nothing
	// else may use it. It may be removed between rounds; the mirror's host then has to list its files once.
	Work string
}

// Capture configures how one mirror update takes a consistent snapshot of the tree.
type Capture struct {
	// MaxPause limits how long the writers are paused. Default: 1 s.
	MaxPause time.Duration
	// Pause stops all writers for at most limit. The returned Resume is called once, from any goroutine, and its error fails
	// the round. A nil Pause means that no program writes.
	Pause func(ctx context.Context, limit time.Duration) (workload.Pause, error)
	// AwaitOthers is a barrier for the rounds of several trees that are captured at one instant; otherwise it is nil. It
	// returns when all rounds have called it, and reports whether any passed true. Each round calls it after its first pass,
	// with true if it found changes. If any did, each round calls it once more, with true if it calls Pause next.
	AwaitOthers func(ctx context.Context, wantsPause bool) (anyWantsPause bool, err error)
	// Serial is passed to the mirror's host, where it appears as MirrorState.Serial.
	Serial uint64
	// Label names the state of the tree before the round. If the round finds changes, Relabel names the
	// state that it has captured, after the pause. Relabel may be nil.
	Label   string
	Relabel func() (string, error)
	// MayBeEmpty lets a round succeed although all volumes are empty.
	MayBeEmpty bool
}

// Sender runs on the source host, and serves the updates of one Mirror on another host. It keeps no file open between
// updates.
type Sender struct {
	cfg         SenderConfig
	boot        string
	granularity time.Duration
	maxNames    int
	maxWrites   int
	auditSize   int64
	watchFrom   int
	bytesRead   atomic.Int64 // bytes of file content read, in all rounds
	totalBytes  atomic.Int64 // disk space of the tree's files, as last measured

	serving          sync.Mutex    // held during a round; it guards the fields down to mu
	emptiedMidRound  []string      // the volumes that were emptied in the middle of a failed round
	exceededLimit    time.Duration // pause limit that the last pause has exceeded; 0 if it stayed within its limit
	entryCount       int           // number of entries in the tree at the last full pass
	lastCompareTimes compareTimes  // compare times of busy files in the previous round; nil if that round failed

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
	return &Sender{cfg: cfg, boot: boot, granularity: stampGranularity, maxNames: maxNames, maxWrites: maxWrites, auditSize: auditSize, watchFrom: watchFrom, cancel: func(error) {}}, nil
}

// Close ends a running round, and waits for it.
func (s *Sender) Close() error {
	s.mu.Lock()
	s.closed = true
	s.cancel(errClosed)
	s.mu.Unlock()
	s.serving.Lock()
	defer s.serving.Unlock()
	return nil
}

// Serve answers one request of Mirror.Round. The caller must authorize the request, and must limit neither the size of its
// body nor its duration. A new request cancels a running round, because the mirror's host has given up on that round. Serve
// reports whether it has sent a complete round.
func (s *Sender) Serve(w http.ResponseWriter, r *http.Request, c Capture) (sent bool) {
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
	rd := &round{Sender: s, capture: c, compareTimes: compareTimes{}, wire: newOpWriter(w)}
	rd.wire.out.flushBelow = func() { _ = control.Flush() } // a writer that cannot flush does not buffer
	defer rd.close()
	switch err := rd.openRequest(r.Body); {
	case errors.Is(err, ErrNoSource):
		http.Error(w, err.Error(), http.StatusGone)
	case NoRoom(err):
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	case errors.Is(err, errMalformed):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	case rd.hello.Audit != nil:
		rd.serveAudit(ctx)
	default:
		return rd.serve(ctx)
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

// openRequest opens the tree and the ledger, and reads the request. If the request has a listing of the mirror's files, the
// ledger is rebuilt from it.
func (r *round) openRequest(body io.Reader) (err error) {
	if r.tree, err = openTree(r.cfg.Dir); errors.Is(err, fs.ErrNotExist) {
		return ErrNoSource
	} else if err != nil {
		return err
	}
	r.tree.granularity = r.granularity
	if r.top, err = r.tree.root.Open("."); err != nil {
		return err
	}

	var list listingLoader
	err = readOps(body, func(o op) (err error) {
		switch {
		case o.Kind == opHello && r.hello == nil:
			r.hello = o.Hello
			if r.ledger, err = openLedger(r.cfg.Work, r.boot, r.maxWrites, r.hello.Key != nil); err == nil && r.hello.Key != nil {
				list.ledger = r.ledger
				r.ledger.setEntry(entryKey(0, "."), ledgerRecord{Kind: kindDir, ID: r.ledger.nextSequence(bHeld)})
			}
			return err
		case list.ledger != nil:
			return list.add(o)
		}
		return errMalformed
	})

	switch {
	case err != nil:
		return fmt.Errorf("read the request of the holder: %w", err)
	case r.hello == nil:
		return errMalformed
	case r.hello.Key != nil:
		r.ledger.write(bRound, kKey, r.hello.Key)
		r.ledger.write(bRound, kBase, r.hello.Token)
	}
	_, _ = io.CopyN(io.Discard, body, 1) // HTTP/1 notices a closed connection only after the end of the body
	return r.ledger.commit()
}

// listingLoader fills an empty ledger from the listing that the mirror's host has sent. The entries have neither change
// stamps nor metadata, so the round reads each file and sends its metadata.
type listingLoader struct {
	*ledger
	dirPath string
	dir     ledgerRecord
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
	e := ledgerRecord{Kind: kindOther, ID: l.nextSequence(bHeld)}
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
