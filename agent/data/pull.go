//go:build linux

package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

const (
	// While the copy still runs, passes follow each other after restAfter, and never take
	// more than half of the time.
	restAfter = 2 * time.Second
	// The pause after a failed pass grows from retryAfter to retryMost.
	retryAfter = 500 * time.Millisecond
	retryMost  = 4 * time.Second
	// patience is for how long passes must have failed before that is reported.
	patience = 30 * time.Second
)

// quick is the target duration of the last pass, during which the copy is stopped. maxPasses
// bounds the passes that try to reach it.
const (
	quick     = 5 * time.Second
	maxPasses = 6
)

// note is the stored record of a transfer: its copy and destination.
type note struct {
	App string `json:"app"`
	N   int    `json:"n"`
	Era uint64 `json:"era"` // earlier releases compare it
	ID  uint64 `json:"id"`
	To  string `json:"to"`
	// Mirror names the mirror on this host that has the data of a complete transfer.
	Mirror uint64 `json:"mirror,omitempty"`
	// Kept likewise names kept data.
	Kept string `json:"kept,omitempty"`
	// Lineage is that of the data at its source.
	Lineage topology.Lineage `json:"lineage,omitempty"`
}

func noteOf(era uint64, o topology.TransferOrder) note {
	return note{App: o.App, N: o.N, Era: era, ID: o.ID, To: o.To}
}

func (n note) copy() workload.CopyID { return workload.CopyID{App: n.App, N: n.N} }

// pull is one transfer to this host.
type pull struct {
	k     *Keeper
	note  note
	id    workload.CopyID
	ended chan struct{} // closed when run has returned

	// Used by run alone:
	plain   bool // a mirror on this host cannot be used
	passes  int
	before  int64 // bytes that the last pass received, -1 if there was none
	retry   time.Duration
	trouble time.Time // since when passes fail; zero: the last one did not

	mu     sync.Mutex
	order  topology.TransferOrder
	news   chan struct{} // closed when order changes
	over   bool
	obs    topology.TransferObs
	source *transfer.Receiver // while it is open
}

func newPull(k *Keeper, n note, o topology.TransferOrder) *pull {
	return &pull{k: k, note: n, id: n.copy(), order: o, news: make(chan struct{}), ended: make(chan struct{})}
}

// update gives the pull the newest order.
func (p *pull) update(o topology.TransferOrder) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if o.Final != p.order.Final {
		p.order = o
		p.wake()
	}
}

// wake is called with mu held.
func (p *pull) wake() {
	close(p.news)
	p.news = make(chan struct{})
}

// end ends the pull and waits for its goroutine.
func (p *pull) end() {
	p.mu.Lock()
	p.over = true
	p.wake()
	p.mu.Unlock()
	<-p.ended
}

func (p *pull) look() (o topology.TransferOrder, over bool, news <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.order, p.over, p.news
}

// set changes the reported state.
func (p *pull) set(change func(*topology.TransferObs)) {
	p.mu.Lock()
	before := p.obs
	change(&p.obs)
	changed := p.obs != before
	p.mu.Unlock()
	if changed {
		p.k.cfg.Changed()
	}
}

func (p *pull) report() topology.TransferObs {
	p.mu.Lock()
	defer p.mu.Unlock()
	obs := p.obs
	if p.source != nil {
		obs.Bytes, obs.Total = p.source.Progress()
	}
	return obs
}

// run pulls until the data is complete, the transfer is over or ctx ends.
func (p *pull) run(ctx context.Context) {
	defer close(p.ended)
	p.retry, p.before = retryAfter, -1
	for ctx.Err() == nil {
		order, over, news := p.look()
		if over {
			return
		}
		if rest := p.step(ctx, order, news); rest > 0 {
			wait(ctx, news, rest)
		}
	}
}

// step runs one pass, if one is needed. It returns after how long the next one is due.
func (p *pull) step(ctx context.Context, order topology.TransferOrder, news <-chan struct{}) (rest time.Duration) {
	if _, ok := p.k.brought(p.id, p.note.ID); ok {
		p.set(func(o *topology.TransferObs) { o.Synced, o.Done, o.Why = true, true, "" })
		return time.Hour
	}
	begun := time.Now()
	res, err := p.pass(ctx, order, news)
	took := time.Since(begun)
	none := errors.Is(err, transfer.ErrNoSource) && !order.Recovers()
	order.Final = order.Final || order.Recovers() // nothing writes to a mirror or a backup
	if none && order.Final {
		err = p.none()
	}
	switch {
	case errors.Is(err, errNews) || ctx.Err() != nil:
		return 0
	case err != nil && !none:
		return p.failed(order, err)
	case order.Final && !none && !res.Exact:
		return p.failed(order, errors.New("something still writes to it"))
	case order.Final && !none:
		err = p.complete()
	}
	if order.Final {
		if err != nil {
			return p.failed(order, err)
		}
		p.k.log.Info("data of a copy is complete", "copy", p.id.String(), "from", order.From, "last", took, "not_copied", res.Skipped)
		return 0
	}
	p.passes++
	synced := none || enough(p.passes, took, res.Received, p.before)
	p.retry, p.before, p.trouble = retryAfter, res.Received, time.Time{}
	p.set(func(o *topology.TransferObs) { o.Synced, o.Why = o.Synced || synced, "" })
	if !synced {
		return 0
	}
	return max(restAfter, took)
}

// failed reports an error only if it is lasting, because the leader then ends the transfer. A
// restart of an agent takes less time.
func (p *pull) failed(order topology.TransferOrder, err error) (rest time.Duration) {
	p.k.log.Info("fetch data of a copy", "copy", p.id.String(), "from", order.From, "error", err)
	if p.trouble.IsZero() {
		p.trouble = time.Now()
	}
	if errors.As(err, new(*transfer.RoomError)) || order.Source.Snapshot != "" || time.Since(p.trouble) >= patience {
		why := p.k.whyNot(order, err)
		p.set(func(o *topology.TransferObs) { o.Why = why })
	}
	rest = p.retry
	p.retry = min(2*p.retry, retryMost)
	return rest
}

// none completes the transfer of a copy that never had data.
func (p *pull) none() error {
	tree := filepath.Join(p.k.incoming(p.note.ID), transfer.Data)
	if err := errors.Join(transfer.Remove(tree), os.Mkdir(tree, 0o700)); err != nil {
		return err
	}
	return p.complete()
}

// enough reports whether the copy may be stopped after this pass: the next will be short, or
// passes have stopped shrinking. before is the bytes of the previous pass, -1 if there was
// none.
func enough(passes int, took time.Duration, received, before int64) bool {
	return took <= quick || passes >= maxPasses || before >= 0 && received > before/2
}

// wait waits for news, or for some time.
func wait(ctx context.Context, news <-chan struct{}, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-news:
	case <-t.C:
	}
}

// errNews ends a pass for which another order has come.
var errNews = errors.New("there is another order")

// pass runs one pass. It ends early if another order comes.
func (p *pull) pass(ctx context.Context, o topology.TransferOrder, news <-chan struct{}) (transfer.Result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		select {
		case <-news:
			cancel(errNews)
		case <-ctx.Done():
		}
	})
	res, err := p.fetch(ctx, o)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errNews) {
		err = errNews
	}
	return res, err
}

// receive runs one pass from another host.
func (p *pull) receive(ctx context.Context, o topology.TransferOrder, from string) (transfer.Result, error) {
	client, url, err := p.k.cfg.Source(from, o.ID)
	if err != nil {
		return transfer.Result{}, err
	}
	spec := workload.Spec{ID: p.id, User: o.Spec.Run.User}
	if o.Spec.Run.Image != "" {
		spec.Container = &workload.Container{}
	}
	uid, gid, err := p.k.cfg.Dirs.FilesOwner(spec)
	if err != nil {
		return transfer.Result{}, err
	}
	answers := &labelled{RoundTripper: client.Transport}
	r, err := transfer.Open(transfer.Config{
		Dir: p.k.incoming(o.ID), Client: &http.Client{Transport: answers}, URL: url, Owner: &transfer.Owner{UID: uid, GID: gid},
	})
	if err != nil {
		return transfer.Result{}, err
	}
	p.track(r)
	defer func() {
		p.track(nil)
		r.Close()
	}()
	res, err := r.Pass(ctx)
	if label := answers.last.Load(); label != nil {
		p.note.Lineage = topology.ParseLineage(*label)
	}
	return res, err
}

// labelled remembers the label of the last answer.
type labelled struct {
	http.RoundTripper
	last atomic.Pointer[string]
}

func (l *labelled) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(req)
	if err == nil {
		l.last.Store(new(resp.Header.Get(transfer.HeaderLabel)))
	}
	return resp, err
}

// track sets the receiver whose progress is reported, and keeps the last figures of the previous one.
func (p *pull) track(r *transfer.Receiver) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.source != nil {
		p.obs.Bytes, p.obs.Total = p.source.Progress()
	}
	p.source = r
}

// whyNot formats an error for the user who waits for the copy.
func (k *Keeper) whyNot(o topology.TransferOrder, err error) string {
	var room *transfer.RoomError
	switch {
	case errors.As(err, &room):
		return k.NoRoom(room)
	case errors.Is(err, os.ErrPermission), o.Source.Snapshot != "":
		return err.Error()
	}
	return fmt.Sprintf("copy the data from host %s: %v", cmp.Or(o.Source.Holder.Host, o.From), err)
}
