//go:build linux

package mirrors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/notify"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

const (
	// longPauses is how many pauses in a row must be long before that is reported.
	longPauses = 3
	// patience is for how long a home may be out of reach before that is reported. A restart of its
	// agent takes less time.
	patience = 30 * time.Second
)

// holder keeps one mirror on this host.
type holder struct {
	k    *Keeper
	name name

	stop    context.CancelFunc
	stopped <-chan struct{}
	turn    chan struct{} // cap 1: held during a round
	rounds  chan struct{} // cap 1: wakes keep
	backups chan struct{} // cap 1: wakes the series

	mu      sync.Mutex
	users   sync.WaitGroup // of mirror; none is added once ended is set
	ended   bool
	mirror  *transfer.Mirror // nil until it is open
	order   topology.MirrorOrder
	obs     topology.MirrorObs
	asked   int64     // topology.CopyRest.Since of the last round that the leader has asked for
	failing time.Time // since when rounds fail; zero: the last one did not
	long    int       // pauses in a row that have needed more than half of max_pause

	endBackup context.CancelCauseFunc // of the last run of restic
}

func startHolder(ctx context.Context, k *Keeper, o topology.MirrorOrder) *holder {
	ctx, stop := context.WithCancel(ctx)
	h := &holder{
		k: k, name: nameOf(o), order: o, stop: stop, stopped: ctx.Done(), obs: topology.MirrorObs{Copy: o.Copy, ID: o.Holder.ID},
		turn: make(chan struct{}, 1), rounds: make(chan struct{}, 1), backups: make(chan struct{}, 1), endBackup: func(error) {},
	}
	if _, done, err := h.use(); err == nil { // so that the first report has the stored state; a round reports an error
		done()
	}
	last := h.series().last()
	h.users.Go(func() { h.keep(ctx) })
	h.users.Go(func() { h.series().run(ctx, last) })
	return h
}

var errEnded = errors.New("this host no longer holds the mirror")

// use returns the mirror, which stays open until done is called.
func (h *holder) use() (m *transfer.Mirror, done func(), err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended {
		return nil, nil, errEnded
	}
	if h.mirror == nil {
		if h.mirror, err = transfer.OpenMirror(transfer.MirrorConfig{Dir: h.k.dir(h.name)}); err != nil {
			return nil, nil, err
		}
	}
	h.users.Add(1)
	return h.mirror, h.users.Done, nil
}

// end stops all work on the mirror, and closes it.
func (h *holder) end() {
	h.mu.Lock()
	h.ended = true
	h.mu.Unlock()
	h.stop()
	h.users.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mirror != nil {
		_ = h.mirror.Close() // its state is on disk
		h.mirror = nil
	}
}

// bound returns a context that also ends with the holder.
func (h *holder) bound(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		select {
		case <-h.stopped:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() { cancel(); watching.Wait() }
}

func (h *holder) update(o topology.MirrorOrder) {
	h.mu.Lock()
	before := h.order
	h.order = o
	h.mu.Unlock()
	if o.Mirror != before.Mirror || o.Data != before.Data {
		notify.Send(h.rounds)
	}
	notify.Send(h.backups)
}

func (h *holder) current() topology.MirrorOrder {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.order
}

// set changes the reported state.
func (h *holder) set(change func(*topology.MirrorObs)) {
	h.mu.Lock()
	backup := h.obs.Backup.Failing
	change(&h.obs)
	h.obs.Failing, h.obs.Backup.Failing = failingSince(h.obs.Failing, h.obs.Why), failingSince(backup, h.obs.Backup.Why)
	h.mu.Unlock()
	h.k.cfg.Changed()
}

// failingSince returns the next value of MirrorObs.Failing.
func failingSince(since int64, why string) int64 {
	if why == "" {
		return 0
	}
	return cmp.Or(since, time.Now().UnixMilli())
}

// state returns the last whole state of the mirror, and reports whether there is one.
func (h *holder) state() (transfer.MirrorState, bool) {
	m, done, err := h.use()
	if err != nil {
		return transfer.MirrorState{}, false
	}
	defer done()
	return m.State()
}

func (h *holder) report() topology.MirrorObs {
	h.mu.Lock()
	defer h.mu.Unlock()
	obs := h.obs
	if h.mirror == nil {
		return obs
	}
	if st, whole := h.mirror.State(); whole {
		obs.Taken, obs.Serial, obs.Bytes, obs.PauseMS = st.Taken.UnixMilli(), st.Serial, st.Bytes, st.Pause.Milliseconds()
		obs.Lineage, obs.Emptied = topology.ParseLineage(st.Label), topology.DirSet(st.Emptied)
	} else {
		obs.Done, obs.Total = h.mirror.Progress()
	}
	return obs
}

// keep runs rounds until ctx ends.
func (h *holder) keep(ctx context.Context) {
	for b := (backoff{}); ctx.Err() == nil; {
		begun, first := time.Now(), h.report().Taken == 0
		err := h.round(ctx)
		wait(ctx, h.rounds, b.rest(err, first, time.Since(begun), h.current().Mirror.Every.Std()))
	}
}

// lasting reports whether a round has failed for a reason that a quick retry does not change.
func lasting(err error) bool {
	return errors.As(err, new(*transfer.PauseError)) || errors.As(err, new(*transfer.RoomError)) || errors.As(err, new(*transfer.EmptiedError)) ||
		errors.Is(err, transfer.ErrHomeFull)
}

var errRecovering = errors.New("a copy starts from it")

// round brings the mirror to a state of the copy that is later than the call.
func (h *holder) round(ctx context.Context) error {
	ctx, release := h.bound(ctx)
	defer release()
	select {
	case h.turn <- struct{}{}:
		defer func() { <-h.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	begun, before := time.Now(), h.report()
	h.mu.Lock()
	asked := h.asked
	h.mu.Unlock()
	err := h.fetch(ctx, h.current())
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		h.k.cfg.Logger.Debug("mirror a copy", "copy", h.name.copy.String(), "error", err)
	}
	why := h.k.whyNot(h.current(), err)
	pause := h.pauseOf(err)
	h.set(func(o *topology.MirrorObs) {
		h.notePause(pause)
		switch {
		case err == nil:
			h.failing, o.Why, o.Full, o.Served = time.Time{}, "", false, asked
			if before.Taken != 0 { // the first round says nothing about the next
				o.TookMS = time.Since(begun).Milliseconds()
			}
		case errors.Is(err, transfer.ErrNoSource) && before.Taken == 0: // the copy has yet to start
		case h.failing.IsZero() && !lasting(err):
			h.failing = begun
		case lasting(err) || time.Since(h.failing) >= patience:
			o.Why, o.Full, o.Served = why, errors.As(err, new(*transfer.RoomError)), asked
		}
	})
	if after := h.report(); after.Why != before.Why && after.Why != "" {
		h.k.cfg.Logger.Warn("a mirror is not kept up to date", "copy", h.name.copy.String(), "why", after.Why)
	}
	if err == nil && before.Taken == 0 {
		notify.Send(h.backups)
	}
	return err
}

// pauseOf returns the pause that the last round has needed; 0: none, or it is not known.
func (h *holder) pauseOf(err error) time.Duration {
	if e, ok := errors.AsType[*transfer.PauseError](err); ok {
		return e.Needed
	}
	if st, whole := h.state(); whole && err == nil {
		return st.Pause
	}
	return 0
}

// notePause is called with mu held.
func (h *holder) notePause(pause time.Duration) {
	switch {
	case pause == 0:
	case pause <= h.order.Mirror.MaxPause.Std()/2:
		h.long, h.obs.LongPauseMS = 0, 0
	default:
		if h.long++; h.long >= longPauses {
			h.obs.LongPauseMS = pause.Milliseconds()
		}
	}
}

// recoversFrom reports whether a copy is to start from a mirror.
func (k *Keeper) recoversFrom(o topology.MirrorOrder) bool {
	s, _ := k.current()
	return slices.ContainsFunc(s.Transfers, func(x topology.TransferOrder) bool {
		return x.App == o.Copy.App && x.N == o.Copy.N && x.Source.Holder == o.Holder
	})
}

var errNoAncestor = errors.New("the mirror has writes that the home lacks")

// fetch runs one round. A mirror that the owner does not let it overwrite is set aside first.
func (h *holder) fetch(ctx context.Context, o topology.MirrorOrder) error {
	if h.k.recoversFrom(o) {
		return errRecovering
	}
	m, done, err := h.use()
	if err != nil {
		return err
	}
	defer done()
	client, url, err := h.k.cfg.Home(o)
	if err != nil {
		return err
	}
	// The files belong to the agent's user. A driver hands them over at the copy's start.
	owner, round := h.k.cfg.Owner, transfer.RoundConfig{Client: client, URL: url, Volumes: o.Volumes}
	round.Accept = func(held transfer.MirrorState, label string) error {
		if !owner.Overwrites(h.current(), held, topology.ParseLineage(label)) {
			return errNoAncestor
		}
		return nil
	}
	if _, err = m.Round(ctx, round); !errors.Is(err, errNoAncestor) || owner.Promised(h.name.copy, h.name.id) || h.k.recoversFrom(o) {
		return err
	}
	if err := m.Surrender(ctx, func(tree string, st transfer.MirrorState) error { return owner.SetMirrorAside(h.name.copy, tree, st) }); err != nil {
		return fmt.Errorf("%w; set it aside: %w", errNoAncestor, err)
	}
	h.k.cfg.Changed()
	_, err = m.Round(ctx, round)
	return err
}

// whyNot formats the error of a round for users.
func (k *Keeper) whyNot(o topology.MirrorOrder, err error) string {
	if e, ok := errors.AsType[*transfer.PauseError](err); ok {
		return fmt.Sprintf("a round would pause the copy for longer than max_pause = %s; back up a dump instead, keep the data on XFS or Btrfs, or raise max_pause", e.Limit)
	}
	if e, ok := errors.AsType[*transfer.RoomError](err); ok {
		return k.cfg.Owner.NoRoom(e)
	}
	if e, ok := errors.AsType[*transfer.EmptiedError](err); ok {
		return fmt.Sprintf("its directory %s is empty or missing on %s, so the mirror keeps its files; if that is intended, put a file there", e.Volume, o.Home)
	}
	return fmt.Sprintf("fetch it from host %s: %v", o.Home, err)
}

// wait waits for a signal, or for some time.
func wait(ctx context.Context, signal <-chan struct{}, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-signal:
	case <-t.C:
	}
}
