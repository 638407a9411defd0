//go:build linux

package volumes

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

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/lib/doubling"
	"github.com/ganglion-mesh/ganglion/internal/workload"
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

func newTransferRecord(meshEpoch uint64, instruction state.TransferOrder) transferRecord {
	return transferRecord{App: instruction.App, N: instruction.N, Era: meshEpoch, ID: instruction.ID, To: instruction.To}
}

func (r transferRecord) copyID() workload.CopyID { return workload.CopyID{App: r.App, N: r.N} }

// inboundTransfer fetches the data of one copy to this host. It works in passes, like repeated runs of rsync. The app is
// stopped only for the last pass.
type inboundTransfer struct {
	manager *Manager
	record  transferRecord
	id      workload.CopyID
	ended   chan struct{} // closed when run has returned

	// These fields belong to the transfer's own goroutine, and need no lock.
	mirrorUnusable bool   // the copy's mirror on this host cannot be used for this transfer
	comparedMirror uint64 // ID of the local mirror for which a comparison of its files was requested
	passes         int
	lastReceived   int64 // bytes that the last pass received, -1 if there was none
	retry          time.Duration
	failingSince   time.Time // when passes began to fail; zero if the last pass succeeded

	mu                 sync.Mutex
	instruction        state.TransferOrder
	instructionChanged chan struct{} // closed when the leader's instruction changes
	stopped            bool
	obs                state.TransferObs
	receiver           *transfer.Receiver // the receiver of the running pass; nil between passes
}

func newInboundTransfer(k *Manager, record transferRecord, instruction state.TransferOrder) *inboundTransfer {
	return &inboundTransfer{
		manager: k, record: record, id: record.copyID(), instruction: instruction,
		instructionChanged: make(chan struct{}), ended: make(chan struct{}),
	}
}

// updateInstruction passes on the leader's latest instruction for the transfer. The only change that matters is whether the final sync
// is requested.
func (t *inboundTransfer) updateInstruction(instruction state.TransferOrder) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if instruction.Final != t.instruction.Final {
		t.instruction = instruction
		t.notifyInstructionChanged()
	}
}

// notifyInstructionChanged wakes the transfer's goroutine after the leader's instruction has changed or the transfer was stopped.
// The caller holds mu.
func (t *inboundTransfer) notifyInstructionChanged() {
	close(t.instructionChanged)
	t.instructionChanged = make(chan struct{})
}

// stop ends the transfer and waits for its goroutine.
func (t *inboundTransfer) stop() {
	t.mu.Lock()
	t.stopped = true
	t.notifyInstructionChanged()
	t.mu.Unlock()
	<-t.ended
}

func (t *inboundTransfer) currentInstruction() (instruction state.TransferOrder, stopped bool, updated <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.instruction, t.stopped, t.instructionChanged
}

// updateStatus applies change to the reported state, and calls Config.Changed if the state differs.
func (t *inboundTransfer) updateStatus(change func(*state.TransferObs)) {
	t.mu.Lock()
	before := t.obs
	change(&t.obs)
	changed := t.obs != before
	t.mu.Unlock()
	if changed {
		t.manager.cfg.Changed()
	}
}

func (t *inboundTransfer) report() state.TransferObs {
	t.mu.Lock()
	defer t.mu.Unlock()
	obs := t.obs
	if t.receiver != nil {
		obs.Bytes, obs.Total = t.receiver.Progress()
	}
	return obs
}

// run fetches data until the transfer is stopped or ctx ends.
func (t *inboundTransfer) run(ctx context.Context) {
	defer close(t.ended)
	t.retry, t.lastReceived = firstRetry, -1
	for ctx.Err() == nil {
		instruction, stopped, updated := t.currentInstruction()
		if stopped {
			return
		}
		if delay := t.step(ctx, instruction, updated); delay > 0 {
			waitForUpdate(ctx, updated, delay)
		}
	}
}

// step syncs the files from the source once, unless the transfer is already complete. It returns the delay before the next
// sync.
func (t *inboundTransfer) step(ctx context.Context, instruction state.TransferOrder, updated <-chan struct{}) (delay time.Duration) {
	if _, ok := t.manager.completedTransfer(t.id, t.record.ID); ok {
		t.updateStatus(func(o *state.TransferObs) { o.Synced, o.Done, o.Why = true, true, "" })
		return time.Hour
	}

	begun := time.Now()
	res, err := t.runPass(ctx, instruction, updated)
	took := time.Since(begun)
	neverHadData := errors.Is(err, transfer.ErrNoSource) && !instruction.RestoresSavedData()
	instruction.Final = instruction.Final || instruction.RestoresSavedData() // one pass is enough for a recovery: nothing writes to a mirror or a backup
	if neverHadData && instruction.Final {
		err = t.completeWithoutData()
	}

	switch {
	case errors.Is(err, errInstructionChanged) || ctx.Err() != nil:
		return 0
	case err != nil && !neverHadData:
		return t.handleFailure(instruction, err)
	case instruction.Final && !neverHadData && !res.Exact:
		return t.handleFailure(instruction, errors.New("something still writes to it"))
	case instruction.Final && !neverHadData:
		err = t.markComplete()
	}
	if instruction.Final {
		if err != nil {
			return t.handleFailure(instruction, err)
		}
		t.manager.log.Info("data of a copy is complete", "copy", t.id.String(), "from", instruction.From, "last", took, "not_copied", res.Skipped)
		return 0
	}

	// The copy still runs at the source. Decide whether it may now be stopped for the last pass.
	t.passes++
	synced := neverHadData || isReadyForLastPass(t.passes, took, res.Received, t.lastReceived)
	t.retry, t.lastReceived, t.failingSince = firstRetry, res.Received, time.Time{}
	t.updateStatus(func(o *state.TransferObs) { o.Synced, o.Why = o.Synced || synced, "" })
	if !synced {
		return 0
	}
	return max(minPassInterval, took)
}

// handleFailure logs a failed sync and returns the retry delay. The leader aborts a transfer as soon as it hears of an
// error. So a possibly transient error is reported only after failureGrace, which is long enough to ride out a restart of
// the source's agent.
func (t *inboundTransfer) handleFailure(instruction state.TransferOrder, err error) (delay time.Duration) {
	t.manager.log.Info("fetch data of a copy", "copy", t.id.String(), "from", instruction.From, "error", err)
	if t.failingSince.IsZero() {
		t.failingSince = time.Now()
	}
	if errors.As(err, new(*transfer.FreeSpaceError)) || instruction.Source.Snapshot != "" || time.Since(t.failingSince) >= failureGrace {
		why := t.manager.describeFailure(instruction, err)
		t.updateStatus(func(o *state.TransferObs) { o.Why = why })
	}
	delay = t.retry
	t.retry = doubling.Next(t.retry, firstRetry, maxRetry)
	return delay
}

// completeWithoutData completes the transfer of a copy that never had data, with an empty directory.
func (t *inboundTransfer) completeWithoutData() error {
	tree := filepath.Join(t.manager.incomingTransferDir(t.record.ID), transfer.Data)
	if err := errors.Join(transfer.Remove(tree), os.Mkdir(tree, 0o700)); err != nil {
		return err
	}
	return t.markComplete()
}

// isReadyForLastPass reports whether it is time to stop the app for the final sync: the next pass will be short, or passes
// have stopped shrinking. previousBytes is -1 after the first pass.
func isReadyForLastPass(passes int, took time.Duration, receivedBytes, previousBytes int64) bool {
	return took <= lastPassTarget || passes >= maxPasses || previousBytes >= 0 && receivedBytes > previousBytes/2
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

// errInstructionChanged cancels a running sync because the leader has sent a new instruction for the transfer.
var errInstructionChanged = errors.New("there is another order")

// runPass syncs the files from the source once. It ends early if the leader sends a new instruction for the transfer.
func (t *inboundTransfer) runPass(ctx context.Context, o state.TransferOrder, updated <-chan struct{}) (transfer.Result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		select {
		case <-updated:
			cancel(errInstructionChanged)
		case <-ctx.Done():
		}
	})

	res, err := t.fetch(ctx, o)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errInstructionChanged) {
		err = errInstructionChanged
	}
	return res, err
}

// receiveFromHost downloads the files that have changed on the home since the previous sync.
func (t *inboundTransfer) receiveFromHost(ctx context.Context, o state.TransferOrder, sourceHost string) (transfer.Result, error) {
	client, url, err := t.manager.cfg.Source(sourceHost, o.ID)
	if err != nil {
		return transfer.Result{}, err
	}

	spec := workload.Spec{ID: t.id, User: o.Spec.Run.User}
	if o.Spec.Run.Image != "" {
		spec.Container = &workload.Container{}
	}
	uid, gid, err := t.manager.cfg.Dirs.FilesOwner(spec)
	if err != nil {
		return transfer.Result{}, err
	}

	answers := &dataVersionHeaderRecorder{RoundTripper: client.Transport}
	r, err := transfer.Open(transfer.Config{
		Dir: t.manager.incomingTransferDir(o.ID), Client: &http.Client{Transport: answers}, URL: url, Owner: &transfer.Owner{UID: uid, GID: gid},
	})
	if err != nil {
		return transfer.Result{}, err
	}
	t.reportProgressFrom(r)
	defer func() {
		t.reportProgressFrom(nil)
		r.Close()
	}()

	res, err := r.SyncOnce(ctx)
	if label := answers.last.Load(); label != nil {
		t.record.Lineage = topology.ParseLineage(*label)
	}
	return res, err
}

// dataVersionHeaderRecorder is an http.RoundTripper that captures the response header in which the home says which
// version of the data it is sending.
type dataVersionHeaderRecorder struct {
	http.RoundTripper
	last atomic.Pointer[string]
}

func (r *dataVersionHeaderRecorder) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := r.RoundTripper.RoundTrip(req)
	if err == nil {
		r.last.Store(new(resp.Header.Get(transfer.HeaderLabel)))
	}
	return resp, err
}

// reportProgressFrom sets the receiver whose progress is reported, and keeps the last figures of the previous one.
func (t *inboundTransfer) reportProgressFrom(r *transfer.Receiver) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.receiver != nil {
		t.obs.Bytes, t.obs.Total = t.receiver.Progress()
	}
	t.receiver = r
}

// describeFailure formats the error of a transfer for the user who waits for the copy.
func (mgr *Manager) describeFailure(o state.TransferOrder, err error) string {
	var noSpace *transfer.FreeSpaceError
	switch {
	case errors.As(err, &noSpace):
		return mgr.NoRoom(noSpace)
	case errors.Is(err, os.ErrPermission), o.Source.Snapshot != "":
		return err.Error()
	}
	return fmt.Sprintf("copy the data from host %s: %v", cmp.Or(o.Source.Holder.Host, o.From), err)
}
