package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// lockTimeout is how long to wait for another process to let go of the log.
const lockTimeout = 2 * time.Second

// openStore opens the log on disk.
func openStore(raftDir string) (Store, error) {
	path := filepath.Join(raftDir, logFileName)
	if st, err := os.Stat(path); err == nil && st.Size() > 0 {
		if err := checkBolt(path); err != nil {
			return nil, openError(path, err)
		}
	}
	s, err := raftboltdb.New(raftboltdb.Options{
		Path: path,
		BoltOptions: &bbolt.Options{
			Timeout:        lockTimeout,
			NoFreelistSync: true, // else every append writes the list of free pages too
			FreelistType:   bbolt.FreelistMapType,
		},
	})
	if err != nil {
		return nil, openError(path, err)
	}
	return s, nil
}

// openError wraps an error from opening the log, and distinguishes a damaged log from a disk error and from a locked
// file.
func openError(path string, err error) error {
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return fmt.Errorf("open log %s: it is locked: a second agent runs, or the disk has not finished a write of this one", path)
	case errors.As(err, new(syscall.Errno)):
		return fmt.Errorf("open log %s: %w", path, err)
	}
	return fmt.Errorf("log %s %w: %w", path, errDamaged, err)
}

// failStopStore wraps the log store, and fails all writes after the first failed one. After a failed flush the kernel
// may have dropped the dirty pages, so a later flush that succeeds proves nothing.
//
// Raft panics when it cannot save one of its durable values. A library must not crash the process, so the calling
// goroutine is blocked until the node is torn down, and then exits.
type failStopStore struct {
	Store
	failed  func(error)     // reports a failure of the store to the node; must not block
	closed  <-chan struct{} // closed by release, when the node is torn down
	release func()          // makes the goroutines that are blocked after a failure exit

	mu    sync.Mutex
	err   error     // the first failure
	busy  int       // writes in progress
	since time.Time // start of the current period with at least one write in progress
}

func (s *failStopStore) write(op func() error) error {
	s.mu.Lock()
	if err := s.err; err != nil {
		s.mu.Unlock()
		return err
	}
	if s.busy++; s.busy == 1 {
		s.since = time.Now()
	}
	s.mu.Unlock()

	err := op()

	s.mu.Lock()
	s.busy--
	first := err != nil && s.err == nil
	if first {
		s.err = fmt.Errorf("%w: %w", ErrStore, err)
	}
	if err != nil {
		err = s.err
	}
	s.mu.Unlock()
	if first {
		s.failed(err)
	}
	return err
}

// writeDuration returns for how long writes have been in progress without a pause.
func (s *failStopStore) writeDuration() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy == 0 {
		return 0
	}
	return time.Since(s.since)
}

// writeValueOrExit writes one of Raft's durable values. On failure it never returns: it blocks until teardown, and then
// exits the goroutine.
func (s *failStopStore) writeValueOrExit(op func() error) error {
	if s.write(op) == nil {
		return nil
	}
	<-s.closed
	runtime.Goexit()
	return nil
}

// StoreLog appends an entry.
func (s *failStopStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries.
func (s *failStopStore) StoreLogs(ls []*raft.Log) error {
	return s.write(func() error { return s.Store.StoreLogs(withChecksums(ls)) })
}

// GetLog reads an entry. For a damaged entry it reports a fatal error and never returns, because Raft would panic.
func (s *failStopStore) GetLog(index uint64, l *raft.Log) error {
	err := s.Store.GetLog(index, l)
	if err == nil {
		err = verifyAndStripChecksum(l)
	}
	if err == nil || errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	s.failed(fmt.Errorf("%w: entry %d: %w", ErrStore, index, err))
	<-s.closed
	runtime.Goexit()
	return nil
}

// DeleteRange drops entries.
func (s *failStopStore) DeleteRange(min, max uint64) error {
	return s.write(func() error { return s.Store.DeleteRange(min, max) })
}

// Set stores a value.
func (s *failStopStore) Set(key, val []byte) error {
	return s.writeValueOrExit(func() error { return s.Store.Set(key, val) })
}

// SetUint64 stores a number.
func (s *failStopStore) SetUint64(key []byte, val uint64) error {
	return s.writeValueOrExit(func() error { return s.Store.SetUint64(key, val) })
}
