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

// round is one round at the home.
type round struct {
	*Sender
	capture  Capture
	hello    *hello
	tree     *tree
	top      *os.File
	ledger   *ledger
	hasher   *hasher
	wire     *opWriter
	canClone bool
	guarded  map[string]*guard // by path
	watch    *watch
	walkCost time.Duration // of the last full pass, without the files that it has read
	readings readings

	ticks atomic.Int64 // grows while the round does any work
	done  atomic.Int64 // bytes of the tree that the furthest pass has looked at
}

func (r *round) close() {
	r.unwatch()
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

func (r *round) advance(done int64) { r.done.Store(max(r.done.Load(), done)) }

// answer runs the round and sends its result. If the connection fails, the holder misses opEnd.
func (r *round) answer(ctx context.Context) {
	alive, stop := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	reporting.Go(func() { r.keepAlive(alive) })
	res, err := r.run(ctx)
	stop()
	reporting.Wait()
	last := op{Kind: opResult, Result: &res}
	if err != nil {
		last = op{Kind: opFail, Fail: failureOf(err)}
	}
	if r.wire.send(last) == nil {
		_ = r.wire.send(op{Kind: opEnd})
	}
}

// keepAlive reports progress while there is any. A home whose disk hangs falls silent.
func (r *round) keepAlive(ctx context.Context) {
	t := time.NewTicker(min(max(r.hello.Stall/4, time.Millisecond), time.Second))
	defer t.Stop()
	for seen := int64(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if now := r.ticks.Load() + r.read.Load(); now != seen {
			seen = now
			_ = r.report() // the pass gets the same error
		}
	}
}

func (r *round) report() error {
	total := r.total.Load()
	return r.wire.send(op{Kind: opProgress, Off: min(r.done.Load(), total), N: total})
}

func (r *round) run(ctx context.Context) (res outcome, err error) {
	x, token := r.ledger, r.hello.Token
	if r.hello.Key == nil && !x.knows(token) {
		return res, errUnknownToken
	}
	if err := x.rewind(ctx, token, func() { r.ticks.Add(1) }); err != nil {
		return res, err
	}
	x.undo, x.changed = len(token) > 0, false
	r.hasher = newHasher(bytes.Clone(x.get(bRound, kKey)), &r.read)
	if err := r.guardVolumes(); err != nil {
		return res, err
	}
	if r.hello.Key != nil {
		r.total.Store(r.measure(ctx, int(r.top.Fd()), "."))
	}
	if err := r.report(); err != nil {
		return res, err
	}
	res, changed, err := r.passes(ctx)
	if r.earlier = nil; err != nil {
		return res, err
	}
	r.earlier = r.readings
	if res.Emptied, err = r.emptiedVolumes(); err != nil {
		return res, err
	}
	res.Label = cmp.Or(res.Label, r.capture.Label)
	res.Token, res.Serial, res.Bytes = token, r.capture.Serial, r.total.Load()
	if changed {
		res.Token = []byte(rand.Text())
	}
	if changed || x.changed {
		x.write(bRound, kPending, res.Token)
	}
	return res, x.commit()
}

// measure estimates the bytes of the files in a directory and below it.
func (r *round) measure(ctx context.Context, parent int, name string) (n int64) {
	dir, err := openAt(parent, name, unix.O_DIRECTORY)
	if err != nil {
		return 0 // the pass reports it
	}
	defer dir.Close()
	_ = eachName(dir, func(name string) error {
		var st unix.Stat_t
		if r.ticks.Add(1); unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil {
			switch a := r.tree.attr(&st); a.Kind {
			case kindDir:
				n += r.measure(ctx, int(dir.Fd()), name)
			case kindFile:
				n += a.Used / int64(max(a.Links, 1))
			}
		}
		return ctx.Err()
	})
	return n
}

const maxLivePasses = 3

// again reports whether another live pass should follow pass number n. That pass took so long, and
// cost is the part of it that a paused pass would have needed. Each pass reads the files that changed
// during the one before, so passes get shorter.
func again(n int, took, cost, limit time.Duration) bool {
	return n < maxLivePasses && (cost > limit/2 || n == 1 && took > limit)
}

// mayFit reports whether a pause with a predicted cost is worth trying. A prediction can be too high,
// because the writers compete with a live pass. So one attempt goes beyond the limit.
func mayFit(cost, limit, overran time.Duration) bool {
	return cost <= limit || cost <= 2*limit && overran < limit
}

// passes sends the ops of the round, and reports whether there were any.
func (r *round) passes(ctx context.Context) (res outcome, changed bool, err error) {
	res.Taken = time.Now().UnixNano()
	if r.capture.Pause == nil {
		s := &scan{round: r, ctx: ctx, out: r.wire, last: true}
		err := s.run()
		return res, s.ops > 0, err
	}
	r.canClone = clones(r.cfg.Work)
	limit := r.capture.MaxPause
	for n := 1; ; n++ {
		s := &scan{round: r, ctx: ctx, out: r.wire, only: r.planLive()}
		begun := time.Now()
		if err := s.run(); err != nil || n == 1 && s.ops+s.deferred == 0 {
			return res, false, err
		}
		took := time.Since(begun)
		cost := took - s.spared + s.postponed
		if s.only == nil {
			r.walkCost = took - s.inFiles
		} else if !r.watch.sure() {
			cost += r.walkCost
		}
		switch {
		case s.only == nil && r.watch.sure() && n <= maxLivePasses: // a quick pass predicts the pause
		case again(n, took, cost, limit):
		case !mayFit(cost, limit, r.overran):
			return res, false, &PauseError{Limit: limit, Needed: cost}
		default:
			res, err = r.lastPass(ctx, cost)
			return res, true, err
		}
	}
}

// lastPass scans the tree into a spool while the writers are paused, and then sends the spool.
func (r *round) lastPass(ctx context.Context, predicted time.Duration) (res outcome, err error) {
	spool, err := scratch(r.cfg.Work)
	if err != nil {
		return res, err
	}
	defer spool.Close()
	free, _, err := freeRoom(spool)
	if err != nil {
		return res, err
	}
	if err := errors.Join(r.ledger.commit(), r.report()); err != nil {
		return res, err
	}
	s := &scan{round: r, out: newOpWriter(&bounded{spool, free / 2}), last: true, paused: true}
	defer func() {
		for _, c := range s.clones {
			c.Close()
		}
	}()
	if res, err = r.pause(ctx, s, predicted); err != nil {
		return res, err
	}
	if r.unwatch(); r.capture.Relabel != nil {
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

// pause runs a scan while the writers are paused. It resumes them at the limit even if the scan hangs in a read.
func (r *round) pause(ctx context.Context, s *scan, predicted time.Duration) (res outcome, err error) {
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
	stop := onCancel(s.ctx, func() { _ = resume() }) // the call below returns the error
	quick := r.watch.sure()
	if s.only = r.planPaused(p.Pids); quick && s.only == nil && !mayFit(predicted+r.walkCost, limit, r.overran) {
		stop()
		_ = resume() // the round fails in any case
		return res, &PauseError{Limit: limit, Needed: predicted + r.walkCost}
	}
	err = s.run()
	stop()
	late, resumed := s.ctx.Err() != nil, resume()
	res.Pause = time.Since(begun)
	switch {
	case ctx.Err() != nil:
		return res, context.Cause(ctx)
	case late || errors.Is(resumed, workload.ErrPauseLimit):
		r.overran = limit
		return res, &PauseError{Limit: limit, Needed: max(res.Pause, predicted)}
	case resumed != nil:
		return res, fmt.Errorf("the pause of the writers did not hold: %w", resumed)
	}
	r.overran = 0
	return res, err
}

// bounded keeps a spool from filling the disk that the writers use.
type bounded struct {
	file *os.File
	left int64
}

func (b *bounded) Write(p []byte) (int, error) {
	if b.left -= int64(len(p)); b.left < 0 {
		return 0, ErrHomeFull
	}
	return b.file.Write(p)
}

// freeRoom returns the free bytes and inodes on the file system of f.
func freeRoom(f *os.File) (size, inodes int64, err error) {
	var vol unix.Statfs_t
	err = unix.Fstatfs(int(f.Fd()), &vol)
	if inodes = int64(min(vol.Ffree, maxSize)); vol.Files == 0 { // no fixed number
		inodes = maxSize
	}
	return int64(vol.Bavail) * int64(vol.Bsize), inodes, err //nolint:unconvert // its type depends on the processor
}
