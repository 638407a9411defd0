//go:build linux

package mirrors

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// ErrNotOrdered means that this host's assignments do not name the calling host as the holder of that mirror.
var ErrNotOrdered = errors.New("that host holds no such mirror of a copy here")

// stoppedPause replaces max_pause for a copy that has stopped, because a long pause then delays nothing.
const stoppedPause = 10 * time.Minute

func senderName(o topology.MirrorOrder) string { return keyOf(o).String() + "." + o.Holder.Host }

// Serve returns the HTTP handler from which a mirror's host fetches one update of a local copy's data. The current
// assignments must name that host as the holder of the mirror.
func (k *Keeper) Serve(holder topology.Holder, id workload.CopyID) (http.Handler, error) {
	s, _ := k.currentAssignments()
	i := slices.IndexFunc(s.Mirrors, func(o topology.MirrorOrder) bool {
		return o.Home == k.cfg.Host && o.Holder == holder && workload.CopyID(o.Copy) == id
	})
	if i < 0 {
		return nil, ErrNotOrdered
	}
	o := s.Mirrors[i]

	capture := transfer.Capture{
		MaxPause: o.Mirror.MaxPause.Std(), MayBeEmpty: o.Borrows,
		Pause: func(ctx context.Context, limit time.Duration) (workload.Pause, error) {
			return k.cfg.Pause(ctx, []workload.CopyID{id}, limit)
		},
	}
	if k.hasNoWriters(o.Copy) || slices.ContainsFunc(s.Transfers, func(x topology.TransferOrder) bool { return x.App == id.App && x.N == id.N && x.Final }) {
		capture.MaxPause = stoppedPause
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := k.serveRound(w, r, o, capture); errors.Is(err, transfer.ErrNoSource) {
			http.Error(w, err.Error(), http.StatusGone)
		} else if transfer.NoRoom(err) {
			http.Error(w, err.Error(), http.StatusInsufficientStorage)
		} else if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	}), nil
}

// serveRound sends one update to the mirror's host that made the request. It returns an error only if it has written no
// response.
func (k *Keeper) serveRound(w http.ResponseWriter, r *http.Request, o topology.MirrorOrder, c transfer.Capture) error {
	id, begun := workload.CopyID(o.Copy), time.Now()
	from, err := k.cfg.Owner.Source(id, o.Data, topology.ParseLineage(r.Header.Get(transfer.HeaderLabel)))
	if err != nil {
		return err
	}
	sender, err := k.senderFor(senderName(o), from.Dir)
	if err != nil {
		return err
	}

	c.Serial, c.Label = from.Serial, string(from.Lineage)
	c.Relabel = func() (string, error) {
		next, err := k.cfg.Owner.Advance(id, o.Data)
		return string(next), err
	}
	if joint, ok := parseJointHeader(r.Header.Get(headerJoint)); ok {
		part := k.joinCapture(captureKey{o.Holder.Host, joint}, id, c.MaxPause)
		defer part.leave()
		c.AwaitOthers, c.Pause = part.awaitOthers, part.pause
		if sender.Serve(w, r, c) {
			part.noteSent(begun)
		}
		return nil
	}

	if sender.Serve(w, r, c) && r.Header.Get(transfer.HeaderAudit) == "" {
		k.markSentToMirror(o.Copy, begun)
	}
	return nil
}

// dirSender is a transfer.Sender with the directory that it serves.
type dirSender struct {
	*transfer.Sender
	dir string
}

// senderFor returns the Sender that serves one remote mirror. Each mirror has a single Sender, so that a new update request
// cancels the previous one.
func (k *Keeper) senderFor(name, dir string) (*transfer.Sender, error) {
	k.mu.Lock()
	s, ok := k.senders[name]
	k.mu.Unlock()
	if ok && s.dir != dir { // the path has changed, which happens when the app switches to another Unix user
		k.closeSender(name)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if s, ok := k.senders[name]; ok {
		return s.Sender, nil
	}
	opened, err := transfer.OpenSender(transfer.SenderConfig{Dir: dir, Work: filepath.Join(k.cfg.Dir, sentDir, name)})
	if err == nil {
		k.senders[name] = dirSender{opened, dir}
	}
	return opened, err
}

// closeSender closes and forgets the Sender for one remote mirror, which ends any update in progress.
func (k *Keeper) closeSender(name string) {
	k.mu.Lock()
	s, ok := k.senders[name]
	k.mu.Unlock()
	if !ok {
		return
	}
	_ = s.Close() // cannot fail: Close only cancels the running update and waits for it
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.senders[name] == s {
		delete(k.senders, name)
	}
}
