//go:build linux

package data

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/ganglion-mesh/ganglion/agent/mirrors"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
	"github.com/ganglion-mesh/ganglion/workload/transfer"
)

// fetch runs one pass of a transfer, from wherever its data is. A mirror on this host stays a mirror
// until the copy is placed here, so that an aborted transfer costs none.
func (p *pull) fetch(ctx context.Context, o topology.TransferOrder) (transfer.Result, error) {
	held := p.k.cfg.Mirrors
	p.note.Mirror = 0
	switch holder := o.Source.Holder; {
	case o.Source.Snapshot != "":
		return transfer.Result{Exact: true}, p.restore(ctx, o)
	case holder.Host == p.k.cfg.Host:
		_, release, err := held.Rest(ctx, p.id, holder.ID)
		if err == nil {
			release()
			p.note.Mirror = holder.ID
		}
		return transfer.Result{Exact: true}, err
	case holder.Host != "":
		return p.receive(ctx, o, holder.Host)
	}
	if mirror := held.Whole(p.id); mirror != 0 && !p.plain {
		st, err := held.Refresh(ctx, p.id, mirror)
		if p.plain = errors.Is(err, mirrors.ErrUnfit) || errors.Is(err, transfer.ErrNoSource); !p.plain {
			p.note.Mirror = mirror
			p.progress(st.Bytes, st.Bytes)
			return transfer.Result{Exact: true, Received: st.Received}, err
		}
	}
	return p.receive(ctx, o, o.From)
}

// restore writes a backup into the tree of the transfer, and flushes it.
func (p *pull) restore(ctx context.Context, o topology.TransferOrder) error {
	tree := filepath.Join(p.k.incoming(o.ID), transfer.Data)
	if err := errors.Join(transfer.Remove(tree), os.MkdirAll(tree, 0o700)); err != nil {
		return err
	}
	if err := p.k.cfg.Mirrors.Restore(ctx, o, tree, p.progress); err != nil {
		return err
	}
	return flushFileSystem(tree)
}

func (p *pull) progress(done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.obs.Bytes, p.obs.Total = done, total
}

// complete marks the transfer as done. If a mirror has its data, files of earlier passes go first.
func (p *pull) complete() error {
	if in := p.k.incoming(p.note.ID); p.note.Mirror != 0 {
		if err := errors.Join(transfer.Remove(in), durable.MkdirAll(in, 0o700)); err != nil {
			return err
		}
	}
	return p.k.cfg.save(p.k.done(p.note.ID), p.note)
}

// Promised reports whether a complete transfer has its data in a mirror.
func (k *Keeper) Promised(id workload.CopyID, mirror uint64) bool {
	return slices.ContainsFunc(k.notes(), func(path string) bool {
		var n note
		return durable.Read(path, fileFormat, &n) == nil && n.copy() == id && n.Mirror == mirror
	})
}

// takeMirror makes the tree of a mirror that of a complete transfer, if its note says so.
func (k *Keeper) takeMirror(ctx context.Context, transferID uint64, tree string) error {
	var n note
	if err := durable.Read(k.done(transferID), fileFormat, &n); err != nil || n.Mirror == 0 {
		return err
	}
	return k.cfg.Mirrors.Take(ctx, n.copy(), n.Mirror, tree)
}

// serveMirror returns a handler that serves the mirror from which a copy is to start on another host.
func (k *Keeper) serveMirror(id workload.CopyID, mirror uint64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tree, release, err := k.cfg.Mirrors.Rest(r.Context(), id, mirror)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		defer release()
		transfer.Source{Dir: tree}.ServeHTTP(w, r)
	})
}

// Source implements mirrors.Config.Source.
func (k *Keeper) Source(id workload.CopyID, want topology.Data) (dir string, serial uint64, err error) {
	k.settling.Lock()
	defer k.settling.Unlock()
	s, _ := k.current()
	a := assignmentOf(s, id, want)
	held, err := k.markers.read(a)
	if err != nil {
		return "", 0, err
	}
	if dir = k.cfg.Dirs.CopyDir(id); held.ID != want.ID || k.has(id, want) {
		return "", 0, transfer.ErrNoSource
	}
	if len(a.Spec.Volumes) > 0 {
		held, _ = k.markers.update(a, held, false) // a full disk must not stop the mirror
	}
	return dir, held.Checkpoint.Serial, k.markers.missing(id, held)
}
