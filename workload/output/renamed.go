package output

import (
	"context"

	"github.com/ganglion-mesh/ganglion/workload"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use ProcessExit.
type End = ProcessExit

// Deprecated: Use LostOutputFilter.
type Gaps = LostOutputFilter

// Deprecated: Use ReplaceNULsWithNotice.
func (f *LostOutputFilter) Mark(c Chunk) []byte { return f.ReplaceNULsWithNotice(c) }

// Deprecated: Use FindStartOfLastLines.
func LastLines(pieces [][]byte, maxLines int) (pieceIndex, byteOffset int) {
	return FindStartOfLastLines(pieces, maxLines)
}

// Deprecated: Use FileOwner.
type Owner = FileOwner

// Deprecated: Use NewCollectorStarter.
func Spawn(argv []string) func(context.Context) error { return NewCollectorStarter(argv) }

// Deprecated: Use RecordStart.
func (s *Store) Began(id workload.CopyID, startNumber int, version string) {
	s.RecordStart(id, startNumber, version)
}

// Deprecated: Use RecordExit.
func (s *Store) Ended(id workload.CopyID, exit string) { s.RecordExit(id, exit) }

// Deprecated: Use StopWatchingCopy.
func (s *Store) Release(id workload.CopyID) { s.StopWatchingCopy(id) }

// Deprecated: Use WatchAdoptedCopy.
func (s *Store) Track(id workload.CopyID) { s.WatchAdoptedCopy(id) }
