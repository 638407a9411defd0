//go:build linux

package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/durable"
)

// intake is one request of a round at the holder.
type intake struct {
	*Mirror
	last *stored // nil: there is no whole state to protect
	next stored
	list bool // the request lists the tree

	dir     *os.File // MirrorConfig.Dir
	direct  *applier // writes into the tree if last is nil
	journal *os.File // nil until the first op
	out     *opWriter

	listed    int64 // bytes of the listed files
	announced bool  // the first opProgress has come
	need      int64 // bytes that applying the journal may take
	entries   int64 // inodes that it may take
	largest   int64 // size of a file
	unchecked int64 // bytes written since the last look at the room
}

// begin finishes earlier work, and finds out what the round starts from.
func (in *intake) begin(ctx context.Context) error {
	for {
		if err := in.disk.take(ctx); err != nil {
			return err
		}
		ready, err := in.prepare(ctx)
		in.disk.give()
		if ready || err != nil {
			return err
		}
		if awake := in.resting(); awake != nil {
			select {
			case <-awake:
			case <-ctx.Done():
			}
		}
	}
}

// prepare reports false if the tree is to be listed and lags behind the state.
func (in *intake) prepare(ctx context.Context) (ready bool, err error) {
	if err := in.settle(ctx); err != nil {
		return false, err
	}
	in.last = in.state.Load()
	list := in.list || in.last == nil || in.last.Owner != in.next.Owner
	if list && len(in.queue) > 0 {
		return false, nil
	}
	in.list = list
	if in.last != nil {
		in.next.Tree, in.next.Journal = in.last.Tree, in.last.Journal
	} else if err := in.makeTree(); err != nil {
		return false, in.explain("make the mirror", err)
	}
	if in.dir, err = os.Open(in.cfg.Dir); err == nil {
		err = in.tidy()
	}
	return true, in.explain("open the mirror", err)
}

func (in *intake) makeTree() (err error) {
	if in.unsure { // an old state must not come back over the tree
		if err := in.save(nil); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(in.tree(), 0o700); err != nil {
		return err
	}
	if in.next.Tree, err = identify(in.tree()); err != nil {
		return err
	}
	a, err := newApplier(in.tree(), in.next.Owner)
	if err == nil {
		in.direct = a
	}
	return err
}

// close removes the journal if it was not committed.
func (in *intake) close() {
	if in.direct != nil {
		in.direct.close()
	}
	if in.dir != nil {
		in.dir.Close()
	}
	if in.journal != nil {
		in.journal.Close()
		in.disk <- struct{}{}
		defer in.disk.give()
		_ = in.tidy() // the next round tries again
	}
}

// receive asks for a round and takes all of its ops.
func (in *intake) receive(ctx context.Context, cfg RoundConfig) (err error) {
	h := &hello{Stall: in.cfg.Stall, Partial: true}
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
	var body io.Reader
	if in.list {
		r, w := io.Pipe()
		defer r.Close()
		body = r
		l := &lister{ctx: ctx, out: newOpWriter(w), tick: func() { watch.Reset(in.cfg.Stall) }}
		listing.Go(func() {
			err := l.run(in.tree(), h)
			if in.listed = l.bytes; err != nil && !errors.Is(err, io.ErrClosedPipe) {
				cancel(in.explain("list the mirror", err))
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
	resp, err := in.post(ctx, cfg, body)
	if err != nil {
		return err
	}
	defer resp.Close()
	listing.Wait()
	answer := &watched{resp, watch, in.cfg.Stall}
	var failed error
	err = readOps(answer, func(o op) error { failed = in.take(o); return failed })
	if err == nil && in.next.Outcome.Token == nil {
		err = errMalformed
	}
	if err != nil && failed == nil {
		return fmt.Errorf("receive a round: %w", err)
	}
	if err == nil {
		_, _ = io.CopyN(io.Discard, answer, 1) // so that the connection can be used again
	}
	return err
}

// post returns the body of a successful answer.
func (in *intake) post(ctx context.Context, cfg RoundConfig, body io.Reader) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, cfg.URL, body)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/octet-stream")
	if in.last != nil {
		req.Header.Set(HeaderLabel, in.last.Outcome.Label)
	}
	resp, err := cfg.Client.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK && in.last != nil && cfg.Accept != nil {
		err = cfg.Accept(in.last.public(), resp.Header.Get(HeaderLabel))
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

// watched runs a timer during each read.
type watched struct {
	r     io.Reader
	timer *time.Timer
	limit time.Duration
}

func (w *watched) Read(p []byte) (int, error) {
	w.timer.Reset(w.limit)
	defer w.timer.Stop()
	return w.r.Read(p)
}

// entryRoom is the room on the disk that one op is taken to need beside its data.
const entryRoom = 4 << 10

func (in *intake) take(o op) error {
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
			return in.room(max(o.N-in.listed, 0))
		}
		return nil
	case !o.changes():
		return fmt.Errorf("receive a round: %w", errMalformed)
	}
	size := int64(len(o.data))
	in.next.Received += size
	if in.unchecked -= size + entryRoom; in.unchecked < 0 {
		in.unchecked = min(in.cfg.Reserve/4, 4<<20)
		if err := in.room(size); err != nil {
			return err
		}
	}
	if in.direct != nil && !o.late() {
		return in.wrote(in.direct.early(o))
	}
	if o.Kind == opFile {
		in.largest = max(in.largest, o.N)
	}
	if o.Fresh || o.Kind == opDir || o.Kind == opSymlink {
		in.entries++
	}
	if o.Kind != opClose && o.Kind != opDirMeta && o.Kind != opRemove || o.Xattrs != nil {
		in.need += size + entryRoom
	}
	return in.wrote(in.log(o))
}

// log appends an op to the journal.
func (in *intake) log(o op) (err error) {
	if in.journal == nil {
		in.next.Journal++
		if in.journal, err = os.OpenFile(in.file(journalFile, in.next.Journal), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
			return err
		}
		in.out = newOpWriter(in.journal)
	}
	return in.out.send(o)
}

// room fails unless the disk can take more bytes, the applying of the journal, and the reserve.
func (in *intake) room(more int64) error {
	free, inodes, err := freeRoom(in.dir)
	switch need := more + in.need + in.cfg.Reserve; {
	case err != nil:
		return in.explain("look for room", err)
	case need > free:
		return &RoomError{Dir: in.cfg.Dir, Need: need, Free: free}
	case in.entries > inodes:
		return fmt.Errorf("no room on the disk of %s: %d inodes are needed and %d are free", in.cfg.Dir, in.entries, inodes)
	}
	return nil
}

// wrote explains the error of a write, if there is one.
func (in *intake) wrote(err error) error {
	if errors.Is(err, unix.ENOSPC) {
		if full := in.room(2 * blockSize); full != nil {
			return full
		}
	}
	return in.explain("write", err)
}

// commit makes the new state durable, and applies its journal unless the tree rests.
func (in *intake) commit(ctx context.Context) error {
	if in.journal != nil {
		if err := in.wrote(in.log(op{Kind: opEnd})); err != nil {
			return err
		}
		if err := in.room(0); err != nil {
			return err
		}
		if err := in.wrote(errors.Join(in.reserve(), in.do("flush journal", in.journal.Sync), durable.SyncDir(in.cfg.Dir))); err != nil {
			return err
		}
	}
	if in.direct != nil {
		if err := in.wrote(in.do("flush tree", func() error { return unix.Syncfs(int(in.dir.Fd())) })); err != nil {
			return err
		}
	}
	if err := in.disk.take(ctx); err != nil {
		return err
	}
	defer in.disk.give()
	if in.state.Load() != in.last {
		return in.explain("commit a round", errBroken)
	}
	if err := in.wrote(in.do("commit", func() error { return in.save(&in.next) })); err != nil {
		return err
	}
	if in.journal != nil {
		in.queue, in.intact = append(in.queue, in.next.Journal), in.next.Journal
		in.journal.Close()
		in.journal = nil
	}
	return in.settle(ctx)
}

// reserve makes sure that the journal can be applied: the file system must allow its largest
// file, and a file takes the room until then.
func (in *intake) reserve() error {
	f, err := os.OpenFile(in.file(roomFile, in.next.Journal), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := errors.Join(f.Truncate(in.largest), f.Truncate(0)); err != nil || in.need == 0 {
		return err
	}
	if err := unix.Fallocate(int(f.Fd()), 0, 0, in.need); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil
}
