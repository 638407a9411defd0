package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
)

// Names that raft's FileSnapshotStore uses.
const (
	snapshotsDirName = "snapshots"
	unfinishedSuffix = ".tmp"
)

// snapshotStore wraps raft's snapshot store and removes unfinished snapshots. Raft leaves
// them behind on a full disk, so each further attempt would take more space.
type snapshotStore struct {
	raft.SnapshotStore
	dir string

	mu      sync.Mutex
	writing map[string]bool // ids of the snapshots that are being written; two may overlap
}

// openSnapshots opens the snapshots in raftDir, and removes those that an earlier run of
// the server did not finish.
func openSnapshots(raftDir string, files raft.SnapshotStore) (*snapshotStore, error) {
	s := &snapshotStore{SnapshotStore: files, dir: filepath.Join(raftDir, snapshotsDirName), writing: map[string]bool{}}
	return s, s.removeUnfinished()
}

// removeUnfinished removes the unfinished snapshots that are no longer being written. The caller holds mu, or has sole
// access.
func (s *snapshotStore) removeUnfinished() error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return fmt.Errorf("look for unfinished snapshots: %w", err)
	}
	for _, e := range entries {
		if id, unfinished := strings.CutSuffix(e.Name(), unfinishedSuffix); unfinished && !s.writing[id] {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, e.Name())))
		}
	}
	return err
}

// newestIndexes returns the last log index of the newest intact snapshot, and the highest index in the name of any
// snapshot directory, intact or not. Each is 0 if there is none.
func (s *snapshotStore) newestIndexes() (newestIntact, newestOnDisk uint64, err error) {
	list, err := s.List()
	if err != nil {
		return 0, 0, fmt.Errorf("list snapshots: %w", err)
	}
	for _, meta := range list {
		if _, content, err := s.Open(meta.ID); err == nil {
			newestIntact = meta.Index
			if err := content.Close(); err != nil {
				return 0, 0, fmt.Errorf("read snapshot: %w", err)
			}
			break
		}
	}

	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return 0, 0, fmt.Errorf("list snapshots: %w", err)
	}
	for _, e := range entries {
		var term, index, at uint64
		if n, _ := fmt.Sscanf(e.Name(), "%d-%d-%d", &term, &index, &at); n == 3 {
			newestOnDisk = max(newestOnDisk, index)
		}
	}
	return newestIntact, newestOnDisk, nil
}

// Create begins a snapshot.
func (s *snapshotStore) Create(
	v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sink, err := s.SnapshotStore.Create(v, index, term, conf, confIndex, t)
	if err != nil {
		return nil, errors.Join(err, s.removeUnfinished())
	}
	s.writing[sink.ID()] = true
	return &snapshotSink{SnapshotSink: sink, store: s}, nil
}

// snapshotSink wraps a snapshot that is being written, and removes its files if closing or cancelling it fails.
type snapshotSink struct {
	raft.SnapshotSink
	store *snapshotStore
}

// Close finishes the snapshot.
func (s *snapshotSink) Close() error { return s.end(s.SnapshotSink.Close()) }

// Cancel gives the snapshot up.
func (s *snapshotSink) Cancel() error { return s.end(s.SnapshotSink.Cancel()) }

func (s *snapshotSink) end(err error) error {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	delete(s.store.writing, s.ID())
	if err == nil {
		return nil
	}
	return errors.Join(err, s.store.removeUnfinished())
}
