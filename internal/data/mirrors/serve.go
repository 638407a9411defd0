//go:build linux

package mirrors

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/data/transfer"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// ErrNotOrdered means that this host's assignments do not name the calling host as the holder of that mirror.
var ErrNotOrdered = errors.New("that host holds no such mirror of a copy here")

// stoppedPause replaces max_pause for a copy that has stopped, because a long pause then delays nothing.
const stoppedPause = 10 * time.Minute

func senderName(o state.MirrorOrder) string { return mirrorKeyOf(o).String() + "." + o.Holder.Host }

// MirrorUpdateHandler returns the HTTP handler that serves one round of a local copy's mirror to its holder. The current
// assignments must name that host as the holder of the mirror.
func (mgr *Manager) MirrorUpdateHandler(holder state.Holder, id workload.CopyID) (http.Handler, error) {
	s, _ := mgr.currentAssignments()
	i := slices.IndexFunc(s.Mirrors, func(o state.MirrorOrder) bool {
		return o.Home == mgr.cfg.Host && o.Holder == holder && workload.CopyID(o.Copy) == id
	})
	if i < 0 {
		return nil, ErrNotOrdered
	}
	o := s.Mirrors[i]

	capture := transfer.SnapshotOptions{
		MaxPause: o.Mirror.MaxPause.Std(), MayBeEmpty: o.Borrows,
		Pause: func(ctx context.Context, limit time.Duration) (workload.Pause, error) {
			return mgr.cfg.Pause(ctx, []workload.CopyID{id}, limit)
		},
	}
	if mgr.hasNoWriters(o.Copy) || slices.ContainsFunc(s.Transfers, func(x state.TransferOrder) bool { return x.App == id.App && x.N == id.N && x.Final }) {
		capture.MaxPause = stoppedPause
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := mgr.serveRound(w, r, o, capture); errors.Is(err, transfer.ErrNoSource) {
			http.Error(w, err.Error(), http.StatusGone)
		} else if transfer.IsDiskFull(err) {
			http.Error(w, err.Error(), http.StatusInsufficientStorage)
		} else if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	}), nil
}

// serveRound sends one round to the holder that made the request. It returns an error only if it has written no
// response.
func (mgr *Manager) serveRound(w http.ResponseWriter, r *http.Request, assignment state.MirrorOrder, snapshotOpts transfer.SnapshotOptions) error {
	id, begun := workload.CopyID(assignment.Copy), time.Now()
	from, err := mgr.cfg.Owner.Source(id, assignment.Data, topology.ParseLineage(r.Header.Get(transfer.HeaderLabel)))
	if err != nil {
		return err
	}
	sender, err := mgr.senderFor(senderName(assignment), from.Dir)
	if err != nil {
		return err
	}

	snapshotOpts.Serial, snapshotOpts.Label = from.Serial, string(from.Lineage)
	snapshotOpts.Relabel = func() (string, error) {
		next, err := mgr.cfg.Owner.Advance(id, assignment.Data)
		return string(next), err
	}
	if joint, ok := parseGroupRoundHeader(r.Header.Get(headerGroupRound)); ok {
		part := mgr.joinGroupSnapshot(groupSnapshotKey{assignment.Holder.Host, joint}, id, snapshotOpts.MaxPause)
		defer part.leave()
		snapshotOpts.AwaitOthers, snapshotOpts.Pause = part.awaitOtherMembers, part.pauseCopies
		if sender.Serve(w, r, snapshotOpts) {
			part.markDataSent(begun)
		}
		return nil
	}

	if sender.Serve(w, r, snapshotOpts) && r.Header.Get(transfer.HeaderAudit) == "" {
		mgr.markSentToMirror(assignment.Copy, begun)
	}
	return nil
}

// dirSender is a transfer.Sender with the directory that it serves.
type dirSender struct {
	*transfer.Sender
	dir string
}

// senderFor returns the Sender that serves one remote mirror. Each mirror has a single Sender, so that a new round request
// cancels the previous one.
func (mgr *Manager) senderFor(name, dir string) (*transfer.Sender, error) {
	mgr.mu.Lock()
	s, ok := mgr.senders[name]
	mgr.mu.Unlock()
	if ok && s.dir != dir { // the path has changed, which happens when the app switches to another Unix user
		mgr.closeSender(name)
	}

	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	if s, ok := mgr.senders[name]; ok {
		return s.Sender, nil
	}
	opened, err := transfer.OpenSender(transfer.SenderConfig{Dir: dir, Work: filepath.Join(mgr.cfg.Dir, sentDir, name), DiskWatch: mgr.diskWatch})
	if err == nil {
		mgr.senders[name] = dirSender{opened, dir}
	}
	return opened, err
}

// closeSender closes and forgets the Sender for one remote mirror, which ends any round in progress.
func (mgr *Manager) closeSender(name string) {
	mgr.mu.Lock()
	s, ok := mgr.senders[name]
	mgr.mu.Unlock()
	if !ok {
		return
	}
	_ = s.Close() // cannot fail: Close only cancels the running round and waits for it
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	if mgr.senders[name] == s {
		delete(mgr.senders, name)
	}
}
