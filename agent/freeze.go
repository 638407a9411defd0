package agent

import (
	"context"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/mesh/freeze"
	"github.com/ganglion-mesh/ganglion/reflexes"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// loadFreezeState loads whether an operator has frozen automatic actions. It runs before any part of the agent can take such
// an action.
func (m *meshMember) loadFreezeState() (err error) {
	watch, requestFile := m.watchFreezeRequest, m.store.path(fileFreezeRequest)
	// A worker does not accept a local freeze request. Other hosts would never learn of that freeze, so nobody would lift
	// it.
	if m.self.Worker() {
		requestFile = ""
	}
	if m.cfg.seams().NoWatch {
		watch = nil
	}

	path := m.store.path(fileFreeze)
	const then = "the other hosts send the freeze again; if there are none, run ganglion freeze again"
	m.freeze, err = freeze.New(freeze.Config{
		Identity: m.self.Identity, File: requestFile, Watch: watch, Logger: m.log,
		Load: func() (records [][]byte, err error) {
			err = durable.ReadOrQuarantine(path, fileFormat, &records, m.log, then)
			return records, err
		},
		Save:    func(records [][]byte) error { return m.store.save(fileFreeze, records) },
		Damaged: func(cause error) error { return durable.QuarantineFile(path, cause, m.log, then) },
		Revoked: func(key []byte) bool {
			return m.roster.Revoked(mesh.KeyID(key))
		},
		Spread: m.pool.SetSharedMessages, OnChange: m.freezeChanged,
	})
	if err == nil {
		m.pool.OnSharedMessage(m.freeze.EnqueueGossipRecord)
	}
	return err
}

// watchFreezeRequest calls onRequest whenever the file that requests a freeze may have appeared.
func (m *meshMember) watchFreezeRequest(ctx context.Context, onRequest func()) error {
	path, err := filepath.Abs(m.store.path(fileFreezeRequest))
	if err != nil {
		return err
	}
	files, err := senses.NewFiles(senses.FilesConfig{Target: fileFreezeRequest, Paths: []string{path}, Now: func() reflexes.Uptime { return m.self.Uptime() }})
	if err != nil {
		return err
	}
	return files.Run(ctx, func([]reflexes.Reading) { onRequest() })
}

// freezeChanged records a freeze or a thaw, and notifies the copies and the reflexes.
func (m *meshMember) freezeChanged(before, after *freeze.State) {
	subject := eventlog.FreezeSubject(m.self.Name)
	switch {
	case after.Frozen():
		m.log.Warn("frozen: no automatic action", "epoch", after.Epoch, "hard", after.AreAnyRestartsFrozen(), "apps", after.Apps(), "by", after.By)
		m.events.emit(eventlog.New(subject, events.FreezeFrozen{
			Epoch: after.Epoch, Hard: after.AreAnyRestartsFrozen(), Apps: after.Apps(), By: after.By, User: after.User,
		}))
	case before.Frozen():
		m.log.Info("thawed", "epoch", after.Thawed, "by", after.By)
		m.events.emit(eventlog.New(subject, events.FreezeThawed{Epoch: after.Thawed, By: after.By, User: after.User}))
	}
	if m.copies.Manager != nil {
		m.copies.NotifyFreezeChanged()
	}
	// Floating IP addresses stay on their host during a freeze. Once it is lifted, release those that no rule needs any
	// more.
	if m.reflexes.Runtime != nil {
		m.reflexes.HandleFreezeChange()
	}
}
