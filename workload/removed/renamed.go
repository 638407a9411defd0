package removed

import (
	"os"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use SoftDeleteAllIn.
func (s *Store) Clear(appsDir string) error { return s.SoftDeleteAllIn(appsDir) }

// Deprecated: Use RemoveWithLabel.
func (s *Store) Labelling(app, entryName string, label Label, remove func() error) error {
	return s.RemoveWithLabel(app, entryName, label, remove)
}

// Deprecated: Use SetRemovalCallback.
func (s *Store) Notify(f func(Entry)) { s.SetRemovalCallback(f) }

// Deprecated: Use SoftDeleteDir.
func (s *Store) Remove(root *os.Root, relPath, app, entryName string) error {
	return s.SoftDeleteDir(root, relPath, app, entryName)
}
