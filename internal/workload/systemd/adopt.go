//go:build linux

package systemd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Adopt implements workload.Driver. PID 1's list of units is authoritative; a
// unit's record adds the details.
func (d *Driver) Adopt(ctx context.Context) ([]workload.Handle, error) {
	units, err := d.bus.listUnits(ctx, unitPrefix+"*"+unitSuffix)
	if err != nil {
		return nil, fmt.Errorf("adopt: %w", err)
	}

	if _, err := d.readSandboxHost(ctx); err != nil {
		d.log.Warn("the support for sandboxes is unknown", "error", err)
	}

	known := map[string]bool{}
	var endedUnits []listedUnit
	var handles []workload.Handle
	for _, u := range units {
		id, ok := d.copyOfUnit(u.Name)
		if !ok {
			continue
		}
		if d.belongsToOtherAgent(ctx, u.Name, id) {
			known[u.Name] = true
			continue
		}
		if u.ended() {
			endedUnits = append(endedUnits, u)
			continue
		}
		known[u.Name] = true
		h, ended, err := d.adoptRunning(ctx, u, id)
		switch {
		case err != nil:
			return nil, fmt.Errorf("adopt %s: %w", u.Name, err)
		case ended:
			endedUnits = append(endedUnits, u)
		case h != nil:
			handles = append(handles, h)
		}
	}

	// Ended units come second, because an exit counts only if no unit of the same copy is running.
	for _, u := range endedUnits {
		kept, err := d.adoptEndedUnit(ctx, u)
		if err != nil {
			return nil, fmt.Errorf("adopt %s: %w", u.Name, err)
		}
		known[u.Name] = kept
	}

	d.endLeftoverCheckUnits(ctx)
	slices.SortFunc(handles, func(a, b workload.Handle) int {
		x, y := a.Instance(), b.Instance()
		return cmp.Or(cmp.Compare(x.Spec.ID.App, y.Spec.ID.App), x.Spec.ID.N-y.Spec.ID.N, x.Pid-y.Pid)
	})

	d.removeStaleDropIns(known)
	d.dirs.containers.Adopt(handles)
	return handles, d.dirs.removeUnitFilesExcept(known)
}

// adoptRunning returns the handle of a unit that PID 1 lists as running, or nil if
// there is nothing to adopt. It also reports whether the unit has ended since.
func (d *Driver) adoptRunning(ctx context.Context, u listedUnit, id workload.CopyID) (_ workload.Handle, ended bool, err error) {
	h, err := d.adopt(ctx, u, id)
	switch {
	case err != nil:
		return nil, false, err
	case h == nil:
		return nil, true, nil
	case h.spec.Lease == nil:
		d.noteIfPathsMoved(id, h.Instance().Pid)
		return h, false, nil

	}
	k, err := d.adoptSingletonCopy(ctx, h)
	if k == nil || err != nil {
		return nil, false, err
	}
	d.noteIfPathsMoved(id, k.Instance().Pid)
	return k, false, nil
}

// adoptSettleTimeout is how long adopt waits for a unit that is between an exit and its restart to get a main process.
const adoptSettleTimeout = 2 * time.Second

// adopt takes over one unit. It returns nil if the unit has ended meanwhile.
func (d *Driver) adopt(ctx context.Context, u listedUnit, id workload.CopyID) (*handle, error) {
	spec, n := d.readOrRebuildSpec(ctx, u, id)
	h := d.newHandle(u.Name, spec, n)
	d.bus.watch(u.Name, h)

	for deadline := time.Now().Add(adoptSettleTimeout); ; {
		if err := d.readUnit(ctx, h); err != nil {
			h.release()
			return nil, err
		}
		h.mu.Lock()
		over := h.track.unit.missing || h.track.unit.isStoppedOrExited()
		runs := h.track.svc.mainPID != 0
		h.mu.Unlock()
		if over {
			h.release()
			return nil, nil
		}
		if runs || time.Now().After(deadline) {
			break
		}
		// PID 1 is about to restart the unit.
		select {
		case <-ctx.Done():
			h.release()
			return nil, ctx.Err()
		case <-time.After(5 * time.Millisecond):
		}
	}

	if err := h.recordFirstProcess(ctx); err != nil {
		h.release()
		return nil, err
	}

	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noStaleUnits = true
	if s.live != nil { // two units run the same copy; the planner will choose one
		d.log.Warn("two units of one copy", "copy", id.String(), "unit", u.Name)
	}
	s.setCurrentUnit(h)
	d.out.WatchAdoptedCopy(id)
	return h, nil
}

// readUnit reads an adopted unit's state into its handle, and resumes the unit if it is paused.
func (d *Driver) readUnit(ctx context.Context, h *handle) error {
	var read [2]map[string]dbus.Variant
	for i, iface := range []string{pid1.Service, pid1.Unit} {
		props, err := d.bus.unitProperties(ctx, h.unit, iface)
		if err != nil {
			return err
		}
		h.onPropertiesChanged(iface, props)
		read[i] = props
	}
	h.resumeIfLeftPaused(read[0], read[1])
	return nil
}

// ensureStopped returns an error if the copy is running. Otherwise it stops any leftover systemd units of the copy, and
// discards the settings that were cached for a fast restart. The caller holds s.mu.
func (d *Driver) ensureStopped(ctx context.Context, s *copyState, id workload.CopyID) error {
	if s.live != nil && !s.live.hasEnded() {
		return errors.New("the copy is running; stop it first")
	}
	if err := d.endStaleUnits(ctx, s, id); err != nil {
		return err
	}
	s.prep = nil
	s.setCurrentUnit(nil)
	return nil
}

// whileStopped calls do if the copy is stopped, and keeps the copy from starting meanwhile. Errors begin with the
// operation op.
func (d *Driver) whileStopped(ctx context.Context, id workload.CopyID, op string, do func() error) error {
	s, err := d.getOrCreateCopyState(id)
	if err != nil {
		return err
	}
	return s.pauseLock.WhileStopped(&s.mu, op, id, func() error { return d.ensureStopped(ctx, s, id) }, do)
}

// CopyDir implements workload.Dirs.
func (d *Driver) CopyDir(id workload.CopyID) string {
	if _, err := os.Stat(d.dirs.copyDir(id)); err == nil {
		return d.dirs.copyDir(id)
	}
	at, _ := d.dirs.findCopyDir(id)
	return at
}

// FilesOwner implements workload.Dirs. It returns root, because PID 1 changes the owner of the files to the copy's user.
func (d *Driver) FilesOwner(workload.Spec) (uid, gid int, err error) { return 0, 0, nil }

// ReplaceDir implements workload.Dirs.
func (d *Driver) ReplaceDir(ctx context.Context, id workload.CopyID, newDir string) error {
	return d.whileStopped(ctx, id, "replace the directory of", func() error {
		if err := d.dirs.removeCopyDir(id); err != nil {
			return err
		}
		return program.MoveDir(newDir, d.dirs.copyDir(id), filepath.Join(varLib, "private", d.dirs.apps, id.App))
	})
}

// Purge implements workload.Driver.
func (d *Driver) Purge(ctx context.Context, id workload.CopyID) error {
	return d.whileStopped(ctx, id, "purge", func() error {
		if err := d.dirs.removeCopyDir(id); err != nil {
			return err
		}
		return errors.Join(d.dirs.containers.Remove(id), d.out.Purge(id))
	})
}
