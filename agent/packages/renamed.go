package packages

import (
	"context"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/workload/artifact"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use VerifyingReader.
type Content = VerifyingReader

// Deprecated: Use MatchesDigest.
func (r *VerifyingReader) Whole() bool { return r.MatchesDigest() }

// Deprecated: Use OldVersionPackage.
type Earlier = OldVersionPackage

// Deprecated: Use Manager.
type Keeper = Manager

// Deprecated: Use EnsureFreeSpace.
func (m *Manager) MakeRoom(ctx context.Context, neededBytes int64) {
	m.EnsureFreeSpace(ctx, neededBytes)
}

// Deprecated: Use MarkRecentlyPushed.
func (m *Manager) Offer(d artifact.Digest) { m.MarkRecentlyPushed(d) }

// Deprecated: Use EnsureDownloaded.
func (m *Manager) Store(run intent.Run) State { return m.EnsureDownloaded(run) }

// Deprecated: Use SetDesiredPackages.
func (m *Manager) Want(w DesiredPackages) { m.SetDesiredPackages(w) }

// Deprecated: Use NewVerifyingReader.
func NewContent(store *artifact.Store, d artifact.Digest) *VerifyingReader {
	return NewVerifyingReader(store, d)
}

// Deprecated: Use RankHostsForPackage.
func Share(d artifact.Digest, hosts []string) []string { return RankHostsForPackage(d, hosts) }

// Deprecated: Use DesiredPackages.
type Wanted = DesiredPackages
