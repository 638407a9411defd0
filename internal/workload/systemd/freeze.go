//go:build linux

package systemd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/godbus/dbus/v5"

	"github.com/ganglion-mesh/ganglion/internal/lib/pid1"
)

// freezeFile is the name of the drop-in that overrides a unit's original Restart= when an operator freezes or thaws
// restarts.
const freezeFile = "restart.conf"

// The values of Restart=.
const (
	restartNo     = "no"
	restartAlways = "always"
)

// Freeze implements workload.Freezer.
func (d *Driver) Freeze(ctx context.Context, frozen func(app string) bool) error {
	return d.freezer.setFrozenApps(ctx, frozen)
}

// restartPolicyManager keeps PID 1 from restarting the copies of frozen apps. PID 1 has no call
// that changes Restart= of a running unit, so the freezer writes one drop-in per
// unit and reloads once for all.
type restartPolicyManager struct {
	bus        *bus
	copyStates func() []*copyState

	mu     sync.Mutex // serializes changes to the set of frozen apps
	frozen atomic.Pointer[func(app string) bool]
}

// setFrozenApps turns off restarts by PID 1 for the apps for which frozen returns true, and turns them on for all others.
func (m *restartPolicyManager) setFrozenApps(ctx context.Context, frozen func(app string) bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.frozen.Store(&frozen)
	if err := m.updateUnits(ctx, frozen); err != nil {
		return fmt.Errorf("freeze restarts by PID 1: %w", err)
	}

	if !m.awaitStarts() {
		return nil
	}
	if err := m.updateUnits(ctx, frozen); err != nil { // again, because starts that were in progress may have used the old setting
		return fmt.Errorf("freeze restarts by PID 1: %w", err)
	}
	return nil
}

// awaitStarts waits for the starts that are in progress, and reports whether there
// were any.
func (m *restartPolicyManager) awaitStarts() (waited bool) {
	for _, s := range m.copyStates() {
		if !s.mu.TryLock() {
			waited = true
			s.mu.Lock()
		}
		s.mu.Unlock() //nolint:staticcheck // it is the wait that counts
	}
	return waited
}

// maxApplyRounds limits the attempts to change Restart= by drop-in files. A drop-in that PID 1 never read takes two
// attempts: it is removed first, and then written again.
const maxApplyRounds = 3

// updateUnits updates all units that systemd normally restarts: Restart=no if an operator has frozen the app, and Restart=always
// otherwise. It asks systemd for the current values and does not trust the drop-in files, because an earlier agent may have
// died before its daemon-reload.
func (m *restartPolicyManager) updateUnits(ctx context.Context, frozen func(app string) bool) error {
	for range maxApplyRounds {
		var errs []error
		changed := false
		for _, s := range m.copyStates() {
			h := s.current.Load()
			if h == nil || !h.spec.SelfHeal || h.hasEnded() {
				continue
			}
			want := restartAlways
			if frozen(h.spec.ID.App) {
				want = restartNo
			}
			turned, err := m.setRestartPolicy(ctx, h, want)
			changed = changed || turned
			errs = append(errs, err)
		}

		if changed {
			errs = append(errs, m.bus.reload(ctx))
		}
		if err := errors.Join(errs...); err != nil || !changed {
			return err
		}
	}
	return errors.New("the drop-ins have no effect on Restart= after a reload")
}

// setRestartPolicy changes a unit's Restart= to the given value, by adding or removing a drop-in file. It reports whether a
// daemon-reload is needed.
func (m *restartPolicyManager) setRestartPolicy(ctx context.Context, h *handle, policy string) (changed bool, err error) {
	current, err := m.bus.restartPolicyOf(ctx, h.unit)
	if err != nil || current == policy {
		return false, err
	}
	if props, err := m.bus.unitProperties(ctx, h.unit, pid1.Unit); err != nil || unitStateOf(props).missing {
		return false, err // the unit has just ended; a missing unit always shows Restart=no
	}

	dir := filepath.Join(runtimeUnits, h.unit+".d")
	path := filepath.Join(dir, freezeFile)
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return true, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return false, err
	}
	err = os.WriteFile(path, []byte("[Service]\nRestart="+policy+"\n"), 0o644)
	if h.hasEnded() { // the unit was already cleaned up, so nothing else would remove this drop-in
		_ = os.RemoveAll(dir)
	}
	return true, err
}

// restartPolicyOf returns the effective value of Restart= of a unit.
func (b *bus) restartPolicyOf(ctx context.Context, unit string) (string, error) {
	var v dbus.Variant
	if err := b.send(ctx, dbus.ObjectPath(objectPath(unit)), pid1.Properties+"Get", []any{pid1.Service, "Restart"}, &v); err != nil {
		return "", err
	}
	s, _ := v.Value().(string)
	return s, nil
}

// isFrozen reports whether copies of an app must be started with Restart=no.
func (m *restartPolicyManager) isFrozen(app string) bool {
	frozen := m.frozen.Load()
	return frozen != nil && (*frozen)(app)
}

// removeStaleDropIns removes the drop-ins of this driver's units that are gone.
func (d *Driver) removeStaleDropIns(known map[string]bool) {
	dirs, err := filepath.Glob(filepath.Join(runtimeUnits, unitPrefix+"*"+unitSuffix+".d"))
	if err != nil {
		return
	}
	for _, dir := range dirs {
		unit := strings.TrimSuffix(filepath.Base(dir), ".d")
		if _, ours := d.copyOfUnit(unit); ours && !known[unit] {
			_ = os.RemoveAll(dir)
		}
	}
}
