package copies

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const leaseFile = "leases-ended.json"

// fenceTimeout bounds how long Fence waits for singletons to die. Each singleton has a watchdog process, which completes the
// kill even after this timeout.
const fenceTimeout = 5 * time.Second

// heldLeases are the leases of this host's singletons. Manager.mu guards every field
// except saved.
type heldLeases struct {
	leases    map[string]state.HeldLease // the leases in the current assignments, by app
	deadlines map[string]time.Duration   // expiry of each current lease on the boot clock, by app
	// releasedTokens is, for each app, the highest lease token that this host has given back. No copy starts under that token again.
	// It is saved before it is reported, because the leader may then give the app to another host.
	releasedTokens map[string]uint64
	savedTokens    map[string]uint64 // the contents of releasedTokens as last written to disk; guarded by Manager.diskMu
	halted         bool              // the host shuts down
	adopted        bool              // the copies that earlier agents left running have been adopted
}

func loadHeldLeases(dir string, log *slog.Logger) (heldLeases, error) {
	held := heldLeases{
		leases:    map[string]state.HeldLease{},
		deadlines: map[string]time.Duration{}, releasedTokens: map[string]uint64{},
	}
	// Losing the file is safe: a leader does not renew a lease that it has given to another
	// host, so no copy starts under it.
	err := durable.ReadOrQuarantine(filepath.Join(dir, leaseFile), fileFormat, &held.releasedTokens, log, "this host asks again for the leases of its singletons")
	if err != nil {
		return held, fmt.Errorf("load leases that were given back: %w", err)
	}
	held.savedTokens = maps.Clone(held.releasedTokens)
	return held, nil
}

// replace takes over the singletons' leases from new assignments. Leases of floating IP addresses are skipped; see
// internal/network/floating for those.
func (h *heldLeases) replace(held []state.HeldLease) {
	next := make(map[string]state.HeldLease, len(held))
	for _, l := range held {
		if state.IsAddress(l.App) {
			continue
		}
		next[l.App] = l
		if h.leases[l.App].Token != l.Token {
			delete(h.deadlines, l.App)
		}
	}
	for app := range h.leases {
		if _, ok := next[app]; !ok {
			delete(h.deadlines, app)
		}
	}
	h.leases = next
}

// validLease returns the lease of an app, and reports whether this host may still run the app under it in this boot.
func (h *heldLeases) validLease(app, boot string) (state.HeldLease, bool) {
	l, ok := h.leases[app]
	return l, ok && boot != "" && l.Boot == boot && l.Token > h.releasedTokens[app]
}

// Leases returns the leases that this host must renew: those of copies that should run or
// have not stopped yet.
func (m *Manager) Leases() []state.HeldLease {
	boot, _ := m.cfg.BootClock()
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []state.HeldLease
	for _, app := range slices.Sorted(maps.Keys(m.leases.leases)) {
		if l, ok := m.leases.validLease(app, boot); ok && (m.wantsSingleton(app) || m.hasCopyUnderLease(l)) {
			list = append(list, l)
		}
	}
	return list
}

// LeaseTimeRemaining returns, by app, the time until the deadline of each lease that has one.
func (m *Manager) LeaseTimeRemaining() map[string]time.Duration {
	leases := m.Leases()
	_, now := m.cfg.BootClock()
	m.mu.Lock()
	defer m.mu.Unlock()
	left := map[string]time.Duration{}
	for _, l := range leases {
		if until, ok := m.leases.deadlines[l.App]; ok {
			left[l.App] = max(until-now, 0)
		}
	}
	return left
}

// ReleaseUnusedLeases returns the leases of this host under which no copy runs or will run, so that the leader may give them to other
// hosts at once.
func (m *Manager) ReleaseUnusedLeases() []state.LeaseRef {
	m.diskMu.Lock()
	defer m.diskMu.Unlock()
	list, releasedTokens := m.markUnusedLeasesReleased()
	unsaved := func(l state.LeaseRef) bool {
		return releasedTokens[l.App] >= l.Token && m.leases.savedTokens[l.App] < l.Token
	}
	if slices.ContainsFunc(list, unsaved) {
		if err := writeFile(filepath.Join(m.cfg.Dir, leaseFile), releasedTokens); err != nil {
			m.log.Warn("save ended leases: the leader must wait until they expire", "error", err)
		} else {
			m.leases.savedTokens = releasedTokens
		}
	}
	return slices.DeleteFunc(list, unsaved)
}

// markUnusedLeasesReleased marks the leases that no copy needs as released, in memory. It returns the leases to hand back to the
// leader, and the highest released token of each app, for the caller to save. It forgets the tokens of leases that are no
// longer assigned, since a token is never granted again.
func (m *Manager) markUnusedLeasesReleased() (released []state.LeaseRef, releasedTokenByApp map[string]uint64) {
	boot, _ := m.cfg.BootClock()
	m.mu.Lock()
	defer m.mu.Unlock()
	if boot == "" || !m.leases.adopted || m.awaitingConfirmation {
		return nil, nil
	}

	for _, app := range slices.Sorted(maps.Keys(m.leases.leases)) {
		l, good := m.leases.validLease(app, boot)
		if m.hasCopyUnderLease(l) || good && m.wantsSingleton(app) {
			continue
		}
		if good {
			m.leases.releasedTokens[app] = l.Token
		}
		released = append(released, state.LeaseRef{App: app, Token: l.Token})
	}

	maps.DeleteFunc(m.leases.releasedTokens, func(app string, token uint64) bool {
		l, ok := m.leases.leases[app]
		return !ok || l.Token > token
	})
	return released, maps.Clone(m.leases.releasedTokens)
}

// wantsSingleton reports whether the mesh wants this host to run a singleton, regardless of local
// stops. It is called with mu held.
func (m *Manager) wantsSingleton(app string) bool {
	if m.isSingletonHalted(app) {
		return false
	}
	for id, o := range m.assignments {
		if id.App == app && o.singleton && o.target.Stopped == "" {
			return true
		}
	}
	return false
}

// hasCopyUnderLease reports whether a copy runs or is starting under a lease. It is called with mu
// held.
func (m *Manager) hasCopyUnderLease(l state.HeldLease) bool {
	for id, r := range m.runners {
		if id.App == l.App && r.lease.token == l.Token && r.lease.token != 0 {
			return true
		}
	}
	return false
}

// ExtendLease moves the expiry of a singleton's lease to the given time since boot. A running singleton has a watchdog process
// that kills it at expiry. The call returns only after that process has received the new time.
func (m *Manager) ExtendLease(ctx context.Context, app string, token uint64, until time.Duration) error {
	boot, _ := m.cfg.BootClock()
	m.mu.Lock()
	l, ok := m.leases.validLease(app, boot)
	if !ok || l.Token != token || until <= m.leases.deadlines[app] {
		m.mu.Unlock()
		return nil // the renewal is late, or for another lease
	}

	m.leases.deadlines[app] = until
	var leased []workload.Leased
	for id, r := range m.runners {
		if id.App != app {
			continue
		}
		if r.lease.token == token && r.lease.leased != nil {
			leased = append(leased, r.lease.leased)
		}
		r.inbox.wake()
	}
	m.mu.Unlock()

	var errs []error
	for _, h := range leased {
		if err := h.Extend(ctx, token, until); err != nil {
			errs = append(errs, fmt.Errorf("extend lease of %s: %w", app, err))
		}
	}
	return errors.Join(errs...)
}

// Fence kills all singletons on this host and forgets their lease deadlines. Call it after the host was suspended, since
// other hosts may hold the leases by now. It waits up to fenceTimeout for the copies to die; the killing continues in the
// background after that.
func (m *Manager) Fence(ctx context.Context) {
	m.mu.Lock()
	clear(m.leases.deadlines)
	var running []workload.Handle
	for _, r := range m.runners {
		if h, ok := r.lease.leased.(workload.Handle); ok {
			r.lease.fencing = true
			running = append(running, h)
		}
	}
	m.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, fenceTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, h := range running {
		wg.Go(func() {
			if err := h.Stop(ctx, 0, 0); err != nil {
				m.log.Warn("end a copy after a pause", "copy", h.Instance().Spec.ID.String(), "error", err)
			}
		})
	}
	wg.Wait()
}

// HaltSingletons begins a graceful stop of all singletons because the host is shutting down, and returns at once. Each lease
// is released after its copy has exited. If an operator has frozen an app, its copy and lease stay, so that the app does not
// move.
func (m *Manager) HaltSingletons() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leases.halted = true
	m.triggerReconcile()
}

// isSingletonHalted reports whether HaltSingletons applies to an app. It is called with mu held.
func (m *Manager) isSingletonHalted(app string) bool {
	return m.leases.halted && !m.cfg.Frozen(app).Frozen
}

const (
	reasonShutdown        = "its host shuts down"
	reasonNoLease         = "waiting for its lease"
	reasonLeaseNotRenewed = "waiting for its lease to be renewed"
)

// markStoppedIfNoLease marks a singleton's assignment as stopped if this host has no valid lease for it, or is shutting
// down. That also stops a copy that was started before its app became a singleton. The caller holds mu.
func (m *Manager) markStoppedIfNoLease(assigned copyAssignment) copyAssignment {
	if !assigned.singleton || assigned.target.Stopped != "" {
		return assigned
	}
	boot, _ := m.cfg.BootClock()
	if _, ok := m.leases.validLease(assigned.id.App, boot); !ok {
		assigned.target.Stopped = reasonNoLease
	}
	if m.isSingletonHalted(assigned.id.App) {
		assigned.target.Stopped = reasonShutdown
	}
	return assigned
}
