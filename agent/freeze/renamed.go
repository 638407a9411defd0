package freeze

import (
	"github.com/ganglion-mesh/ganglion/trust"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use EnqueueGossipRecord.
func (m *Manager) Hear(record []byte) { m.EnqueueGossipRecord(record) }

// Deprecated: Use FreezeState.
func (m *Manager) View() *State { return m.FreezeState() }

// Deprecated: Use SignThawRecord.
func SealThaw(a trust.Authority, epoch uint64, host, user string) ([]byte, error) {
	return SignThawRecord(a, epoch, host, user)
}

// Deprecated: Use SignedRecord.
type Signed = SignedRecord

// Deprecated: Use State.
type View = State

// Deprecated: Use AreAnyRestartsFrozen.
func (s *State) Hard() bool { return s.AreAnyRestartsFrozen() }

// Deprecated: Use IsAppFrozen.
func (s *State) Holds(app string) (frozen, restartsFrozen bool) { return s.IsAppFrozen(app) }

// Deprecated: Use IsWholeMeshFrozen.
func (s *State) Whole() bool { return s.IsWholeMeshFrozen() }
