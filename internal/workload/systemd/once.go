//go:build linux

package systemd

import (
	"context"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// unloadTimeout limits how long Close waits for PID 1 to unload an ended unit. The next agent process finds the
// remaining units.
const unloadTimeout = 3 * time.Second

// Ended implements workload.ExitStatusStore.
func (d *Driver) Ended() []workload.StoredExit {
	d.mu.Lock()
	defer d.mu.Unlock()
	ends := d.ends
	d.ends = nil
	return ends
}

// Forget implements workload.ExitStatusStore.
func (d *Driver) Forget(id workload.CopyID) {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return // the driver is closed; the next agent process handles the ended unit
	}
	if h := s.current.Load(); h == nil || !h.isKeptForExitStatus() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.unloading.Go(func() { d.unloadEndedCopy(s, id) })
	}
}

func (d *Driver) unloadEndedCopy(s *copyState, id workload.CopyID) {
	ctx, cancel := context.WithTimeout(context.Background(), unloadTimeout)
	defer cancel()
	if !s.mu.TryLock() {
		return // a Start or a Purge holds the lock, and unloads the unit itself
	}
	defer s.mu.Unlock()
	if err := d.unloadEndedUnit(ctx, s.live); err != nil {
		d.log.Warn("unloading the unit of an ended copy is postponed", "copy", id.String(), "error", err)
	}
}

// unloadEndedUnit unloads an ended unit that PID 1 kept for its exit status, and kills the processes left in it. It does
// nothing for other units.
func (d *Driver) unloadEndedUnit(ctx context.Context, h *handle) error {
	if h == nil || !h.isKeptForExitStatus() {
		return nil
	}
	if err := d.bus.endUnit(ctx, h.unit); err != nil {
		return err
	}
	d.dirs.removeUnitFiles(h.unit)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.staysLoaded = false
	return nil
}

func (h *handle) isKeptForExitStatus() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.staysLoaded
}

// adoptEndedUnit collects the exit status of a run-once copy that finished while the agent was down. It reports whether the
// unit stays loaded. The status is discarded if the same copy has another unit that ran later or is still running.
func (d *Driver) adoptEndedUnit(ctx context.Context, u listedUnit) (staysLoaded bool, err error) {
	id, _ := d.copyOfUnit(u.Name)
	spec, n := d.readOrRebuildSpec(ctx, u, id)
	spec.Once = true
	h := d.newHandle(u.Name, spec, n)
	if err := d.readUnit(ctx, h); err != nil {
		return false, err
	}
	if !h.deliverRetainedExitStatus() {
		return false, nil // PID 1 does not keep this unit's exit status, and is about to unload it
	}

	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return false, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noStaleUnits = true
	if s.live != nil && !h.ranAfter(s.live) {
		return false, d.unloadEndedUnit(ctx, h)
	}
	if err := d.unloadEndedUnit(ctx, s.live); err != nil {
		return false, err
	}
	s.setCurrentUnit(h)
	d.recordEndedCopy(workload.StoredExit{Instance: h.Instance(), Exit: <-h.exited})
	return true, nil
}

// deliverRetainedExitStatus delivers the exit of a unit that ended before it was adopted. It reports whether PID 1 still had that exit.
func (h *handle) deliverRetainedExitStatus() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	svc := h.track.svc
	if !svc.remains || svc.lastPID == 0 || h.track.unit.missing {
		return false
	}
	h.track.begin()
	if h.track.exit != nil {
		h.track.exit.At = monotonicToWall(svc.exitUSec)
	}
	h.inst = workload.Instance{Spec: h.spec, Start: h.track.startNumber(), Pid: int(svc.lastPID), Since: monotonicToWall(svc.startUSec)}
	h.deliverLastExitLocked()
	return true
}

// ranAfter reports whether h, which has ended, ran after o. It is false if o is still running.
func (h *handle) ranAfter(o *handle) bool {
	if !o.hasEnded() {
		return false
	}
	a, b := h.Instance(), o.Instance()
	if a.Spec.Generation != b.Spec.Generation {
		return a.Spec.Generation > b.Spec.Generation
	}
	return a.Start > b.Start
}

// recordEndedCopy stores the exit status of an ended copy for Driver.Ended to return. It replaces an older entry of the same
// copy.
func (d *Driver) recordEndedCopy(e workload.StoredExit) {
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
