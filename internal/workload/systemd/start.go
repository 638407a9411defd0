//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/pauses"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// Start implements workload.Driver.
func (d *Driver) Start(ctx context.Context, spec workload.Spec, n int) (workload.Handle, error) {
	s, err := d.getOrCreateCopyState(spec.ID)
	if err != nil {
		return nil, err
	}
	defer s.pauseLock.ResumeAndBlockPauses(pauses.ErrStarted)()
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if s.live != nil && !s.live.hasEnded() {
		return nil, fmt.Errorf("start %s: the copy is already running as %s", spec.ID, s.live.unit)
	}
	if err := d.endStaleUnits(ctx, s, spec.ID); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}

	if s.prep == nil || !s.prep.spec.Equal(&spec) || spec.Container.DiscardsWritableLayer() {
		if s.prep, err = d.prepare(ctx, spec); err != nil {
			return nil, err
		}
	}

	if err := program.CheckRuntimeDir(spec); err != nil {
		return nil, err
	}
	if err := d.dirs.preventIDMapping(spec); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.ID, err)
	}

	if spec.Lease != nil {
		return d.startSingletonCopy(ctx, s, spec, n)
	}
	h, err := d.startCopyUnit(ctx, s, n)
	if err != nil {
		return nil, err
	}
	s.setCurrentUnit(h)
	s.chownOutput(d, h.Instance().Pid)
	return h, nil
}

// endStaleUnits makes sure that no untracked unit of the copy runs, from an earlier
// agent process or from a start with unknown outcome.
func (d *Driver) endStaleUnits(ctx context.Context, s *copyState, id workload.CopyID) error {
	for len(s.unknownStarts) > 0 {
		if err := d.bus.endUnit(ctx, s.unknownStarts[0]); err != nil {
			return fmt.Errorf("end a start whose outcome is unknown: %w", err)
		}
		s.unknownStarts = s.unknownStarts[1:]
	}
	if err := d.unloadEndedUnit(ctx, s.live); err != nil {
		return err
	}

	if s.noStaleUnits {
		return nil
	}
	units, err := d.bus.listUnits(ctx, unitPrefix+id.App+"-*"+unitSuffix)
	if err != nil {
		return err
	}
	for _, u := range units {
		if got, ok := d.copyOfUnit(u.Name); !ok || got != id {
			continue
		}
		if !u.ended() {
			return fmt.Errorf("%s runs from an earlier agent process and was not adopted", u.Name)
		}
		if err := d.bus.endUnit(ctx, u.Name); err != nil {
			return err
		}
	}
	s.noStaleUnits = true
	return nil
}

// startCopyUnit launches one unit and waits until its exec has succeeded.
func (d *Driver) startCopyUnit(ctx context.Context, s *copyState, startNumber int) (*handle, error) {
	p := s.prep
	unit := d.unitName(p.spec)
	files, err := p.writeUnitFiles(d, unit, startNumber, workload.Instance{})
	if err := errors.Join(err, d.dirs.writeRecord(unit, unitRecord{Spec: p.spec, Start: startNumber})); err != nil {
		d.dirs.removeUnitFiles(unit)
		return nil, fmt.Errorf("record start of %s: %w", p.spec.ID, err)
	}

	props := append(slices.Concat(p.props, files), prop("Description", unitDescription(p.spec, startNumber)))
	if p.spec.SelfHeal && d.freezer.isFrozen(p.spec.ID.App) {
		props = append(props, prop("Restart", restartNo)) // the last value wins
	}
	return d.startUnit(ctx, s, unit, p.spec, startNumber, props)
}

// startUnit launches a unit whose record has been written, and returns its handle once the program runs.
func (d *Driver) startUnit(ctx context.Context, s *copyState, unit string, spec workload.Spec, startNumber int, props []property) (*handle, error) {
	p := s.prep
	binds, err := bindProps(unit, unit, spec)
	if err == nil {
		err = keepNamespacesRestricted(unit, spec)
	}
	if err != nil {
		d.dirs.removeUnitFiles(unit)
		return nil, err
	}
	streams, closeStreams, err := s.openOutput(d, unit)
	if err != nil {
		d.dirs.removeUnitFiles(unit)
		return nil, err
	}
	defer closeStreams()

	h := d.newHandle(unit, spec, startNumber)
	d.bus.watch(unit, h)
	result, err := d.bus.launch(ctx, unit, slices.Concat(props, binds, streams), h.started)
	fault := p.launcherError(unit)
	if err == nil && fault == nil && (result == "done" || h.lastServiceState().programRan()) {
		if err = h.recordFirstProcess(ctx); err == nil {
			return h, nil
		}
	}

	svc := h.lastServiceState()
	d.abandonStart(ctx, s, h)
	s.prep = nil // the user or the file capabilities of the program may have changed
	switch {
	case fault != nil:
		return nil, fault
	case err != nil:
		return nil, fmt.Errorf("start %s: %w", p.spec.ID, err)
	case svc.setupFailed():
		return nil, explainSetupFailure(p, svc.status)
	}
	return nil, fmt.Errorf("start %s: systemd says %q", p.spec.ID, result)
}

// abandonStart ends a unit whose start has failed, and stops watching it.
func (d *Driver) abandonStart(ctx context.Context, s *copyState, h *handle) {
	if undo := d.bus.endUnitIgnoringCancel(ctx, h.unit); undo != nil {
		s.unknownStarts = append(s.unknownStarts, h.unit)
		d.log.Warn("outcome of a start is unknown", "unit", h.unit, "error", undo)
	} else {
		d.dirs.removeUnitFiles(h.unit)
	}
	d.bus.unwatch(h.unit)
	h.release()
}
