//go:build linux

package systemd

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/workload"
)

// collectTimeout bounds how long Close waits for PID 1 to unload an ended unit. The
// next agent process finds the remaining units.
const collectTimeout = 3 * time.Second

// Ended implements workload.Ends.
func (d *Driver) Ended() []workload.End {
	d.mu.Lock()
	defer d.mu.Unlock()
	ends := d.ends
	d.ends = nil
	return ends
}

// Forget implements workload.Ends.
func (d *Driver) Forget(id workload.CopyID) {
	s, err := d.slot(id)
	if err != nil {
		return // closed: the next agent process asks again
	}
	if h := s.current.Load(); h == nil || !h.isKept() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.collecting.Go(func() { d.forgetEnd(s, id) })
	}
}

func (d *Driver) forgetEnd(s *slot, id workload.CopyID) {
	ctx, cancel := context.WithTimeout(context.Background(), collectTimeout)
	defer cancel()
	if !s.mu.TryLock() {
		return // a Start or a Purge, which does the same first
	}
	defer s.mu.Unlock()
	if err := d.collect(ctx, s.live); err != nil {
		d.log.Warn("unloading the unit of an ended copy is postponed", "copy", id.String(), "error", err)
	}
}

// collect unloads the ended unit of a run-once copy, and kills the processes left
// in it. It does nothing for other units.
func (d *Driver) collect(ctx context.Context, h *handle) error {
	if h == nil || !h.isKept() {
		return nil
	}
	if err := d.bus.endUnit(ctx, h.unit); err != nil {
		return err
	}
	d.dirs.forget(h.unit)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.kept = false
	return nil
}

func (h *handle) isKept() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.kept
}

// adoptEnd reads the exit of a run-once copy that ended while no agent ran, and
// reports whether its unit is kept. If a copy has several units, the last run
// counts. If the copy is running, no exit counts.
func (d *Driver) adoptEnd(ctx context.Context, u listed) (kept bool, err error) {
	id, _ := d.ours(u.Name)
	spec, n := d.specOf(ctx, u, id)
	spec.Once = true
	h := d.newHandle(u.Name, spec, n)
	if err := d.readUnit(ctx, h); err != nil {
		return false, err
	}
	if !h.sawEnd() {
		return false, nil // PID 1 is about to forget it
	}
	s, err := d.slot(id)
	if err != nil {
		return false, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checked = true
	if s.live != nil && !h.after(s.live) {
		return false, d.collect(ctx, h)
	}
	if err := d.collect(ctx, s.live); err != nil {
		return false, err
	}
	s.setLive(h)
	d.noteEnd(workload.End{Instance: h.Instance(), Exit: <-h.exited})
	return true, nil
}

// sawEnd processes the exit of a unit that has ended. It reports whether PID 1 has
// kept that exit.
func (h *handle) sawEnd() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	svc := h.track.svc
	if !svc.remains || svc.lastPID == 0 || h.track.unit.missing {
		return false
	}
	h.track.begin()
	if h.track.exit != nil {
		h.track.exit.At = sinceUSec(svc.exitUSec)
	}
	h.inst = workload.Instance{Spec: h.spec, Start: h.track.start(), Pid: int(svc.lastPID), Since: sinceUSec(svc.startUSec)}
	h.endLocked()
	return true
}

// after reports whether h, which has ended, ran after o. A running unit comes
// last.
func (h *handle) after(o *handle) bool {
	if !o.over() {
		return false
	}
	a, b := h.Instance(), o.Instance()
	if a.Spec.Generation != b.Spec.Generation {
		return a.Spec.Generation > b.Spec.Generation
	}
	return a.Start > b.Start
}

// noteEnd keeps an end for Ended, in place of an older one of its copy.
func (d *Driver) noteEnd(e workload.End) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range d.ends {
		if d.ends[i].Instance.Spec.ID == e.Instance.Spec.ID {
			d.ends[i] = e
			return
		}
	}
	d.ends = append(d.ends, e)
}
