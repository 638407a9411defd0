package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// errDamaged means that a server has lost part of its files. If it ran with the rest, it would vote as if it had never
// seen entries that it has acknowledged.
var errDamaged = errors.New("lost or damaged")

// open opens the server's files. If they are damaged, it moves them aside and starts a new server. That server has a
// new id, and so no vote until a leader admits it.
func (n *Node) open() error {
	err := n.openServer()
	if errors.Is(err, errDamaged) {
		aside, moveErr := moveDamagedLogAside(n.cfg.Dir, time.Now())
		if moveErr == nil {
			n.log.Error("consensus: the Raft log of this host is lost or damaged and was moved aside; the host has no vote until the leader admits it anew. "+
				"If no majority of voters is left, stop the agent, put the directory back from a backup and delete the watermark file",
				"dir", filepath.Join(n.cfg.Dir, raftDirName), "moved_to", aside, "watermark", n.cfg.Watermark, "error", err)
			moveErr = n.openServer()
		}
		err = moveErr
	}

	if errors.Is(err, syscall.ENOSPC) {
		n.disk.releaseReserve()
	}
	if err != nil {
		return fmt.Errorf("open consensus: %w", err)
	}
	return nil
}

func (n *Node) openServer() error {
	raftDir := filepath.Join(n.cfg.Dir, raftDirName)
	if err := os.MkdirAll(raftDir, dirMode); err != nil {
		return err
	}

	files, err := raft.NewFileSnapshotStoreWithLogger(raftDir, snapshotsRetained, newRaftLogger(n.log))
	if err != nil {
		return err
	}
	snaps, err := openSnapshots(raftDir, files)
	if err != nil {
		return err
	}

	store := n.cfg.Store
	if store == nil {
		if store, err = openStore(raftDir); err != nil {
			return err
		}
	}

	id, err := loadOrAssignServerID(store, snaps, raftDir, n.cfg.HostID)
	if err == nil {
		err = checkLog(store, snaps)
	}
	if err == nil {
		err = dropEntriesBeforeRecovery(store, snaps)
	}
	if err == nil {
		n.watermark, err = loadLogIndexWatermark(n.cfg.Watermark, id, n.log)
	}
	if err == nil {
		err = n.watermark.checkLogNotRolledBack(store, snaps)
	}
	if err != nil {
		return errors.Join(err, store.Close())
	}

	n.id, n.snaps, n.bootstrapState = id, snaps, readBootstrapState(store)
	closed := make(chan struct{})
	n.store = &failStopStore{Store: store, failed: n.fatal.set, closed: closed, release: sync.OnceFunc(func() { close(closed) })}
	return nil
}

// loadOrAssignServerID returns the server id that is stored in the log, and assigns one to a log that has none. The id
// is stored in the log itself, so that neither can exist without the other.
func loadOrAssignServerID(store Store, snaps *snapshotStore, raftDir, hostID string) (string, error) {
	idInFile, exists, err := readServerID(raftDir)
	if err != nil {
		return "", err
	}
	idInLog, err := store.Get(keyServerID)
	if err != nil && err.Error() != errNotFound {
		return "", fmt.Errorf("read server id: %w", err)
	}

	id := string(idInLog)
	if id == "" {
		if id, err = chooseServerID(store, snaps, idInFile, exists, hostID); err != nil {
			return "", err
		}
		if err := store.Set(keyServerID, []byte(id)); err != nil {
			return "", fmt.Errorf("write server id: %w", err)
		}
	}

	if id == idInFile {
		return id, nil
	}
	return id, writeServerID(raftDir, id) // keep a copy of the id in a file, for operators and for earlier releases
}

// chooseServerID returns the server id for a log that stores none. A log of an earlier release gets the id from the
// server-id file, and a new log gets a new id.
func chooseServerID(store Store, snaps *snapshotStore, idInFile string, exists bool, hostID string) (string, error) {
	used, err := raft.HasExistingState(store, store, snaps)
	if err != nil {
		return "", fmt.Errorf("read log: %w", err)
	}
	last, err := store.LastIndex()
	if err != nil {
		return "", fmt.Errorf("read log: %w", err)
	}
	term, err := store.GetUint64(keyTerm)
	if err != nil && err.Error() != errNotFound {
		return "", fmt.Errorf("read log: %w", err)
	}

	empty := last == 0 && term == 0
	switch {
	case !empty && idInFile != "":
		return idInFile, nil
	case !empty:
		return "", fmt.Errorf("log %w: the server id is missing", errDamaged)
	case exists || used:
		return "", fmt.Errorf("log %w: it is empty beside other files of a server", errDamaged)
	}
	return newServerIDForHost(hostID), nil
}

// checkLog checks the data that raft reads at its start, because raft panics on damage.
func checkLog(store Store, snaps *snapshotStore) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("log %w: %v", errDamaged, r)
		}
	}()
	for _, key := range [][]byte{keyTerm, keyVoteTerm} {
		if _, err := store.GetUint64(key); err != nil && err.Error() != errNotFound {
			return fmt.Errorf("read log: %w", err)
		}
	}

	first, err := store.FirstIndex()
	if err != nil {
		return fmt.Errorf("read log: %w", err)
	}
	last, err := store.LastIndex()
	if err != nil {
		return fmt.Errorf("read log: %w", err)
	}
	intact, newest, err := snaps.newestIndexes()
	if err != nil {
		return err
	}
	if intact < newest && last < newest {
		return fmt.Errorf("snapshot %w: no other snapshot holds the entries up to %d", errDamaged, newest)
	}

	// Entries that the snapshot covers may be missing. Check those that are present, because followers may request
	// them.
	for i := max(first, intact-min(intact, trailingLogs)); i <= last; i++ {
		if err := checkEntry(store, i); err != nil && !(i <= intact && errors.Is(err, raft.ErrLogNotFound)) {
			return fmt.Errorf("entry %d of the log %w: %w", i, errDamaged, err)
		}
	}
	if last > intact && first > intact+1 {
		return fmt.Errorf("log %w: it begins at entry %d, and the snapshot ends at %d", errDamaged, first, intact)
	}
	return nil
}

func checkEntry(store Store, index uint64) error {
	var l raft.Log
	if err := store.GetLog(index, &l); err != nil {
		return err
	}
	if l.Index != index {
		return fmt.Errorf("the stored index is %d", l.Index)
	}
	if err := verifyAndStripChecksum(&l); err != nil {
		return err
	}
	if l.Type == raft.LogConfiguration {
		raft.DecodeConfiguration(l.Data) // panics on damaged data; checkLog turns the panic into an error
	}
	return nil
}
