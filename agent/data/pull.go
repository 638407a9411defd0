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
	// minPassInterval is the minimum pause between two incremental syncs, once the transfer has caught up and the app is
	// still running at the source. The pause also lasts at least as long as the previous sync.
	minPassInterval = 2 * time.Second
	// The back-off after a failed pass grows from firstRetry to maxRetry.
	firstRetry = 500 * time.Millisecond
	maxRetry   = 4 * time.Second
	// failureGrace is how long a transfer may keep failing before the error is reported to the leader.
	failureGrace = 30 * time.Second
)

// lastPassTarget is the target duration of a transfer's last pass, during which the copy is stopped. maxPasses bounds the
// passes that try to reach it.
const (
	lastPassTarget = 5 * time.Second
	maxPasses      = 6
)

// transferRecord describes a data transfer on disk: whose data it is, where it comes from, and which host receives it.
type transferRecord struct {
	App string `json:"app"`
	N   int    `json:"n"`
	Era uint64 `json:"era"` // counter of the mesh's restores from backup; only earlier releases read it
	ID  uint64 `json:"id"`
	To  string `json:"to"`
	// Mirror is set if the transfer's source is a mirror on this host. It is the ID of that mirror, whose files will become
	// the copy's data.
	Mirror uint64 `json:"mirror,omitempty"`
	// Kept is set if the transfer's source is old data in this host's trash directory. It is the ID of that data.
	Kept string `json:"kept,omitempty"`
	// Lineage identifies which version of the data was transferred, together with its history.
	Lineage topology.Lineage `json:"lineage,omitempty"`
}

func transferRecordOf(era uint64, o topology.TransferOrder) transferRecord {
	return transferRecord{App: o.App, N: o.N, Era: era, ID: o.ID, To: o.To}
}

func (n transferRecord) copyID() workload.CopyID { return workload.CopyID{App: n.App, N: n.N} }

// inboundTransfer fetches the data of one copy to this host. It works in passes, like repeated runs of rsync. The app is
// stopped only for the last pass.
type inboundTransfer struct {
	k     *Keeper
	note  transferRecord
	id    workload.CopyID
	ended chan struct{} // closed when run has returned

	// These fields belong to the transfer's own goroutine, and need no lock.
	mirrorUnusable bool   // the copy's mirror on this host cannot be used for this transfer
	comparedMirror uint64 // ID of the local mirror for which a comparison of its files was requested
	passes         int
	lastReceived   int64 // bytes that the last pass received, -1 if there was none
	retry          time.Duration
	failingSince   time.Time // when passes began to fail; zero if the last pass succeeded

	mu           sync.Mutex
	order        topology.TransferOrder
	orderChanged chan struct{} // closed when the leader's instruction changes
	stopped      bool
	obs          topology.TransferObs
	receiver     *transfer.Receiver // the receiver of the running pass; nil between passes
}

func newInboundTransfer(k *Keeper, n transferRecord, o topology.TransferOrder) *inboundTransfer {
	return &inboundTransfer{k: k, note: n, id: n.copyID(), order: o, orderChanged: make(chan struct{}), ended: make(chan struct{})}
}

// update passes on the leader's latest instruction for the transfer. The only change that matters is whether the final sync
// is requested.
func (p *inboundTransfer) update(o topology.TransferOrder) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if o.Final != p.order.Final {
		p.order = o
		p.notifyOrderChanged()
	}
}

// notifyOrderChanged wakes the transfer's goroutine after the leader's instruction has changed or the transfer was stopped.
// The caller holds mu.
func (p *inboundTransfer) notifyOrderChanged() {
	close(p.orderChanged)
	p.orderChanged = make(chan struct{})
}

// stop ends the transfer and waits for its goroutine.
func (p *inboundTransfer) stop() {
	p.mu.Lock()
	p.stopped = true
	p.notifyOrderChanged()
	p.mu.Unlock()
	<-p.ended
}

func (p *inboundTransfer) currentOrder() (o topology.TransferOrder, over bool, updated <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.order, p.stopped, p.orderChanged
}

// updateStatus applies change to the reported state, and calls Config.Changed if the state differs.
func (p *inboundTransfer) updateStatus(change func(*topology.TransferObs)) {
	p.mu.Lock()
	before := p.obs
	change(&p.obs)
	changed := p.obs != before
	p.mu.Unlock()
	if changed {
		p.k.cfg.Changed()
	}
}

func (p *inboundTransfer) report() topology.TransferObs {
	p.mu.Lock()
	defer p.mu.Unlock()
	obs := p.obs
	if p.receiver != nil {
		obs.Bytes, obs.Total = p.receiver.Progress()
	}
	return obs
}

// run fetches data until the transfer is stopped or ctx ends.
func (p *inboundTransfer) run(ctx context.Context) {
	defer close(p.ended)
	p.retry, p.lastReceived = firstRetry, -1
	for ctx.Err() == nil {
		order, over, updated := p.currentOrder()
		if over {
			return
		}
		if delay := p.step(ctx, order, updated); delay > 0 {
			waitForUpdate(ctx, updated, delay)
		}
	}
}

// step syncs the files from the source once, unless the transfer is already complete. It returns the delay before the next
// sync.
func (p *inboundTransfer) step(ctx context.Context, order topology.TransferOrder, updated <-chan struct{}) (delay time.Duration) {
	if _, ok := p.k.completedTransfer(p.id, p.note.ID); ok {
		p.updateStatus(func(o *topology.TransferObs) { o.Synced, o.Done, o.Why = true, true, "" })
		return time.Hour
	}

	begun := time.Now()
	res, err := p.runPass(ctx, order, updated)
	took := time.Since(begun)
	neverHadData := errors.Is(err, transfer.ErrNoSource) && !order.Recovers()
	order.Final = order.Final || order.Recovers() // one pass is enough for a recovery: nothing writes to a mirror or a backup
	if neverHadData && order.Final {
		err = p.completeWithoutData()
	}

	switch {
	case errors.Is(err, errOrderChanged) || ctx.Err() != nil:
		return 0
	case err != nil && !neverHadData:
		return p.handleFailure(order, err)
	case order.Final && !neverHadData && !res.Exact:
		return p.handleFailure(order, errors.New("something still writes to it"))
	case order.Final && !neverHadData:
		err = p.markComplete()
	}
	if order.Final {
		if err != nil {
			return p.handleFailure(order, err)
		}
		p.k.log.Info("data of a copy is complete", "copy", p.id.String(), "from", order.From, "last", took, "not_copied", res.Skipped)
		return 0
	}

	// The copy still runs at the source. Decide whether it may now be stopped for the last pass.
	p.passes++
	synced := neverHadData || isReadyForLastPass(p.passes, took, res.Received, p.lastReceived)
	p.retry, p.lastReceived, p.failingSince = firstRetry, res.Received, time.Time{}
	p.updateStatus(func(o *topology.TransferObs) { o.Synced, o.Why = o.Synced || synced, "" })
	if !synced {
		return 0
	}
	return max(minPassInterval, took)
}

// handleFailure logs a failed sync and returns the retry delay. The leader aborts a transfer as soon as it hears of an
// error. So a possibly transient error is reported only after failureGrace, which is long enough to ride out a restart of
// the source's agent.
func (p *inboundTransfer) handleFailure(order topology.TransferOrder, err error) (delay time.Duration) {
	p.k.log.Info("fetch data of a copy", "copy", p.id.String(), "from", order.From, "error", err)
	if p.failingSince.IsZero() {
		p.failingSince = time.Now()
	}
	if errors.As(err, new(*transfer.RoomError)) || order.Source.Snapshot != "" || time.Since(p.failingSince) >= failureGrace {
		why := p.k.describeFailure(order, err)
		p.updateStatus(func(o *topology.TransferObs) { o.Why = why })
	}
	delay = p.retry
	p.retry = min(2*p.retry, maxRetry)
	return delay
}

// completeWithoutData completes the transfer of a copy that never had data, with an empty directory.
func (p *inboundTransfer) completeWithoutData() error {
	tree := filepath.Join(p.k.incomingTransferDir(p.note.ID), transfer.Data)
	if err := errors.Join(transfer.Remove(tree), os.Mkdir(tree, 0o700)); err != nil {
		return err
	}
	return p.markComplete()
}

// isReadyForLastPass reports whether it is time to stop the app for the final sync: the next pass will be short, or passes
// have stopped shrinking. previousBytes is -1 after the first pass.
func isReadyForLastPass(passes int, took time.Duration, received, before int64) bool {
	return took <= lastPassTarget || passes >= maxPasses || before >= 0 && received > before/2
}

// waitForUpdate waits until updated is closed, d has passed or ctx ends.
func waitForUpdate(ctx context.Context, updated <-chan struct{}, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-updated:
	case <-t.C:
	}
}

// errOrderChanged cancels a running sync because the leader has sent a new instruction for the transfer.
var errOrderChanged = errors.New("there is another order")

// runPass syncs the files from the source once. It ends early if the leader sends a new instruction for the transfer.
func (p *inboundTransfer) runPass(ctx context.Context, o topology.TransferOrder, updated <-chan struct{}) (transfer.Result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		select {
		case <-updated:
			cancel(errOrderChanged)
		case <-ctx.Done():
		}
	})

	res, err := p.fetch(ctx, o)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errOrderChanged) {
		err = errOrderChanged
	}
	return res, err
}

// receiveFromHost downloads the files that have changed on the source host since the previous sync.
func (p *inboundTransfer) receiveFromHost(ctx context.Context, o topology.TransferOrder, from string) (transfer.Result, error) {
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

	answers := &lineageHeaderRecorder{RoundTripper: client.Transport}
	r, err := transfer.Open(transfer.Config{
		Dir: p.k.incomingTransferDir(o.ID), Client: &http.Client{Transport: answers}, URL: url, Owner: &transfer.Owner{UID: uid, GID: gid},
	})
	if err != nil {
		return transfer.Result{}, err
	}
	p.reportProgressFrom(r)
	defer func() {
		p.reportProgressFrom(nil)
		r.Close()
	}()

	res, err := r.Pass(ctx)
	if label := answers.last.Load(); label != nil {
		p.note.Lineage = topology.ParseLineage(*label)
	}
	return res, err
}

// lineageHeaderRecorder is an http.RoundTripper that captures the response header in which the source host says which
// version of the data it is sending.
type lineageHeaderRecorder struct {
	http.RoundTripper
	last atomic.Pointer[string]
}

func (l *lineageHeaderRecorder) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(req)
	if err == nil {
		l.last.Store(new(resp.Header.Get(transfer.HeaderLabel)))
	}
	return resp, err
}

// reportProgressFrom sets the receiver whose progress is reported, and keeps the last figures of the previous one.
func (p *inboundTransfer) reportProgressFrom(r *transfer.Receiver) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.receiver != nil {
		p.obs.Bytes, p.obs.Total = p.receiver.Progress()
	}
	p.receiver = r
}

// describeFailure formats the error of a transfer for the user who waits for the copy.
func (k *Keeper) describeFailure(o topology.TransferOrder, err error) string {
	var noSpace *transfer.RoomError
	switch {
	case errors.As(err, &noSpace):
		return k.NoRoom(noSpace)
	case errors.Is(err, os.ErrPermission), o.Source.Snapshot != "":
		return err.Error()
	}
	return fmt.Sprintf("copy the data from host %s: %v", cmp.Or(o.Source.Holder.Host, o.From), err)
}
